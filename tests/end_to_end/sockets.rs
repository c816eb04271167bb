//! The WebSocket protocol on one host.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use granary_tests::keys::{Keys, user_flags};
use granary_tests::streams::Socket;
use granary_tests::{Host, Request, host, wait};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

#[test]
fn slow_a_busy_grain_does_not_silence_a_socket() {
    let host = Host::start();
    host.deploy("probe");
    live_reads_of_a_busy_grain_do_not_hold_up_those_of_others(&host);
    a_socket_that_is_too_busy_to_read_a_ping_sends_heartbeats(&host);
}

fn a_socket_that_is_too_busy_to_read_a_ping_sends_heartbeats(host: &Host) {
    let mut socket = Socket::open(host);
    socket.request("call", 0, "probe/other/sleep_ms", json!({"args": [3000]}));
    (1..1024).for_each(|id| socket.request("call", id, "probe/other/add", json!({"args": [1]})));
    socket.send(&json!({"op": "ping", "id": 1024}));
    let mut texts = std::iter::repeat_with(|| socket.0.read().unwrap()).filter(Message::is_text);
    assert_eq!(texts.next(), Some(Message::text(r#"{"op":"heartbeat"}"#)));
}

#[test]
fn smoke_one_socket_carries_ordered_calls_watches_and_subscriptions() {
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

#[test]
fn slow_handshakes_and_text_are_checked_as_rfc_6455_requires() {
    let host = Host::start();
    let response_head = |version: &str, keys: &[&str]| {
        let mut stream = TcpStream::connect(host.address()).unwrap();
        let keys: String = keys
            .iter()
            .flat_map(|key| ["sec-websocket-key: ", key, "\r\n"])
            .collect();
        let upgrade = format!("connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: {version}");
        let request = format!("GET /v1/socket HTTP/1.1\r\nhost: localhost\r\n{upgrade}\r\n{keys}\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>()
    };
    // Both are examples of the RFC.
    let (key, with_spare_bits) = ("dGhlIHNhbXBsZSBub25jZQ==", "AQIDBAUGBwgJCgsMDQ4PEC==");
    assert!(response_head("13", &[key]).contains(&"sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=".to_owned()));
    assert!(response_head("13", &[with_spare_bits])[0].contains(" 101 "));
    let head = response_head("8", &[key]);
    assert!(
        head[0].contains(" 400 ") && head.contains(&"sec-websocket-version: 13".to_owned()),
        "{head:?}"
    );
    for keys in [
        &[][..],
        &[""],
        &["c2hvcnQ="],
        &["!!!!!!!!!!!!!!!!!!!!!!=="],
        &[key, key],
    ] {
        assert!(response_head("13", keys)[0].contains(" 400 "), "{keys:?}");
    }
    // In a text frame, across two fragments, and in the reason of a close frame. The masks are zero.
    for frames in [
        &b"\x81\x81\0\0\0\0\xff"[..],
        b"\x01\x81\0\0\0\0\xe2\x80\x81\0\0\0\0a",
        b"\x88\x83\0\0\0\0\x03\xe8\xff",
    ] {
        let mut socket = Socket::open(&host);
        socket.0.get_mut().write_all(frames).unwrap();
        assert_eq!(socket.closed(), ("bad_arguments".to_owned(), 1007), "{frames:?}");
    }
}

#[test]
fn slow_a_token_that_does_not_arrive_in_time_is_a_retryable_error() {
    let tokens = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(tokens.path(), "app 0123456789abcdef call:counter\n").unwrap();
    let host = Host::start_with(&[
        "--token-file",
        tokens.path().to_str().unwrap(),
        "--http-header-timeout",
        "2s",
    ]);
    assert_eq!(Socket::open(&host).closed(), ("slow_client".to_owned(), 1013));
}

#[test]
fn slow_a_call_does_not_overtake_the_refused_one_that_it_names() {
    let keys = Keys::generate();
    let public_key = keys.path("public.pem");
    let host = Host::start_with(
        &[
            &user_flags("--users-public-key", &public_key)[..],
            &["--users-rate", "10"],
        ]
        .concat(),
    );
    host.deploy("courier");
    let mut socket = Socket::open(&host);
    socket.send(&json!({"op": "auth", "id": 0, "token": keys.token(json!({"sub": "ann"}))}));
    assert_eq!(
        socket.expect("ok")["features"],
        json!(["after", "async", "find", "count", "connect"])
    );
    // Bursts until the rate limit refuses a call. From then on all are refused, although the limit recovers.
    let mut outcomes = BTreeMap::<u64, Value>::new();
    while !outcomes.values().any(|code| code == "quota") {
        for id in (outcomes.len() as u64 + 1..).take(50) {
            socket.request("call", id, "courier/ann/own", json!({"after": id - 1}));
        }
        let replies = (0..50).map(|_| socket.receive());
        outcomes.extend(replies.map(|reply| (reply["id"].as_u64().unwrap(), reply["error"]["code"].clone())));
    }
    assert!(
        outcomes
            .values()
            .skip_while(|code| code.is_null())
            .all(|code| code == "quota")
    );
    let (last, next) = (outcomes.len() as u64, outcomes.len() as u64 + 1);
    let mut call = |id, fields| {
        socket.request("call", id, "courier/ann/own", fields);
        socket.receive()
    };
    wait::until("the rate limit has recovered", || {
        (call(next, json!({}))["op"] == "result").then_some(())
    });
    let error = &call(next, json!({"after": last}))["error"];
    assert!(
        error["retryable"] == true && error["detail"].as_str().unwrap().starts_with("not run"),
        "{error}"
    );
    // A new call under the same id starts afresh.
    wait::until("the retry runs", || {
        (call(last, json!({}))["op"] == "result").then_some(())
    });
    wait::until("the next call runs", || {
        (call(next, json!({"after": last}))["op"] == "result").then_some(())
    });
}

fn live_reads_of_a_busy_grain_do_not_hold_up_those_of_others(host: &Host) {
    let backlog = || host.metric("granary_backlog_requests").unwrap();
    let mut socket = Socket::open(host);
    let sleep = json!({"args": [50_000], "timeout": "60s"});
    socket.request("call", 1000, "probe/busy/sleep_ms", sleep);
    wait::until("the long turn is queued", || (backlog() >= 1.0).then_some(()));
    for id in 0..300 {
        socket.request("watch", id, "probe/busy/option", json!({"args": {"a": id}}));
    }
    wait::until_equal("all are open", Some(300.0), || host.metric("granary_watches"));
    socket.request("watch", 300, "probe/idle/get", json!({}));
    assert_eq!(socket.expect("value")["id"], 300);
    assert!(backlog() < 128.0, "{}", backlog());
}
