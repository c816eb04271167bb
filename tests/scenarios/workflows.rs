//! Tasks: what makes them wait, and their signals, children, groups, keys and restart points.
//!
//! **Not here:** a step that runs again after a trap, and most of what an operator sees (`end_to_end/workflows.rs`).

use std::time::Duration;

use serde_json::{Value, json};

use crate::world::{World, failure};

scenarios! {
    smoke_on_hosts: [rollback_repairs_a_callee, group_runs_in_order, drain_holds_new_tasks_back],
    virtual_only: [
        decided_failures_reach_the_code,
        call_never_runs_after_retry_for,
        request_outlasts_a_busy_server,
        signals_wait_and_are_harmless,
        cancellation_reaches_only_children,
        large_result_reaches_the_parent,
        key_lasts_as_long_as_its_task,
        missing_type_is_awaited,
        cancellation_drops_a_repeated_call,
        killed_task_leaves_a_dead_letter,
        own_group_is_a_deadlock,
        mutual_waits_are_broken,
        attached_workflow_closes_a_cycle,
        orphan_reports_its_failure,
        one_waiter_passes_per_turn,
        requests_queue,
        workflow_outlasts_its_retention,
        unheard_failure_is_reported,
        raced_sleep_restarts_when_it_ends,
        restart_keeps_its_timeout,
        rerun_replaces_a_stalled_call,
        rerun_attaches_to_its_child,
        restart_that_would_charge_again_is_paused,
    ],
}

fn call(grain: &str, method: &str, args: Value) -> Value {
    let (kind, key) = grain.split_once('/').unwrap();
    json!({"call": [kind, key, method, args, null]})
}

fn charge(cents: i64) -> Value {
    call("machine/bank", "charge", json!([cents]))
}

fn deploy(world: &mut dyn World) {
    world.deploy("machine");
    world.deploy("saga");
}

fn break_bank(world: &dyn World, is_broken: bool) {
    world.call("machine/bank/set_broken", json!([is_broken]));
}

fn states(world: &dyn World, grain: &str) -> Vec<String> {
    world.tasks(grain).into_iter().map(|(_, state)| state).collect()
}

fn let_pass(world: &dyn World, time: Duration) {
    let end = world.elapsed() + time;
    world.until("the time has passed", || (world.elapsed() >= end).then_some(()));
}

/// The refund must not overtake the charge, although it would not trap.
pub(crate) fn rollback_repairs_a_callee(world: &mut dyn World) {
    deploy(world);
    world.deploy("machine-2");
    let task = world.start("saga/a/run", json!([[{"all": [[charge(5)], [charge(-5)]]}]]));
    let report = world.until_dead("saga/a");
    assert_eq!(report.code, "trap");
    assert!(report.detail.contains("is stalled"), "{report:?}");
    world.crash();
    world.deploy("machine");
    assert_eq!(world.result(&task).unwrap(), json!([[null, null]]));
    assert_eq!(world.read("machine/bank/notes"), json!([5, -5]));
    for grain in ["saga/a", "machine/bank"] {
        assert!(world.effects(grain).dead_letters.is_empty(), "{grain}");
    }
}

fn missing_type_is_awaited(world: &mut dyn World) {
    world.deploy("saga");
    let task = world.start("saga/a/run", json!([[charge(5)]]));
    assert_eq!(world.until_dead("saga/a").code, "unknown_type");
    world.deploy("machine");
    assert_eq!(world.result(&task).unwrap(), json!([null]));
}

fn decided_failures_reach_the_code(world: &mut dyn World) {
    deploy(world);
    let script = json!([[
        charge(0),
        call("machine/bank", "charge_loosely", json!([1])),
        call("machine/child", "run", json!([["fail"]])),
    ]]);
    let codes = ["guest_error", "partly_applied", "unknown_method"];
    assert_eq!(world.call("saga/a/run", script), json!(codes));
    assert!(world.effects("machine/child").dead_letters.is_empty());
}

fn call_never_runs_after_retry_for(world: &mut dyn World) {
    deploy(world);
    break_bank(world, true);
    let limited = |ms: u64| json!({"call": ["machine", "bank", "charge", [5], ms]});
    let output = world.call("saga/a/run", json!([[limited(0), limited(700), charge(-1)]]));
    assert_eq!(output, json!(["trap", "trap", null]));
    break_bank(world, false);
    world.until_drained("saga/a");
    world.retry_all("machine");
    assert_eq!(world.read("machine/bank/notes"), json!([-1]));
}

