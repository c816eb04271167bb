//! Callers that send forbidden requests, too many, too slowly, or all at once. Each gets an answer that names the right
//! way, nothing is half done, and everybody else is served.

mod arguments;
mod flood;
mod keys;
mod pressure;
mod slow;
mod wire;

use granary_tests::{Client, Host, Reply};
use serde_json::Value;

/// A host with the probe deployed.
fn probe_with(flags: &[&str]) -> (Host, Client) {
    let host = Host::start_with(flags);
    host.deploy("probe");
    let client = host.client();
    (host, client)
}

/// Asserts a refusal that changed nothing and has a text for people.
#[track_caller]
fn refused(reply: &Reply, status: u16, code: &str, what: &str) -> Value {
    assert_eq!(reply.status, status, "{what}: {}", reply.text());
    let problem = reply.problem(status, code);
    assert_eq!(problem["committed"], "no", "{what}: {problem}");
    problem
}

/// Asserts that the probe to which these calls were sent still has the value 0.
#[track_caller]
fn unchanged(client: &mut Client) {
    assert_eq!(
        client.fetch("/v1/grains/probe/a/get").integer(),
        0,
        "something was done"
    );
}
