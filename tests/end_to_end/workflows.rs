//! What an operator sees of tasks that are stuck, and the commands that repair them.
//!
//! **Not here:** the rules that need no operator (`scenarios/workflows.rs`).

use granary_tests::cli::{Ended, granary};
use granary_tests::tasks::{result, start, view};
use granary_tests::web_server::WebServer;
use granary_tests::{Host, built, wait};
use serde_json::{Value, json};

fn host() -> Host {
    let host = Host::start();
    host.deploy("machine");
    host.deploy("saga");
    host
}

fn run(host: &Host, grain: &str, script: Value) -> String {
    start(host, &format!("{grain}/run"), &json!([script]).to_string())
}

fn call(host: &Host, method: &str, args: &str) -> Value {
    host.client().call(method, args).value()
}

/// Runs `granary tasks VERB` on one task.
fn command(host: &Host, verb: &str, task: &str, flags: &[&str]) -> Ended {
    let (grain, id) = task.rsplit_once('/').unwrap();
    granary(host, &[&["tasks", verb, grain, id], flags].concat())
}

/// Returns the command's remarks.
fn deploy_second(host: &Host) -> String {
    let module = built::module("machine-2");
    granary(host, &["deploy", module.to_str().unwrap(), "--now"])
        .expect(0)
        .stderr
        .clone()
}

fn until_state(host: &Host, task: &str, state: &str) {
    wait::until_equal(task, json!(state), || view(host, task)["state"].take());
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in:\n{text}");
}

#[test]
fn a_stalled_task_shows_its_cause_and_relatives() {
    let host = host();
    call(&host, "machine/bank/set_broken", "[true]");
    let charge = json!([{"call": ["machine", "bank", "charge", [5], null]}]);
    let parent = run(
        &host,
        "saga/a",
        json!([{"call": ["machine", "child", "run", [charge], null]}]),
    );
    let listed = wait::until("the child is stalled", || {
        Some(granary(&host, &["tasks", "ls", "machine", "--state", "stalled"]).stdout).filter(|it| !it.is_empty())
    });
    let child = format!("machine/child/{}", listed.split(' ').nth(1).unwrap());
    let shown = ["stalled", "arguments {\"script\"", "parent saga/a", "cannot charge"];
    assert_has(command(&host, "show", &child, &[]).ok(), &shown);
    assert_has(command(&host, "show", &parent, &[]).ok(), &["child machine/child"]);
    assert_has(
        &granary(&host, &["status"]).stdout,
        &["stalled 1 task of machine", "machine/child"],
    );

    call(&host, "machine/bank/set_broken", "[false]");
    assert_eq!(result(&host, &parent).value(), json!([[null]]));
    wait::until("the status is clean", || {
        (!granary(&host, &["status"]).stdout.contains("stalled")).then_some(())
    });
}

#[test]
fn a_paused_task_compensates_or_runs_again() {
    let host = host();
    let refund = json!({"call": ["machine", "bank", "charge", [-1], null]});
    let scripts = [
        json!([{"sleep": 1}, "check"]),
        json!([{"call": ["machine", "bank", "charge", [1], null]}, "check"]),
        json!([{"sleep": 1}, "check"]),
    ];
    let tasks = [0, 1, 2].map(|n| {
        call(&host, &format!("machine/{n}/set_broken"), "[true]");
        run(
            &host,
            &format!("machine/{n}"),
            json!([{"saga": [scripts[n], [refund]]}]),
        )
    });
    tasks.iter().for_each(|task| until_state(&host, task, "paused"));
    let [slept, charged, again] = &tasks;

    command(&host, "cancel", slept, &[]).ok();
    assert_eq!(result(&host, slept).value(), json!([["cancelled", null]]));

    // The reply on which it traps may be that of a payment.
    command(&host, "cancel", charged, &[]).ok();
    wait::until("it is paused again", || {
        let task = view(&host, charged);
        (task["state"] == "paused" && task["error"].to_string().contains("--discard-results")).then_some(())
    });
    command(&host, "cancel", charged, &["--discard-results"]).ok();
    assert_eq!(result(&host, charged).value(), json!([["cancelled", null]]));
    assert_has(command(&host, "show", charged, &[]).ok(), &["withheld"]);
    assert_eq!(call(&host, "machine/bank/notes", "[]"), json!([1, -1, -1]));

    assert_has(&deploy_second(&host), &["granary tasks drain machine"]);
    let args = ["--args", r#"[["version"]]"#];
    assert_has(
        &command(&host, "rerun", again, &args).expect(1).stderr,
        &["--repeat-effects"],
    );
    command(&host, "rerun", again, &[args[0], args[1], "--repeat-effects"]).ok();
    assert_eq!(result(&host, again).value(), json!([2]));
}

#[test]
fn slow_a_rollback_spares_the_callees_of_waiting_runs() {
    let host = host();
    deploy_second(&host);
    let task = run(&host, "machine/waiting", json!(["signal"]));
    let refused = granary(&host, &["rollback", "machine"]);
    assert_has(&format!("{:?}", refused.expect(1)), &["novelty", "machine/waiting"]);
    call(&host, "machine/waiting/paid", "[1]");
    result(&host, &task).expect(200);
    granary(&host, &["rollback", "machine"]).ok();
}

#[test]
fn a_planned_stop_repeats_no_request() {
    let (mut host, server) = (host(), WebServer::start(|_, _| (200, Vec::new())));
    server.allow(&host, "saga");
    server.hold(true);
    let post = |path: &str| json!({"post": [server.url(path), null]});
    let task = run(&host, "saga/a", json!([post("/first"), post("/second")]));
    server.keys("/first", 1);
    granary_tests::host::signal(host.pid(), "TERM");
    host.has_logged("waiting for outgoing requests");
    server.hold(false);
    assert!(wait::until("the host has stopped", || host.end()).success());
    assert!(server.received("/second").is_empty());
    host.start_again();
    assert_eq!(result(&host, &task).value(), json!([200, 200]));
    assert_eq!(["/first", "/second"].map(|path| server.received(path).len()), [1, 1]);
}