fn cancellation_drops_a_repeated_call(world: &mut dyn World) {
    deploy(world);
    break_bank(world, true);
    let task = world.start("saga/a/run", json!([[charge(5), charge(-1)]]));
    world.until_dead("saga/a");
    // Other senders do not wait behind it.
    assert_eq!(world.call("saga/b/run", json!([[charge(-2)]])), json!([null]));
    world.cancel(&task);
    assert_eq!(world.result(&task).unwrap(), json!(["cancelled", null]));
    break_bank(world, false);
    let_pass(world, Duration::from_secs(10));
    assert_eq!(world.read("machine/bank/notes"), json!([-2, -1]));
    assert!(world.effects("saga/a").dead_letters.is_empty());
}

fn killed_task_leaves_a_dead_letter(world: &mut dyn World) {
    deploy(world);
    break_bank(world, true);
    let task = world.start("saga/a/run", json!([[charge(5)]]));
    world.until_dead("saga/a");
    world.kill(&task);
    world.until_dead("machine/bank");
    break_bank(world, false);
    world.retry_all("machine/bank");
    world.until_read("machine/bank/notes", json!([5]));
}

fn request_outlasts_a_busy_server(world: &mut dyn World) {
    deploy(world);
    let origin = world.serve("saga");
    let post = |path: &str, retry_for: u64| json!({"post": [format!("{origin}{path}"), retry_for]});
    let script = json!([[post("/busy/3", 60_000), post("/busy/100", 500)]]);
    assert_eq!(world.call("saga/a/run", script), json!([201, 500]));
    assert_eq!(world.request_count("/busy/3"), 4);
}

fn requests_queue(world: &mut dyn World) {
    deploy(world);
    let post = json!([{"post": [world.serve("saga") + "/many", null]}]);
    let output = world.call("saga/a/run", json!([[{"all": vec![post; 1100]}]]));
    assert_eq!(output, json!([vec![201; 1100]]));
    assert_eq!(world.request_count("/many"), 1100);
}

fn signals_wait_and_are_harmless(world: &mut dyn World) {
    deploy(world);
    world.call("saga/a/paid", json!([7]));
    assert_eq!(world.call("saga/a/run", json!([["signal"]])), json!([7]));
    world.fail("saga/a/paid", json!([8]), (409, "task_ended"));
    world.send("saga/a/paid", json!([9]));
    world.until_drained("saga/a");
    assert_eq!(world.read("saga/a/notes"), json!([7]));
    assert!(world.effects("saga/a").dead_letters.is_empty());
    // Elsewhere, a second click would approve the next refund.
    world.fail("machine/a/paid", json!([7]), (404, "unknown_task"));

    world.call("saga/never/paid", json!([7]));
    assert_eq!(world.until_dead("saga/never").code, "unknown_task");
}

fn cancellation_reaches_only_children(world: &mut dyn World) {
    deploy(world);
    let (script, waiting) = (json!([["signal"]]), vec!["waiting".to_owned()]);
    let run = |grain: &str| call(grain, "run", script.clone());
    let shared = world.start("saga/shared/run", script.clone());
    let parent = world.start(
        "saga/parent/run",
        json!([[{"all": [[run("saga/child")], [run("saga/shared")]]}]]),
    );
    world.until_equal(waiting.clone(), || states(world, "saga/child"));
    world.call("saga/other/run", json!([[{"cancel": "parent"}]]));
    assert_eq!(world.result(&parent).unwrap(), json!([[["cancelled"], "cancelled"]]));
    world.call("saga/shared/paid", json!([1]));
    assert_eq!(world.result(&shared).unwrap(), json!([1]));

    let killed = world.start("saga/killed/run", json!([[run("saga/orphan")]]));
    world.until_equal(waiting, || states(world, "saga/orphan"));
    world.kill(&killed);
    assert_eq!(world.call("saga/orphan/run", script), json!(["cancelled"]));
}

