//! Tasks: their calls, and how they meet a deploy.
//!
//! **Not here:** what the TypeScript twins of the guests must pass too (`end_to_end/tasks.rs`). Those run only on hosts.

use serde_json::json;

use crate::world::{World, failure};

scenarios! {
    on_hosts: [
        stateless_callee_writes_once,
        cycle_is_broken_after_a_crash,
        restarted_task_sees_its_cancellation,
        workflow_starts_once,
    ],
    virtual_only: [new_task_waits_for_the_upgrade, own_upgrade_is_not_awaited, ended_tasks_leave_room],
}

fn stateless_callee_writes_once(world: &mut dyn World) {
    for guest in ["worker", "probe", "probe-stateless"] {
        world.deploy(guest);
    }
    for (method, given, expected) in [
        ("add_to", json!([["a", "a"]]), json!([1, 2])),
        ("nest", json!([2]), json!(2)),
        ("nest", json!(["two"]), json!("bad_arguments")),
        ("absent", json!([]), json!("unknown_method")),
    ] {
        // Without a limit, the host would repeat the last two until a deploy repairs them.
        let args = json!(["probe-stateless", "any", method, given, 0]);
        assert_eq!(world.call("worker/a/forward", args), expected);
    }
    // The calls wait in the outbox while it is paused, so no step has made them by itself.
    let args = json!(["probe-stateless", "any", "add_to", [["b"]]]);
    let start = |key: &str| world.start(&format!("worker/{key}/forward"), args.clone());
    world.set_paused("worker/a", true);
    let mut tasks = Vec::from(["a"; 3].map(start));
    assert_eq!(world.call("probe/b/add", json!([0])), 0);
    world.set_paused("worker/a", false);
    tasks.extend((0..27).map(|n| start(&(n % 3).to_string())));
    world.crash();
    let mut totals = Vec::from_iter(
        tasks
            .iter()
            .map(|task| world.result(task).unwrap()[0].as_i64().unwrap()),
    );
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter(1..=30));
    assert_eq!(world.call("probe/b/add", json!([0])), 30);
}

/// The task holds its grain's upgrade back, and awaits a call that needs the new code.
pub(crate) fn cycle_is_broken_after_a_crash(world: &mut dyn World) {
    world.deploy("worker");
    let parent = world.start("worker/parent/boomerang", json!(["parent", "child", "novel"]));
    world.deploy("worker-2");
    world.call("worker/parent/approve", json!(["go"]));
    world.crash();
    assert_eq!(world.result(&parent).unwrap(), "deadlock");
}

fn new_task_waits_for_the_upgrade(world: &mut dyn World) {
    world.deploy("worker");
    let old = world.start("worker/a/gate", json!([]));
    world.deploy("worker-2");
    let novel = world.start("worker/a/novel", json!([]));
    assert!(world.tasks("worker/a").contains(&(novel.clone(), "queued".to_owned())));
    world.call("worker/a/open", json!([]));
    assert_eq!([old, novel].map(|task| world.result(&task).unwrap()), [0, 2]);
}

fn own_upgrade_is_not_awaited(world: &mut dyn World) {
    world.deploy("worker");
    world.start("worker/a/gate", json!([]));
    world.deploy("worker-2");
    let relay = world.start("worker/a/relay_error", json!(["a", "novel"]));
    assert_eq!(world.result(&relay).unwrap(), "unknown_method");
}

fn restarted_task_sees_its_cancellation(world: &mut dyn World) {
    world.deploy("worker");
    let [hold, other] = ["a", "b"].map(|key| world.start(&format!("worker/{key}/hold"), json!([])));
    world.deploy_now("worker-2");
    assert_eq!(world.tasks("worker/b"), [(other.clone(), "queued".to_owned())]);
    if let Some(hosts) = world.hosts() {
        let listed = hosts.cli(&["tasks", "list", "worker/b"]);
        for part in [&format!("{} hold", &other["worker/b/".len()..]), "queued, starts by 20"] {
            assert!(listed.ok().contains(part), "{listed:?}");
        }
    }
    world.cancel(&hold);
    failure(world.result(&hold), (409, "cancelled"));
    assert_eq!([world.read("worker/a/get"), world.read("worker/b/get")], [-2, 0]);
}

fn workflow_starts_once(world: &mut dyn World) {
    world.deploy("worker");
    world.deploy("job");
    for _ in 0..2 {
        world.call("job/a/launch", json!(["jobs", 3_600_000]));
    }
    let dead = world.until_dead("job/a");
    assert!(dead.detail.contains("runs once per key"), "{dead:?}");
    assert_eq!(world.tasks("job/a").len(), 1);
    if let Some(hosts) = world.hosts() {
        assert!(hosts.cli(&["dead-letters"]).ok().contains("runs once per key"));
        assert_eq!(hosts.cli(&["tasks", "list", "job"]).ok().lines().count(), 1);
    }
}

/// Together their arguments are larger than a grain's table of tasks.
fn ended_tasks_leave_room(world: &mut dyn World) {
    world.deploy("machine");
    let padding = "x".repeat(1_000_000);
    for _ in 0..40 {
        // The compensation never runs, because the saga has no step that could fail.
        let script = json!([[{"saga": [[], [{"cancel": padding}]]}]]);
        assert_eq!(world.call("machine/a/run", script), json!([]));
    }
}
