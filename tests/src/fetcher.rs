//! Drives the `fetcher` guest.

use serde_json::{Value, json};

use crate::{Host, tasks, wait};

/// Starts a task of the grain `key` that makes a request, and returns the task's path below `/v1/tasks`.
#[track_caller]
pub fn fetch(host: &Host, key: &str, request: Value) -> String {
    tasks::start(host, &format!("fetcher/{key}/fetch"), &json!([request]).to_string())
}

/// Waits until the grain `key` has recorded `count` outcomes, and returns them. Fails if it has more.
pub fn results(host: &Host, key: &str, count: usize) -> Vec<Value> {
    let results = wait::until(&format!("fetcher/{key} has {count} results"), || {
        let reply = host.client().fetch(&format!("/v1/grains/fetcher/{key}/results"));
        let results = (reply.status == 200).then(|| reply.json().as_array().unwrap().clone());
        results.filter(|results| results.len() >= count)
    });
    assert_eq!(results.len(), count, "{results:?}");
    results
}

/// Waits until no host has a pending request.
pub fn until_done<'a>(hosts: impl IntoIterator<Item = &'a Host>) {
    for host in hosts {
        wait::until_equal("no request is pending", Some(0.0), || {
            host.metric("granary_outgoing_pending")
        });
    }
}
