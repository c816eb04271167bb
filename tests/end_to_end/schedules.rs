//! Schedules on one host. Daylight saving and the arithmetic of missed runs are tested in core.

use granary_tests::cli::granary;
use granary_tests::courier::{self, call, effects, read, until_received};
use granary_tests::{Host, wait};
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

fn schedule(host: &Host, key: &str, name: &str, when: Value) -> Value {
    call(host, key, "schedule", json!([name, when, name])).value()
}

fn status(host: &Host, key: &str) -> Value {
    host.client().fetch(&format!("/v1/grains/courier/{key}")).value()
}

fn until_count(host: &Host, key: &str, least: u64) {
    wait::until("the schedule has run", || {
        (read(host, key, "count").as_u64() >= Some(least)).then_some(())
    });
}

#[test]
fn every_kind_of_schedule_runs_and_none_runs_early() {
    let host = courier::start(&[]);
    let due_ms = schedule(&host, "after", "x", json!({ "after": 200 }))[0]["next_ms"].take();
    schedule(&host, "at", "x", json!({ "at": 1 }));
    schedule(&host, "every", "x", json!({ "every": 100 }));
    schedule(&host, "cron", "x", json!({ "cron": ["* * * * * *", "Asia/Kathmandu"] }));
    for key in ["after", "at"] {
        until_received(&host, key, json!(["x"]));
        assert_eq!(read(&host, key, "schedules"), json!([]));
    }
    assert!(read(&host, "after", "times_ms")[0].as_u64() >= due_ms.as_u64());
    until_count(&host, "every", 3);
    assert_eq!(call(&host, "every", "cancel", json!(["x"])).value(), true);
    assert_eq!(call(&host, "every", "cancel", json!(["x"])).value(), false);
    let (runs, ticks) = (read(&host, "every", "count"), read(&host, "cron", "count"));
    until_count(&host, "cron", ticks.as_u64().unwrap() + 2);
    assert_eq!(read(&host, "every", "count"), runs, "a second has passed");
}

#[test]
fn schedules_are_replaced_listed_and_checked() {
    let host = courier::start(&[]);
    schedule(&host, "a", "b", json!({ "after": HOUR_MS }));
    schedule(&host, "a", "b", json!({ "every": HOUR_MS }));
    let seen = schedule(&host, "a", "a", json!({ "cron": ["0 0 29 2 *", "Europe/Berlin"] }));
    assert_eq!(
        (&seen[0]["zone"], &seen[1]["every_ms"]),
        (&json!("Europe/Berlin"), &json!(HOUR_MS))
    );
    assert_eq!(read(&host, "a", "schedules"), seen);
    assert_eq!(
        effects(&host, "courier/a")["schedules"][1]["args"],
        json!({ "value": "b" })
    );
    let shown = granary(&host, &["inspect", "courier/a", "--effects"]);
    assert!(shown.ok().contains("then every 3600000 ms"), "{shown:?}");
    for (name, when) in [
        ("", json!({ "after": 1 })),
        ("c", json!({ "every": 99 })),
        ("c", json!({ "cron": ["61 * * * *", "UTC"] })),
        ("c", json!({ "cron": ["0 0 30 2 *", "UTC"] })),
        ("c", json!({ "cron": ["* * * * *", "Mars/Olympus"] })),
    ] {
        let problem = call(&host, "a", "schedule", json!([name, when, 0])).problem(422, "guest_error");
        assert_eq!(problem["error"]["code"], "bad_schedule", "{when}");
    }
    courier::delete(&host, "a");
    assert_eq!(read(&host, "a", "schedules"), json!([]));
    assert_eq!(host.metric("granary_due_grains"), Some(0.0));
}

#[test]
fn a_grain_expires_by_deleting_itself() {
    let host = courier::start(&[]);
    schedule(&host, "a", "later", json!({ "every": HOUR_MS }));
    call(&host, "a", "expire_after", json!([100])).expect(200);
    wait::until_equal("the grain is gone", json!(false), || {
        status(&host, "a")["exists"].take()
    });
    wait::until_equal("nothing is due", Some(0.0), || host.metric("granary_due_grains"));
    assert_eq!(read(&host, "a", "schedules"), json!([]));
}