fn group_runs_in_order(world: &mut dyn World) {
    deploy(world);
    let start = |method: &str, n: i64| world.start(method, json!([[{"note": n}, "pass", {"note": -n}]]));
    let tasks = [1, 2, 3].map(|n| start("machine/a/exclusive", n));
    assert_eq!(states(world, "machine/a"), ["waiting", "queued", "queued"]);
    (1..=5).for_each(|n| drop(start("machine/b/pooled", n)));
    assert_eq!(world.read("machine/b/notes"), json!([1, 2, 3]));
    world.crash();
    world.call("machine/a/open", json!([]));
    world.until_read("machine/a/notes", json!([1, -1, 2]));
    world.kill(&tasks[1]);
    world.call("machine/a/open", json!([]));
    world.result(&tasks[2]).unwrap();
    assert_eq!(world.read("machine/a/notes"), json!([1, -1, 2, 3, -3]));
}

fn own_group_is_a_deadlock(world: &mut dyn World) {
    deploy(world);
    let own = call("machine/a", "exclusive", json!([[]]));
    let script = json!([[own, call("machine/b", "run", json!([[own]]))]]);
    assert_eq!(
        world.call("machine/a/exclusive", script),
        json!(["deadlock", ["deadlock"]])
    );
}

fn mutual_waits_are_broken(world: &mut dyn World) {
    deploy(world);
    let script = |other| json!([[{"sleep": 10}, call(other, "exclusive", json!([[]]))]]);
    let tasks = [("machine/a", "machine/b"), ("machine/b", "machine/a")]
        .map(|(own, other)| world.start(&format!("{own}/exclusive"), script(other)));
    let outputs = tasks.map(|task| world.result(&task).unwrap());
    assert!(outputs.contains(&json!(["deadlock"])), "{outputs:?}");
}

fn attached_workflow_closes_a_cycle(world: &mut dyn World) {
    deploy(world);
    let script = json!([[{"sleep": 1000}, call("machine/a", "exclusive", json!([[]]))]]);
    world.start("saga/a/run", script.clone());
    let output = world.call("machine/a/exclusive", json!([[call("saga/a", "run", script)]]));
    assert!(output.to_string().contains("deadlock"), "{output}");
}

fn orphan_reports_its_failure(world: &mut dyn World) {
    deploy(world);
    let child = call("machine/child", "run", json!([["signal", "fail"]]));
    let parent = world.start("saga/a/run", json!([[child]]));
    world.until_equal(vec!["waiting".to_owned()], || states(world, "machine/child"));
    world.kill(&parent);
    assert!(world.until_dead("machine/child").detail.contains("has failed"));
}

fn one_waiter_passes_per_turn(world: &mut dyn World) {
    deploy(world);
    (1..=3).for_each(|n| drop(world.start("machine/a/run", json!([["pass", {"note": n}]]))));
    world.set_paused("machine/a", true);
    world.call("machine/a/open", json!([]));
    assert_eq!(states(world, "machine/a"), ["running", "waiting", "waiting"]);
    world.set_paused("machine/a", false);
    world.until_read("machine/a/notes", json!([1]));
    world.call("machine/a/open", json!([]));
    world.until_read("machine/a/notes", json!([1, 2]));
}

fn large_result_reaches_the_parent(world: &mut dyn World) {
    deploy(world);
    let child = call("machine/child", "run", json!([[{"pad": 3_000_000}]]));
    let output = world.call("saga/a/run", json!([[child]]));
    assert_eq!(output[0][0].as_str().map(str::len), Some(3_000_000));
}

fn key_lasts_as_long_as_its_task(world: &mut dyn World) {
    deploy(world);
    let order = |script| world.invoke("machine/a/run", script, Some("order"));
    let script = json!([[{"note": 1}, "version"]]);
    assert_eq!(order(script.clone()).unwrap(), json!([1]));
    failure(order(json!([[]])), (422, "idempotency_mismatch"));
    assert_eq!(order(script).unwrap(), json!([1]));
    assert_eq!(world.read("machine/a/notes"), json!([1]));
}

fn workflow_outlasts_its_retention(world: &mut dyn World) {
    deploy(world);
    for _ in 0..2 {
        assert_eq!(world.call("saga/a/run", json!([[charge(5)]])), json!([null]));
        let_pass(world, Duration::from_secs(10));
    }
    assert_eq!(world.read("machine/bank/notes"), json!([5]));
}

fn unheard_failure_is_reported(world: &mut dyn World) {
    deploy(world);
    world.send("machine/a/run", json!([[{"note": 1}, "fail"]]));
    assert!(world.until_dead("machine/a").detail.contains("has failed"));
    // The report is no message that could start the run again.
    world.retry("machine/a", &Default::default());
    let_pass(world, Duration::from_secs(1));
    assert_eq!(world.read("machine/a/notes"), json!([1]));
}

