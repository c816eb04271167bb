//! The WebSocket protocol on one host.

use std::collections::BTreeMap;
use std::io::Write;

use granary_tests::streams::Socket;
use granary_tests::{Host, Request, host, wait};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

#[test]
fn one_socket_carries_ordered_calls_watches_and_subscriptions() {
    let host = Host::start();
    host.deploy("counter");
    host.deploy("courier");
    let mut socket = Socket::open(&host);
    // More than a socket may have in flight. Each reply shows its call's place in its grain's order.
    const CALLS: u64 = 1500;
    for id in 0..CALLS {
        socket.request(
            "call",
            id,
            &format!("counter/{}/add", id % 3),
            json!({"args": {"n": 1}}),
        );
    }
    for _ in 0..CALLS {
        let reply = socket.expect("result");
        assert_eq!(reply["value"], reply["id"].as_u64().unwrap() / 3 + 1, "{reply}");
    }

    // An idempotency key means the same as over HTTP, and errors are the same documents.
    let keyed = Request::new("POST", "/v1/grains/counter/k/add").header("idempotency-key", "k");
    assert_eq!(host.client().send(&keyed.body("[5]")).integer(), 5);
    socket.request("call", 1, "counter/k/add", json!({"args": [5], "idempotency_key": "k"}));
    assert_eq!(socket.expect("result")["value"], 5);
    for (op, target, fields, code) in [
        (
            "call",
            "counter/k/add",
            json!({"args": [6], "idempotency_key": "k"}),
            "idempotency_mismatch",
        ),
        (
            "call",
            "counter/k/add",
            json!({"args": [1], "timeout": "2h"}),
            "bad_arguments",
        ),
        ("call", "counter/k/nothing", json!({}), "unknown_method"),
        ("call", "courier/k/joined", json!({"args": ["eve"]}), "internal_method"),
        ("watch", "counter/k/add", json!({}), "bad_arguments"),
        ("subscribe", "courier/k/news", json!({"cursor": "x"}), "bad_cursor"),
    ] {
        socket.request(op, 2, target, fields);
        let error = socket.expect("error");
        assert_eq!((&error["id"], &error["error"]["code"]), (&json!(2), &json!(code)));
    }

    socket.request("watch", 10, "counter/k/get", json!({}));
    assert_eq!(socket.receive(), json!({"id": 10, "op": "value", "value": 5}));
    socket.request("subscribe", 11, "courier/a/news", json!({}));
    assert_eq!(socket.receive(), json!({"id": 11, "op": "ready", "cursor": "start"}));
    // Long enough to be fragmented within a character.
    let long = "€".repeat(20_000);
    socket.request("call", 12, "courier/a/publish", json!({"args": [long]}));
    socket.request("call", 13, "counter/k/add", json!({"args": [1]}));
    let by_id = |message: Value| (message["id"].as_u64().unwrap(), message);
    let got: BTreeMap<u64, Value> = (0..4).map(|_| by_id(socket.receive())).collect();
    assert_eq!((&got[&10]["value"], &got[&11]["data"]), (&json!(6), &json!(long)));
    socket.send(&json!({"op": "cancel", "id": 11}));
    socket.expect("ok");
    assert_eq!(host.metric("granary_subscriptions"), Some(0.0));
    host.restart();
    assert_eq!(socket.closed(), ("moved".to_owned(), 1012));
}

#[test]
fn foreign_origins_bad_frames_and_revoked_tokens_are_refused() {
    let tokens = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(tokens.path(), "app 0123456789abcdef call:counter\n").unwrap();
    let host = Host::start_with(&["--token-file", tokens.path().to_str().unwrap()]);
    let url = host.url();
    let bearer = ("authorization", "Bearer 0123456789abcdef");
    let open = |headers: &[_]| Socket::try_open(host.address(), headers);
    assert_eq!(open(&[("origin", "https://elsewhere.example")]).err(), Some(403));
    assert_eq!(open(&[("authorization", "Bearer wrong")]).err(), Some(401));
    for first in [
        json!({"op": "ping", "id": 1}),
        json!({"op": "auth", "id": 1, "token": ""}),
    ] {
        let mut socket = open(&[]).unwrap();
        socket.send(&first);
        assert_eq!(socket.closed(), ("unauthenticated".to_owned(), 1008));
    }
    for (message, code, close_code) in [
        (Message::text("{"), "bad_arguments", 1002),
        (Message::binary(&b"{}"[..]), "bad_arguments", 1002),
        (Message::text(" ".repeat(2 << 20)), "too_large", 1009),
    ] {
        let mut socket = open(&[bearer]).unwrap();
        socket.0.send(message).unwrap();
        assert_eq!(socket.closed(), (code.to_owned(), close_code));
    }
    let mut socket = open(&[bearer]).unwrap();
    socket.0.get_mut().write_all(b"\x81\x02{}").unwrap();
    assert_eq!(
        socket.closed(),
        ("bad_arguments".to_owned(), 1002),
        "the frame has no mask"
    );

    // The token's scopes hold for requests that are sent right behind it.
    let mut socket = open(&[("origin", &url)]).unwrap();
    socket.send(&json!({"op": "auth", "id": 1, "token": "0123456789abcdef"}));
    socket.request("subscribe", 2, "courier/a/news", json!({}));
    socket.expect("ok");
    assert_eq!(socket.expect("error")["error"]["code"], "forbidden");
    std::fs::write(tokens.path(), "app fedcba9876543210 call:counter\n").unwrap();
    host::signal(host.pid(), "HUP");
    assert_eq!(socket.closed(), ("moved".to_owned(), 1012));
    wait::until("the old token is refused", || open(&[bearer]).err());
}
