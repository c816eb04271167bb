//! A repeated request under the same `idempotency-key` has one effect, in every grain that it reaches.
//!
//! **Not here:** the rules (`scenarios/idempotency.rs`), and a kill at each step of a commit (`repeats.rs`).

use granary_tests::occupied::occupy;
use granary_tests::{Client, Host, Request, wait};
use serde_json::json;

fn keyed<'a>(path: &str, key: &str, body: &str) -> Request<'a> {
    Request::new("POST", format!("/v1/grains/{path}"))
        .header("idempotency-key", key)
        .body(body)
}

fn value(client: &mut Client, key: &str) -> i64 {
    client.fetch(&format!("/v1/grains/probe/{key}/get")).integer()
}

fn probe() -> (Host, Client) {
    let host = Host::start();
    host.deploy("probe");
    let client = host.client();
    (host, client)
}

/// Each call commits alone: a adds 7 and calls m, and m calls both b, which adds 3, and a slow grain. The kill comes while a
/// and m wait for the slow one: b has committed, a and m have not.
#[test]
fn a_retry_after_the_caller_was_killed_has_one_effect_in_each_grain() {
    let (mut host, mut client) = probe();
    let _busy = occupy(&host, "slow");
    let calls = json!([
        {"grain_type": "probe", "key": "b", "method": "add", "args": [3]},
        {"grain_type": "probe", "key": "slow", "method": "add", "args": [0]},
    ]);
    let body = json!([7, "probe", "m", "call_all_separately", [calls]]).to_string();
    let request = keyed("probe/a/pass_on_separately", "k", &body);
    let mut killed = host.client();
    killed.write(&request).unwrap();
    wait::until_equal("the callee has committed", 3, || value(&mut client, "b"));
    host.kill();
    assert!(killed.read().is_err(), "the caller was still waiting");

    host.start_again();
    let mut client = host.client();
    assert_eq!(
        client.fetch("/v1/grains/probe/a").value()["seq"],
        0,
        "the caller had not committed"
    );
    assert_eq!(value(&mut client, "b"), 3);
    let reply = client.send(&request);
    assert_eq!(reply.value()[0]["value"], 3, "the callee's stored reply");
    assert_eq!([value(&mut client, "a"), value(&mut client, "b")], [7, 3]);
    assert_eq!(client.send(&request).body, reply.body);
    assert_eq!([value(&mut client, "a"), value(&mut client, "b")], [7, 3]);
}