fn raced_sleep_restarts_when_it_ends(world: &mut dyn World) {
    deploy(world);
    let script = json!([[{"restart_on_timeout": [5000, [{"note": 1}, "version"]]}, "version"]]);
    let [timed_out, signalled] = ["a", "b"].map(|key| world.start(&format!("machine/{key}/run"), script.clone()));
    world.deploy_now("machine-2");
    let_pass(world, Duration::from_secs(1));
    assert_eq!(world.read("machine/a/notes"), json!([]));
    world.call("machine/b/paid", json!([7]));
    assert_eq!(world.result(&signalled).unwrap(), json!([7, 1]));
    assert_eq!(world.result(&timed_out).unwrap(), json!([2]));
}

fn restart_keeps_its_timeout(world: &mut dyn World) {
    deploy(world);
    let again = json!([{"restart_in_race": [8000, []]}, "version"]);
    let (began, task) = (
        world.elapsed(),
        world.start("machine/a/run", json!([[{"restart_in_race": [8000, again]}]])),
    );
    world.deploy("machine-2");
    assert_eq!(world.result(&task).unwrap(), json!(["timeout", 2]));
    assert!(world.elapsed() - began < Duration::from_secs(16));
}

fn rerun_replaces_a_stalled_call(world: &mut dyn World) {
    deploy(world);
    break_bank(world, true);
    let task = world.start("saga/a/run", json!([[charge(5)]]));
    world.until_dead("saga/a");
    world.rerun(&task);
    break_bank(world, false);
    assert_eq!(world.result(&task).unwrap(), json!([null]));
    world.retry_all("machine");
    let_pass(world, Duration::from_secs(10));
    assert_eq!(world.read("machine/bank/notes"), json!([5]));
}

fn rerun_attaches_to_its_child(world: &mut dyn World) {
    deploy(world);
    world.call("machine/a/set_broken", json!([true]));
    let child = call("saga/child", "run", json!([["signal"]]));
    let task = world.start("machine/a/run", json!([[{"all": [[child], [{"sleep": 1}, "check"]]}]]));
    world.until_equal(vec!["paused".to_owned()], || states(world, "machine/a"));
    world.call("machine/a/set_broken", json!([false]));
    world.rerun(&task);
    world.until_equal(vec!["waiting".to_owned()], || states(world, "machine/a"));
    world.until_drained("machine/a");
    world.call("saga/child/paid", json!([7]));
    assert_eq!(world.result(&task).unwrap(), json!([[[7]]]));
}

fn restart_that_would_charge_again_is_paused(world: &mut dyn World) {
    deploy(world);
    let start = |method, again: Value| world.start(method, json!([[{"restart": ["signal", again]}]]));
    start(
        "machine/a/run",
        json!([call("saga/bank", "charge", json!([5])), "signal"]),
    );
    let right = start("machine/b/run", json!(["signal", "version"]));
    world.deploy_now("machine-2");
    world.until_equal(vec!["paused".to_owned()], || states(world, "machine/a"));
    assert_eq!(world.read("saga/bank/notes"), json!([]));
    world.call("machine/b/paid", json!([7]));
    assert_eq!(world.result(&right).unwrap(), json!([7, 2]));
}

/// The grain's tasks overlap, so it would never be upgraded otherwise.
fn drain_holds_new_tasks_back(world: &mut dyn World) {
    deploy(world);
    let first = world.start("machine/a/run", json!([["pass"]]));
    world.deploy_now("machine-2");
    let second = world.start("machine/a/run", json!([["signal", "version"]]));
    world.until_equal(vec!["waiting".to_owned(); 2], || states(world, "machine/a"));
    if let Some(hosts) = world.hosts() {
        assert!(hosts.cli(&["status"]).stdout.contains("granary tasks drain machine"));
    }

    world.drain("machine/a");
    let held = world.start("machine/a/run", json!([["version"]]));
    world.call("machine/a/open", json!([]));
    world.result(&first).unwrap();
    assert!(world.tasks("machine/a").contains(&(held.clone(), "queued".to_owned())));
    world.call("machine/a/paid", json!([7]));
    let outputs = [second, held].map(|task| world.result(&task).unwrap());
    assert_eq!(outputs, [json!([7, 1]), json!([2])]);
}
