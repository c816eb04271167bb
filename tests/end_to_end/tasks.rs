//! Tasks on one host. Each scenario runs against the Rust guests and against their TypeScript twins.

mod access;

use std::fs;

use granary_tests::bucket::text;
use granary_tests::cli::{Ended, granary, granary_in};
use granary_tests::keys::{Keys, user_flags};
use granary_tests::streams::Socket;
use granary_tests::tasks::{control, read, result, start, survive_migration_and_fail_over, until_waiting, view};
use granary_tests::web_server::WebServer;
use granary_tests::{Client, Cluster, Host, Reply, Request, built, postgres, recovery, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::typescript::{has_tools, link_packages};

const HOUR: &str = "[3600000]";

fn call(host: &Host, path: &str, args: &str) -> Reply {
    host.client().call(path, args)
}

fn rust_host() -> Host {
    let host = Host::start();
    host.deploy("worker");
    host.deploy("job");
    host
}

fn id(task: &str) -> &str {
    task.rsplit_once('/').unwrap().1
}

/// Checks that a task of this grain is reported as failed with `code`, and drops the report.
pub(crate) fn drop_report(host: &Host, grain: &str, code: &str) {
    wait::until("the failed task is reported", || {
        let letters = granary(host, &["dead-letters"]);
        let is_it = |line: &str| line.starts_with(grain) && line.contains(code) && line.contains("has failed");
        letters.ok().lines().any(is_it).then_some(())
    });
    granary(host, &["dead-letters", "drop", grain, "--all"]).ok();
}

fn every_kind_of_wait(host: &Host) {
    assert_eq!(call(host, "worker/sleeps/nap", "[20]").integer(), 1);
    assert_eq!(read(host, "sleeps", "get"), 11);
    assert_eq!(call(host, "worker/calls/steps", "[50]").integer(), 50);
    assert_eq!(
        call(host, "worker/calls/relay", r#"["callee", 3]"#).value(),
        json!([3, 3])
    );
    assert_eq!(
        call(host, "worker/callee/relay", r#"["callee", 1]"#).value(),
        json!([4, 4])
    );
    for key in ["nested", "parent"] {
        assert_eq!(
            call(host, "worker/parent/child", &json!([key, 5]).to_string()).integer(),
            1
        );
    }
    // A method that another grain lacks would be awaited, but no deploy can reach the task's own grain.
    for (key, method, code) in [
        ("callee", "refuse", "guest_error"),
        ("callee", "failing", "guest_error"),
        ("calls", "nope", "unknown_method"),
    ] {
        let args = json!([key, method]).to_string();
        assert_eq!(call(host, "worker/calls/relay_error", &args).value(), code);
    }
    let failed = call(host, "worker/calls/failing", "[]");
    assert_eq!(failed.problem(409, "guest_error")["committed"], "yes");
    assert!(failed.header("granary-task").is_some());
    call(host, "worker/calls/nap", r#"["soon"]"#).problem(400, "bad_arguments");
    let refused = call(host, "worker/calls/call_task", r#"["callee"]"#).problem(409, "effect_not_allowed");
    assert!(refused["detail"].as_str().unwrap().contains("is a task"), "{refused}");

    let gate = start(host, "worker/waits/gate", "[]");
    assert_eq!(call(host, "worker/waits/add", "[7]").integer(), 7);
    assert_eq!(view(host, &gate)["steps"], 1, "a false condition runs no step");
    assert_eq!(view(host, &gate)["retention_ms"], 86_400_000);
    call(host, "worker/waits/open", "[]").expect(200);
    assert_eq!(result(host, &gate).integer(), 7);

    call(host, "worker/waits/launch", r#"["launched", 1]"#).expect(200);
    wait::until_equal("the message has started a task", 11, || read(host, "launched", "get"));

    let server = WebServer::start(|_, _| (200, "grüß".into()));
    let args = json!([server.url("/page")]).to_string();
    let download = start(host, "worker/waits/download", &args);
    server.allow(host, "worker");
    assert_eq!(result(host, &download).value(), "grüß", "it has waited for its origin");
}

fn signals(host: &Host) {
    let approve = |args: Value| call(host, "worker/signals/approve", &args.to_string());
    approve(json!(["nobody"])).problem(404, "unknown_task");
    assert_eq!(call(host, "worker/signals/approval", "[10]").value(), Value::Null);
    let [first, second, third] = [(); 3].map(|()| start(host, "worker/signals/approval", HOUR));
    approve(json!(["third", id(&third)])).expect(200);
    for value in ["first", "second"] {
        approve(json!([value])).expect(200);
    }
    let values = [first, second, third].map(|task| result(host, &task).value());
    assert_eq!(values, ["first", "second", "third"]);
}

fn callers_attach(host: &Host) {
    let keyed = |name, value| {
        let request = Request::new("POST", "/v1/grains/worker/keyed/approval").header("idempotency-key", "k");
        host.client().send(&request.header(name, value).body(HOUR))
    };
    let task = keyed("prefer", "respond-async").expect(202).json()["task"].take();
    // The timeout also covers the lookup of the task, which gets a 504 if it is late.
    assert_eq!(keyed("granary-timeout", "1s").expect(202).json()["task"], task);

    let mut socket = Socket::open(host);
    socket.request(
        "call",
        1,
        "worker/keyed/approval",
        json!({"args": [3_600_000], "idempotency_key": "k"}),
    );
    socket.request("call", 2, "worker/keyed/approve", json!({"args": ["yes"]}));
    let replies = [socket.expect("result"), socket.expect("result")];
    let waited = replies.iter().find(|reply| reply["id"] == 1).unwrap();
    assert_eq!((&waited["task"], &waited["value"]), (&task, &json!("yes")));
    socket.request("call", 3, "worker/keyed/nap", json!({"args": [1], "async": true}));
    assert_eq!(socket.expect("result")["pending"], true);

    assert_eq!(granary(host, &["call", "worker/cli", "nap", "ms=30"]).ok(), "1");
    let detached = granary(host, &["call", "worker/cli", "nap", "ms=30", "--detach"]);
    assert_eq!(granary(host, &["tasks", "wait", "worker/cli", detached.ok()]).ok(), "1");
    let shown = granary(host, &["tasks", "show", "worker/cli", detached.ok()]);
    assert!(
        shown.ok().contains("completed") && shown.ok().contains("waited sleep"),
        "{shown:?}"
    );
    granary(host, &["call", "worker/cli", "failing"]).expect(1);
    granary(host, &["call", "worker/cli", "add", "n=1", "--detach"]).expect(2);
    granary(host, &["tasks", "wait", "worker/cli", "0123456789abcdef"]).expect(1);
}

fn operators(host: &Host) {
    let saga = start(host, "worker/sagas/saga", r#"["booked"]"#);
    until_waiting(host, &saga, "sleep");
    assert_eq!(read(host, "booked", "get"), 5);
    let listed = granary(host, &["tasks", "list", "worker", "--method", "saga"]);
    assert!(
        listed.ok().contains("revision 1) waiting for sleep until 20"),
        "{listed:?}"
    );
    control(host, &saga, "retry").problem(412, "precondition_failed");
    control(host, &saga, "cancel").expect(200);
    result(host, &saga).problem(409, "cancelled");
    assert_eq!(read(host, "booked", "get"), 0, "it has compensated");

    let parent = start(host, "worker/sagas/child", r#"["inner", 3600000]"#);
    wait::until_equal("the child has started", 1, || read(host, "inner", "get"));
    control(host, &parent, "cancel").expect(200);
    result(host, &parent).problem(409, "cancelled");

    let parent = start(host, "worker/sagas/child", r#"["deleted", 3600000]"#);
    wait::until_equal("the child has started", 1, || read(host, "deleted", "get"));
    let deleted = granary(host, &["rm", "worker/deleted"]);
    assert!(deleted.expect(0).stderr.contains("killed the task"), "{deleted:?}");
    result(host, &parent).problem(409, "killed");

    let sagas = ["x", "y"].map(|key| start(host, &format!("worker/{key}/saga"), r#"["booked"]"#));
    sagas.iter().for_each(|saga| until_waiting(host, saga, "sleep"));
    granary(host, &["tasks", "kill", "worker", "--all", "--method", "sage"]).expect(1);
    let killed = granary(host, &["tasks", "kill", "worker", "--all", "--method", "saga"]);
    assert_eq!(killed.ok(), "killed 2 tasks");
    result(host, &sagas[0]).problem(409, "killed");
    assert_eq!(call(host, "worker/x/nap", "[0]").integer(), 1);
    assert_eq!(read(host, "booked", "get"), 10, "a killed task runs no code");
}

fn traps(host: &Host) {
    call(host, "worker/fragile/set_broken", "[true]").expect(200);
    let fragile = start(host, "worker/fragile/fragile", "[]");

    wait::until_equal("the task is paused", json!("paused"), || {
        view(host, &fragile)["state"].take()
    });
    assert_eq!(
        call(host, "worker/fragile/nap", "[0]").integer(),
        1,
        "it blocks no other"
    );
    assert_eq!(read(host, "fragile", "get"), 11, "its steps were undone");
    let stalled = start(host, "worker/fragile/stalled", "[]");
    let cause = format!("held up by paused task {}", id(&fragile));
    assert!(granary(host, &["tasks", "list", "worker"]).ok().contains(&cause));
    assert!(granary(host, &["dead-letters"]).ok().contains("is paused"));
    let letter = host.client().fetch("/v1/dead-letters").json()["dead_letters"][0]["id"].to_string();
    for selection in ["--all", letter.trim_matches('"')] {
        let dropped = granary(host, &["dead-letters", "drop", "worker/fragile", selection]);
        assert!(dropped.expect(1).stderr.contains("granary tasks retry"), "{dropped:?}");
    }
    assert!(
        granary(host, &["tasks", "list", "worker", "--state", "paused"])
            .ok()
            .contains(id(&fragile))
    );
    call(host, "worker/fragile/set_broken", "[false]").expect(200);
    assert_eq!(
        granary(host, &["tasks", "retry", "worker", "--all"]).ok(),
        "retrying 1 task"
    );
    assert_eq!(result(host, &fragile).value(), "done");
    assert_eq!(view(host, &stalled)["waits"], json!([]));
    granary(host, &["tasks", "kill", "worker/fragile", id(&stalled)]).ok();

    assert_eq!(granary(host, &["dead-letters"]).ok(), "");
}

fn workflows(host: &Host) {
    let first = start(host, "job/one/run", r#"["jobs", 200]"#);
    assert_eq!(start(host, "job/one/run", r#"{"ms": 200, "key": "jobs"}"#), first);
    call(host, "job/one/run", r#"["jobs", 1]"#).problem(409, "task_exists");
    assert_eq!(result(host, &first).integer(), 1);
    wait::until_equal("the grain is deleted", json!([]), || {
        host.client().fetch("/v1/grains/job").json()["keys"].take()
    });
    result(host, &first).problem(404, "unknown_task");
    assert_eq!(call(host, "job/one/run", r#"["jobs", 1]"#).integer(), 2);
}

fn kill(host: &mut Host) {
    let server = WebServer::start(|_, _| (200, b"late".to_vec()));
    server.allow(host, "worker");
    server.hold(true);
    let download = start(host, "worker/killed/download", &json!([server.url("/")]).to_string());
    let approval = start(host, "worker/killed/approval", HOUR);
    let child = start(host, "worker/killed/child", r#"["orphan", 300]"#);
    server.keys("/", 1);
    host.kill();
    server.hold(false);
    host.start_again();
    call(host, "worker/killed/approve", r#"["still there"]"#).expect(200);
    assert_eq!(result(host, &approval).value(), "still there");
    assert_eq!(result(host, &download).value(), "late");
    assert_eq!((result(host, &child).integer(), read(host, "orphan", "get")), (1, 11));
    let keys = server.keys("/", 2);
    assert_eq!(keys[0], keys[1]);
}

/// `deploy` deploys the second revision with these flags.
fn deploys(host: &Host, deploy: impl Fn(&[&str]) -> Ended) {
    let [held, urgent] = ["held", "urgent"].map(|key| start(host, &format!("worker/{key}/approval"), HOUR));
    let ticker = start(host, "worker/loop/ticker", "[0]");
    let tried = deploy(&["--dry-run"]);
    assert!(tried.ok().contains("waiting tasks hold back 2 grains"), "{tried:?}");
    let deployed = deploy(&["--now"]);
    assert!(
        deployed.ok().contains("failed 0, left 0, held back by tasks 2"),
        "{deployed:?}"
    );
    assert!(deployed.ok().contains(id(&held)), "{deployed:?}");
    assert_eq!([read(host, "held", "version"), read(host, "loop", "version")], [1, 2]);
    wait::until_equal("the loop runs the new code", json!(2), || {
        view(host, &ticker)["revision"].take()
    });
    control(host, &ticker, "kill").expect(200);

    let forced = granary(host, &["tasks", "kill", "worker/urgent", "--behind"]);
    assert_eq!((forced.ok(), read(host, "urgent", "version")), ("killed 1 task", 2));
    result(host, &urgent).problem(409, "killed");

    assert_eq!(
        call(host, "worker/held/nap", "[0]").integer(),
        1,
        "a drain ends by itself"
    );
    call(host, "worker/held/approve", r#"["on the old code"]"#).expect(200);
    assert_eq!(result(host, &held).value(), "on the old code");
    assert_eq!(
        (view(host, &held)["revision"].take(), read(host, "held", "version")),
        (json!(1), 2)
    );
    assert_eq!(granary(host, &["tasks", "list", "worker", "--behind"]).ok(), "");
}

fn deploy_rust(host: &Host, flags: &[&str]) -> Ended {
    let module = built::module("worker-2");
    granary(host, &[&["deploy", text(&module)], flags].concat())
}

#[test]
fn smoke_a_task_awaits_every_kind_of_thing() {
    let host = rust_host();
    every_kind_of_wait(&host);
    signals(&host);
    callers_attach(&host);
}

#[test]
fn operators_cancel_kill_and_retry_tasks() {
    let host = rust_host();
    operators(&host);
    traps(&host);
}

#[test]
fn slow_ended_and_waiting_tasks_leak_nothing() {
    let host = rust_host();
    workflows_release_their_marks_without_being_loaded(&host);
    a_killed_task_is_freed_and_its_destructors_cannot_harm_the_grain(&host);
}

fn a_killed_task_is_freed_and_its_destructors_cannot_harm_the_grain(host: &Host) {
    let kill_a_lease = || {
        control(host, &start(host, "worker/b/lease", "[]"), "kill")
            .expect(200)
            .status
    };
    let memory = || {
        host.client().fetch("/v1/grains/worker/b").json()["memory_bytes"]
            .as_u64()
            .unwrap()
    };
    kill_a_lease();
    let before = memory();
    (0..10).for_each(|_| _ = kill_a_lease());
    assert_eq!(read(host, "b", "get"), 0);
    assert!(memory() < before + (1 << 20), "{before} then {}", memory());

    call(host, "worker/b/set_broken", "[true]").expect(200);
    kill_a_lease();
    assert_eq!(read(host, "b", "get"), 1, "the destructor's turn was undone");
    assert_eq!(call(host, "worker/b/nap", "[0]").integer(), 1);
    assert!(
        granary(host, &["logs", "worker/b"])
            .ok()
            .contains("the worker is broken")
    );
    call(host, "worker/b/%23task", "[]").problem(404, "unknown_method");
}

#[test]
fn a_workflow_runs_once_per_key_and_tasks_survive_a_kill() {
    let mut host = rust_host();
    workflows(&host);
    kill(&mut host);
}

fn workflows_release_their_marks_without_being_loaded(host: &Host) {
    // An ordinary sender keeps its mark.
    call(host, "worker/a/launch", r#"["shared", 0]"#).expect(200);
    (0..20).for_each(|n| drop(start(host, &format!("job/{n}/run"), r#"["shared", 3600000]"#)));
    wait::until_equal("the marks are gone", Some(20.0), || {
        host.metric("granary_message_marks_dropped_total")
    });
    assert_eq!(read(host, "shared", "get"), 11 + 20);
}

#[test]
fn a_waiting_task_finishes_on_its_code() {
    let host = rust_host();
    deploys(&host, |flags| deploy_rust(&host, flags));
}

#[test]
fn slow_callers_are_answered_when_the_host_restarts_or_the_type_is_deleted() {
    let host = rust_host();
    a_caller_gets_the_id_of_its_task_when_the_host_restarts(&host);
    deleting_a_type_ends_the_tasks_that_wait_for_it(&host);
}

fn a_caller_gets_the_id_of_its_task_when_the_host_restarts(host: &Host) {
    let (request, mut client) = (Request::new("POST", "/v1/grains/worker/a/nap"), host.client());
    client
        .write(&request.header("granary-timeout", "60s").body(HOUR))
        .unwrap();
    wait::until_equal("the task has started", 1, || read(host, "a", "get"));
    granary(host, &["restart"]).ok();
    assert!(client.read().unwrap().expect(202).json()["task"].is_string());
}

fn deleting_a_type_ends_the_tasks_that_wait_for_it(host: &Host) {
    host.client()
        .deploy("other", &built::module_bytes("worker"))
        .expect(201);
    let parent = start(host, "other/a/child", r#"["b", 3600000]"#);
    wait::until_equal("the child has started", 1, || read(host, "b", "get"));
    let deletion = Request::new("DELETE", "/v1/modules/worker?confirm=worker");
    assert!(host.client().send(&deletion).status < 300);
    result(host, &parent).problem(409, "killed");
}

#[test]
fn slow_a_backup_keeps_tasks_and_a_fork_or_an_import_does_not() {
    let (host, directory) = (rust_host(), TempDir::new().unwrap());
    let [gate, replaced] = ["a", "b"].map(|key| start(&host, &format!("worker/{key}/gate"), "[]"));
    let forked = granary(&host, &["fork", "worker/a", "copy"]);
    forked.ok();
    assert!(
        forked
            .stderr
            .contains(&format!("does not have the task {} (gate)", id(&gate))),
        "{forked:?}"
    );
    let exported = granary(&host, &["export", "worker"]);
    let first: Value = serde_json::from_str(exported.ok().lines().next().unwrap()).unwrap();
    assert_eq!(first["tasks_left_out"], json!([{"id": id(&gate), "method": "gate"}]));
    assert!(
        exported.stderr.contains("leaves out 2 unfinished tasks"),
        "{exported:?}"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, exported.ok()).unwrap();
    let tried = granary(
        &host,
        &["import", "worker", text(file.path()), "--overwrite", "--dry-run"],
    );
    assert!(tried.stderr.contains("would kill 2 unfinished tasks"), "{tried:?}");
    let elsewhere = Host::start();
    let url = format!("http://{}", elsewhere.address());
    let sent = granary(&host, &["fork", "worker/a", "--to-host", &url]);
    assert!(sent.stderr.contains(id(&gate)), "{sent:?}");
    call(&host, "worker/copy/open", "[]").expect(200);
    assert_eq!(call(&host, "worker/copy/nap", "[0]").integer(), 1);
    assert_eq!(granary(&host, &["tasks", "list", "worker/copy"]).ok(), "");
    let overwritten = granary(&host, &["fork", "worker/copy", "b", "--overwrite"]);
    assert!(
        overwritten.stderr.contains("killed 1 task of worker/b"),
        "{overwritten:?}"
    );
    result(&host, &replaced).problem(409, "killed");

    granary(&host, &["backup", text(directory.path())]).ok();
    let url = postgres::selected().map(|server| server.url(&server.create()));
    let storage = Vec::from_iter(url.iter().flat_map(|url| ["--storage", url]));
    let mut restored = Host::prepared(&storage);
    let data = restored.data();
    let place = if url.is_some() {
        storage
    } else {
        vec!["--data", text(&data)]
    };
    granary(&host, &[&["restore", text(directory.path())], &place[..]].concat()).ok();
    recovery::start_restored(&mut restored);
    recovery::resume(&restored);
    call(&restored, "worker/a/open", "[]").expect(200);
    assert_eq!(result(&restored, &gate).integer(), 0);
}

/// One test, because each build and each host that compiles the engine takes seconds.
#[test]
fn slow_typescript_tasks_do_the_same() {
    if !has_tools("tasks::slow_typescript") {
        return;
    }
    let (mut host, directory) = (Host::start(), TempDir::new().unwrap());
    let project = new_script(directory.path(), "workers");
    link_packages(&project, "project", &["package.json"]);
    let script = fs::read_to_string(built::repository().join("guest-sdk/typescript/test/guests/worker.ts")).unwrap();
    fs::write(project.join("src/index.ts"), &script).unwrap();
    granary_in(&project, &host, &["deploy"], &[]).ok();
    for scenario in [every_kind_of_wait, signals, callers_attach, operators, traps, workflows] {
        scenario(&host);
    }
    kill(&mut host);
    let cluster = Cluster::start(3);
    granary_in(&project, &cluster.hosts[0], &["deploy"], &[]).ok();
    survive_migration_and_fail_over(cluster);
    fs::write(
        project.join("src/index.ts"),
        script.replace("VERSION = 1;", "VERSION = 2;"),
    )
    .unwrap();
    deploys(&host, |flags| {
        granary_in(&project, &host, &[&["deploy"], flags].concat(), &[])
    });
}
