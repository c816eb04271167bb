//! Schedules. Daylight saving and the arithmetic of missed runs are tested in `granary_grain`.

use serde_json::{Value, json};

use crate::world::World;

scenarios! {
    smoke_on_hosts: [replaced_listed_and_checked, grain_deletes_itself, standing_order_survives_a_crash],
    virtual_only: [every_kind_runs_on_time],
}

const HOUR_MS: u64 = 3_600_000;

/// Has a `courier` record the schedule's name, and returns all its schedules.
fn schedule(world: &dyn World, key: &str, name: &str, when: Value) -> Value {
    world.call(&format!("courier/{key}/schedule"), json!([name, when, name]))
}

fn every_kind_runs_on_time(world: &mut dyn World) {
    world.deploy("courier");
    let due_ms = schedule(world, "after", "x", json!({"after": 200}))[0]["next_ms"].take();
    schedule(world, "at", "x", json!({"at": 1}));
    schedule(world, "every", "x", json!({"every": 100}));
    schedule(world, "cron", "x", json!({"cron": ["* * * * * *", "Asia/Kathmandu"]}));
    for key in ["after", "at"] {
        world.until_read(&format!("courier/{key}/received"), json!(["x"]));
        assert_eq!(world.read(&format!("courier/{key}/schedules")), json!([]));
    }
    assert!(world.read("courier/after/times_ms")[0].as_u64() >= due_ms.as_u64());

    let count = |key| world.read(&format!("courier/{key}/count")).as_u64().unwrap();
    world.until("it has run three times", || (count("every") >= 3).then_some(()));
    let cancelled = [(); 2].map(|()| world.call("courier/every/cancel", json!(["x"])));
    assert_eq!(cancelled, [true, false]);
    let (runs, ticks) = (count("every"), count("cron"));
    world.until("a second has passed", || (count("cron") >= ticks + 2).then_some(()));
    assert_eq!(count("every"), runs);
}

fn replaced_listed_and_checked(world: &mut dyn World) {
    world.deploy("courier");
    schedule(world, "a", "b", json!({"after": HOUR_MS}));
    schedule(world, "a", "b", json!({"every": HOUR_MS}));
    let seen = schedule(world, "a", "a", json!({"cron": ["0 0 29 2 *", "Europe/Berlin"]}));
    assert_eq!(seen[0]["zone"], "Europe/Berlin");
    assert_eq!(seen[1]["every_ms"], HOUR_MS);
    assert_eq!(world.read("courier/a/schedules"), seen);
    assert_eq!(world.effects("courier/a").schedules[1], json!({"value": "b"}));
    if let Some(hosts) = world.hosts() {
        let shown = hosts.cli(&["inspect", "courier/a", "--effects"]);
        assert!(shown.ok().contains("then every 3600000 ms"), "{shown:?}");
    }
    for (name, when) in [
        ("", json!({"after": 1})),
        ("c", json!({"every": 99})),
        ("c", json!({"cron": ["61 * * * *", "UTC"]})),
        ("c", json!({"cron": ["0 0 30 2 *", "UTC"]})),
        ("c", json!({"cron": ["* * * * *", "Mars/Olympus"]})),
    ] {
        let failure = world.fail("courier/a/schedule", json!([name, when, 0]), (422, "guest_error"));
        assert_eq!(failure.error["code"], "bad_schedule", "{when}");
    }
    world.delete("courier/a");
    assert_eq!(world.read("courier/a/schedules"), json!([]));
    if let Some(hosts) = world.hosts() {
        assert_eq!(hosts.metric("granary_due_grains"), 0.0);
    }
}

fn grain_deletes_itself(world: &mut dyn World) {
    world.deploy("courier");
    schedule(world, "a", "later", json!({"every": HOUR_MS}));
    world.call("courier/a/expire_after", json!([100]));
    world.until_equal(false, || world.exists("courier/a"));
    if let Some(hosts) = world.hosts() {
        world.until_equal(0.0, || hosts.metric("granary_due_grains"));
    }
    assert_eq!(world.read("courier/a/schedules"), json!([]));
}

pub(crate) fn standing_order_survives_a_crash(world: &mut dyn World) {
    world.deploy("bank");
    assert_eq!(world.call("bank/alice/deposit", json!([100])), 100);
    world.call("bank/alice/standing_order", json!(["bob", 20, 100]));
    world.crash();
    world.until_read("bank/bob/balance", json!(100));
    let cancelled = [(); 2].map(|()| world.call("bank/alice/cancel_standing_order", json!(["bob"])));
    assert_eq!(cancelled, [true, false]);
}
