//! Starts and watches the tasks of the guests `worker` and `job`.

use serde_json::Value;

use crate::{Host, Reply, Request, wait};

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