/// A host whose wall clock is ahead by as many seconds as [`Host::set_clock`] says.
fn with_clock() -> Host {
    let mut host = Host::prepared(&["--idle-timeout", "100ms"]);
    host.bend_clock();
    host.start_again();
    host.deploy("courier");
    host
}

#[test]
fn a_sleeping_schedule_outlasts_eviction_restarts_and_clock_jumps() {
    let mut host = with_clock();
    schedule(&host, "a", "hourly", json!({ "every": HOUR_MS }));
    let first_ms = read(&host, "a", "schedules")[0]["next_ms"].as_u64().unwrap();
    wait::until_equal("the grain is evicted", json!(false), || {
        status(&host, "a")["resident"].take()
    });
    for round in 1..=4 {
        match round {
            1 => host.kill(),
            2 => assert!(host.stop().success()),
            _ => {}
        }
        if !host.is_running() {
            host.start_again();
        }
        // Five runs are missed, and the clock is then set back to before all of them.
        host.set_clock(round * 5 * 3600 + 60);
        until_count(&host, "a", round as u64);
        host.set_clock(-3600);
        schedule(&host, "b", "now", json!({ "after": 50 }));
        until_count(&host, "b", round as u64);
        assert_eq!(read(&host, "a", "count"), round);
        assert_eq!(
            read(&host, "a", "schedules")[0]["next_ms"],
            first_ms + round as u64 * 5 * HOUR_MS
        );
    }
}

#[test]
fn repeating_schedules_resume_after_a_clock_that_was_ahead_is_corrected() {
    let host = with_clock();
    schedule(&host, "a", "often", json!({ "every": 100 }));
    schedule(&host, "b", "hourly", json!({ "every": HOUR_MS }));
    host.set_clock(3660);
    until_count(&host, "b", 1);
    host.until_metric("granary_clock_steps_total", 1.0);
    let hourly = read(&host, "b", "schedules");
    host.set_clock(0);
    let count = || read(&host, "a", "count").as_u64().unwrap();
    let before = count();
    wait::until("the schedule runs again", || (count() > before + 3).then_some(()));
    host.until_metric("granary_clock_steps_total", 2.0);
    call(&host, "b", "record", json!(["a commit"])).expect(200);
    assert_eq!(
        read(&host, "b", "schedules"),
        hourly,
        "a single run that was made early is not repeated"
    );
}

#[test]
fn a_planned_restart_keeps_the_memory_and_the_schedules_of_a_grain() {
    let host = courier::start(&[]);
    let before = schedule(&host, "a", "hourly", json!({ "every": HOUR_MS }));
    schedule(&host, "b", "often", json!({ "every": 100 }));
    assert_eq!(host.restart().json()["keeps_memories"], true);
    assert_eq!(read(&host, "a", "schedules"), before);
    until_count(&host, "b", read(&host, "b", "count").as_u64().unwrap() + 2);
    assert!(host.metric("granary_resumed_total") >= Some(1.0));
}

#[test]
fn a_deleted_receiver_leaves_storage_once_its_senders_are_done() {
    let host = with_clock();
    call(&host, "a", "forward", json!(["b", 1])).expect(200);
    wait::until_equal("the sender has removed the message", Some(1.0), || {
        host.metric("granary_messages_delivered_total")
    });
    // The metric counts the removal just before its commit is appended. A request to the sender waits for that.
    courier::until_drained(&host, "courier/a");
    courier::delete(&host, "b");
    // The reply to an earlier wake-up may leave the sender in the index until that is repeated.
    wait::until_equal("only the mark is still stored", Some(1.0), || {
        host.metric("granary_due_grains")
    });
    host.set_clock(120);
    wait::until_equal("nothing of it is left", json!(0), || status(&host, "b")["seq"].take());
    call(&host, "a", "forward", json!(["b", 2])).expect(200);
    until_received(&host, "b", json!([2]));
}
