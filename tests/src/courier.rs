//! Helpers for tests with the `courier` guest, which sends messages and records those that it receives.

use serde_json::{Value, json};

use crate::{Client, Host, Reply, Request, built, wait};

/// Starts a host with `courier` deployed.
pub fn start(flags: &[&str]) -> Host {
    let host = Host::start_with(flags);
    host.deploy("courier");
    host
}

/// Calls a method of `courier/KEY`.
pub fn call(host: &Host, key: &str, method: &str, args: Value) -> Reply {
    host.client()
        .call(&format!("courier/{key}/{method}"), &args.to_string())
}

/// The value of a method without arguments, retried while the cluster fails over.
pub fn read(host: &Host, key: &str, method: &str) -> Value {
    wait::until("the grain answers", || {
        let reply = call(host, key, method, json!([]));
        (reply.status == 200).then(|| reply.json())
    })
}

/// Waits until a grain has recorded exactly these values.
pub fn until_received(host: &Host, key: &str, expected: Value) {
    wait::until_equal("the messages have arrived", expected, || read(host, key, "received"));
}

/// The schedules, pending messages and dead letters of `TYPE/KEY`.
pub fn effects(host: &Host, grain: &str) -> Value {
    wait::until("the grain answers", || {
        let reply = host.client().fetch(&format!("/v1/grains/{grain}?effects=true"));
        (reply.status == 200).then(|| reply.json()["effects"].take())
    })
}

/// Waits until every message of `TYPE/KEY` is acknowledged. Nothing of it can arrive afterwards.
pub fn until_drained(host: &Host, grain: &str) {
    wait::until_equal("the outbox is empty", json!(0), || {
        effects(host, grain)["message_count"].take()
    });
}

/// Checks that `receiver` got every numbered message of these senders exactly once, in each sender's order.
pub fn check_numbered(host: &Host, senders: &[&str], receiver: &str) {
    for sender in senders {
        until_drained(host, &format!("courier/{sender}"));
    }
    let received: Vec<(String, u64)> = serde_json::from_value(read(host, receiver, "received")).expect("pairs");
    for sender in senders {
        let sent = read(host, sender, "sent").as_u64().expect("a count");
        let numbers = received.iter().filter(|(from, _)| from == sender).map(|(_, n)| *n);
        assert_eq!(
            numbers.collect::<Vec<_>>(),
            (0..sent).collect::<Vec<_>>(),
            "from {sender}"
        );
    }
}

/// `POST /v1/send/PATH`.
pub fn send(path: &str, args: Value) -> Request<'static> {
    Request::new("POST", format!("/v1/send/{path}")).body(args.to_string())
}

/// Deletes `courier/KEY`.
pub fn delete(host: &Host, key: &str) {
    let request = Request::new("DELETE", format!("/v1/grains/courier/{key}"));
    host.client().send(&request).expect(204);
}

/// Deploys a revision of `courier` that differs only in a custom section, so that its grains have to be upgraded.
pub fn deploy_variant(client: &mut Client) {
    let mut module = built::module_bytes("courier");
    module.extend_from_slice(b"\x00\x08\x07variant");
    client.deploy("courier", &module).expect(201);
}
