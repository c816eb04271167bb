//! Starts and watches the tasks of the guests `worker` and `job`, and of their TypeScript twins.

use serde_json::{Value, json};

use crate::{Cluster, Host, Reply, Request, built, wait};

/// Starts a task at `TYPE/KEY/METHOD`, and returns its path below `/v1/tasks`.
#[track_caller]
pub fn start(host: &Host, method: &str, args: &str) -> String {
    let request = Request::new("POST", format!("/v1/grains/{method}")).header("prefer", "respond-async");
    let reply = host.client().send(&request.body(args));
    let id = reply.expect(202).json()["task"].take();
    assert_eq!(reply.header("granary-task"), id.as_str());
    format!("{}/{}", method.rsplit_once('/').unwrap().0, id.as_str().unwrap())
}

/// Waits for a task to end.
pub fn result(host: &Host, task: &str) -> Reply {
    wait::until(&format!("{task} has ended"), || {
        let request = Request::new("GET", format!("/v1/tasks/{task}/result")).header("granary-timeout", "2s");
        Some(host.client().send(&request)).filter(|reply| reply.status != 202)
    })
}

/// A task with its timeline.
#[track_caller]
pub fn view(host: &Host, task: &str) -> Value {
    host.client().fetch(&format!("/v1/tasks/{task}")).value()
}

/// Waits until a task's first wait is of this kind.
pub fn until_waiting(host: &Host, task: &str, kind: &str) {
    wait::until_equal(&format!("{task} waits"), Value::from(kind), || {
        view(host, task)["waits"][0]["kind"].clone()
    });
}

/// Cancels, retries or kills a task.
pub fn control(host: &Host, task: &str, action: &str) -> Reply {
    host.client()
        .send(&Request::new("POST", format!("/v1/tasks/{task}/{action}")))
}

/// The value of a worker's read method.
#[track_caller]
pub fn read(host: &Host, key: &str, method: &str) -> i64 {
    host.client()
        .fetch(&format!("/v1/grains/worker/{key}/{method}"))
        .integer()
}

/// Moves waiting tasks to one of three hosts and kills it. Both types must be deployed.
pub fn survive_migration_and_fail_over(mut cluster: Cluster) {
    let approval = start(&cluster.hosts[2], "worker/a/approval", "[3600000]");
    cluster.migrate(2, "worker/a", 0).expect(200);
    until_waiting(&cluster.hosts[1], &approval, "signal");
    cluster.hosts[2].client().call("worker/shared/add", "[0]").expect(200);
    cluster.migrate(2, "worker/shared", 0);
    let start_job = |n: usize| start(&cluster.hosts[1 + n % 2], &format!("job/{n}/run"), r#"["shared", 0]"#);
    (0..40).for_each(|n| drop(start_job(n)));
    cluster.hosts[0].kill();

    let [_, one, other] = &cluster.hosts[..] else {
        unreachable!()
    };
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| result(one, &approval).value());
        wait::until("the signal is accepted", || {
            let request = Request::new("POST", "/v1/grains/worker/a/approve");
            let reply = other
                .client()
                .send(&request.header("idempotency-key", "k").body(r#"["yes"]"#));
            (reply.status == 200).then_some(())
        });
        assert_eq!(waiting.join().unwrap(), "yes");
    });
    wait::until_equal("every job has called", 40, || read(other, "shared", "get"));
    // Each workflow deletes its grain after it has ended.
    wait::until("every job has ended", || {
        let keys = one.client().fetch("/v1/grains/job");
        (keys.status == 200 && keys.json()["keys"] == serde_json::json!([])).then_some(())
    });
    assert_eq!(read(one, "shared", "get"), 40);
}

/// Deploys the second revision of `worker` while tasks are about to need it, in cycles and outside of them.
pub fn break_upgrade_cycles(hosts: &[&Host]) {
    let host = |at: usize| hosts[at % hosts.len()];
    let approve = |key: &str| {
        _ = host(1)
            .client()
            .call(&format!("worker/{key}/approve"), r#"["go"]"#)
            .expect(200)
    };
    let boomerang = |key: &str, callee: &str, method: &str| {
        let args = json!([callee, format!("{key}-child"), method]).to_string();
        start(host(0), &format!("worker/{key}/boomerang"), &args)
    };
    // `recent` is a method, whose call stays with its sender. `novel` is a task, which is queued in its grain.
    let cycles = [
        &["recent"][..],
        &["novel"],
        &["recent", "novel", "recent"],
        &["novel", "novel"],
    ];
    let cycles = cycles.into_iter().enumerate().map(|(n, methods)| {
        let key = |at: usize| format!("cycle-{n}-{}", at % methods.len());
        let tasks = methods
            .iter()
            .enumerate()
            .map(|(at, method)| (key(at), boomerang(&key(at), &key(at + 1), method)));
        tasks.collect::<Vec<_>>()
    });
    let cycles: Vec<_> = cycles.collect();
    // This one waits for a task of `shared`. Another task of that grain needs its new code, and is in no cycle.
    let args = json!(["worker", "shared", "approval", [3_600_000]]).to_string();
    let parent = start(host(0), "worker/parent/forward", &args);
    wait::until("the parent waits", || {
        (view(host(0), &parent)["state"] == "waiting").then_some(())
    });
    let unrelated = start(host(2), "worker/other/boomerang", r#"["parent", "shared", "novel"]"#);
    for task in cycles.iter().flatten().map(|(_, task)| task).chain([&unrelated]) {
        until_waiting(host(0), task, "signal");
    }
    host(0)
        .client()
        .deploy("worker", &built::module_bytes("worker-2"))
        .expect(201);
    for host in hosts {
        wait::until_equal("each host has the revision", json!(2), || {
            host.client().fetch("/v1/modules/worker").value()["revision"].take()
        });
    }
    approve("other");

    cycles.iter().flatten().for_each(|(key, _)| approve(key));
    for cycle in cycles {
        let mut results: Vec<_> = cycle.iter().map(|(_, task)| result(host(2), task).value()).collect();
        results.retain(|result| result != "ok");
        assert_eq!(results, ["deadlock"], "{cycle:?}");
        cycle
            .iter()
            .for_each(|(key, _)| assert_eq!(read(host(1), key, "version"), 2));
    }
    assert_eq!(view(host(0), &unrelated)["state"], "waiting");
    approve("shared");
    assert_eq!(result(host(0), &unrelated).value(), "ok");
}
