//! Durable messages on one host: clients' routes, load, restarts and evictions. The rules are in `scenarios/messages.rs`.

use granary_tests::cli::granary;
use granary_tests::collector::Collector;
use granary_tests::courier::{self, call, check_numbered, read, send, until_drained, until_received};
use granary_tests::{Request, soak, wait};
use serde_json::json;

#[test]
fn internal_methods_are_for_grains_only() {
    let host = courier::start(&[]);
    let mut client = host.client();
    call(&host, "b", "record_internal", json!([1])).problem(403, "internal_method");
    client
        .fetch("/v1/grains/courier/b/count_internal")
        .problem(403, "internal_method");
    client
        .send(&send("courier/b/record_internal", json!([1])))
        .problem(403, "internal_method");
    client
        .send(&Request::new("POST", "/v1/query/courier/count_internal"))
        .problem(403, "internal_method");
    let document = client.fetch("/v1/openapi.json").text();
    assert!(document.contains("/v1/send/courier/{key}/record") && !document.contains("_internal\""));
    call(&host, "a", "call_then_record", json!(["b", 2])).expect(200);
    assert_eq!(read(&host, "b", "received"), json!([2]));
}

#[test]
fn slow_one_turn_reaches_many_recipients() {
    let host = courier::start(&[]);
    let count = soak::or(300, 10_000);
    call(&host, "a", "fan_out", json!(["r", count, "news"])).expect(200);
    until_drained(&host, "courier/a");
    for index in 0..count {
        assert_eq!(read(&host, &format!("r{index}"), "received"), json!(["news"]));
    }
}

#[test]
fn messages_arrive_once_and_in_order_through_kills_stops_restarts_evictions_and_an_upgrade() {
    let mut host = courier::start(&["--idle-timeout", "50ms"]);
    for round in 0..6 {
        let before = read(&host, "r", "count");
        for sender in ["a", "b"] {
            call(&host, sender, "send_numbered", json!(["r", 300])).expect(200);
        }
        wait::until("a batch is under way", || {
            (read(&host, "r", "count") != before).then_some(())
        });
        match round {
            0 => drop(host.restart()),
            1 => courier::deploy_variant(&mut host.client()),
            2 => assert!(host.stop().success()),
            _ => host.kill(),
        }
        if !host.is_running() {
            host.start_again();
        }
    }
    // No request touches the senders, so only the due index can have woken them.
    wait::until_equal("all have arrived", json!(3600), || read(&host, "r", "count"));
    check_numbered(&host, &["a", "b"], "r");
}

#[test]
fn a_client_sends_with_a_delay_and_an_idempotency_key() {
    let mut host = courier::start(&[]);
    let keyed = |path: &str, value: u64| send(path, json!({ "value": value })).header("idempotency-key", "k");
    for _ in 0..2 {
        host.client()
            .send(&keyed("courier/a/record?delay=200ms", 1))
            .expect(202);
        host.kill();
        host.start_again();
    }
    until_received(&host, "a", json!([1]));
    let mut client = host.client();
    client
        .send(&keyed("courier/a/record?delay=200ms", 2))
        .problem(422, "idempotency_mismatch");
    client
        .send(&keyed("courier/a/record", 1))
        .problem(422, "idempotency_mismatch");
    client
        .send(&send("courier/a/record?delay=soon", json!([1])))
        .problem(400, "bad_arguments");
    client
        .send(&send("courier/a/record", json!([1, 2])))
        .problem(400, "bad_arguments");
    client
        .send(&send("courier/a/nothing", json!([])))
        .problem(404, "unknown_method");
    client
        .send(&send("nobody/a/record", json!([])))
        .problem(404, "unknown_type");
    for _ in 0..2 {
        granary(
            &host,
            &["send", "courier/a", "record", "value=3", "--idempotency-key", "cli"],
        )
        .ok();
    }
    until_drained(&host, "courier/a");
    assert_eq!(read(&host, "a", "received"), json!([1, 3]));
    for _ in 0..2 {
        let words = ["call", "courier/c", "record", "value=5", "--idempotency-key", "cli"];
        granary(&host, &words).ok();
    }
    assert_eq!(read(&host, "c", "received"), json!([5]));
    granary(&host, &["send", "courier/a", "record", "value=4", "--delay", "2h"]).ok();
    let shown = granary(&host, &["inspect", "courier/a", "--effects"]);
    assert!(
        shown.ok().contains("pending messages: 1\n  courier/a \"record\" in "),
        "{shown:?}"
    );
}

#[test]
fn a_message_to_a_volatile_or_relaxed_grain_is_durable_once_acknowledged() {
    let mut host = courier::start(&[]);
    let kinds = ["probe-volatile", "probe-relaxed"];
    for kind in kinds {
        host.deploy(kind);
        call(&host, "a", "send", json!([kind, "k", "add", [1]])).expect(200);
        host.client()
            .send(&send(&format!("{kind}/k/add"), json!([10])))
            .expect(202);
        until_drained(&host, &format!("{kind}/k"));
    }
    until_drained(&host, "courier/a");
    host.kill();
    host.start_again();
    for kind in kinds {
        assert_eq!(
            host.client().call(&format!("{kind}/k/add"), "[0]").integer(),
            11,
            "{kind}"
        );
    }
}

#[test]
fn slow_a_trace_follows_a_message() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let collector = Collector::start();
    let host = courier::start(&["--otlp", collector.url(), "--traced-share", "0"]);
    let request = Request::new("POST", "/v1/grains/courier/a/forward")
        .header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01"))
        .body(r#"["b", 1]"#);
    host.client().send(&request).expect(200);
    let expected = "POST /v1/grains/{type}/{key}/{method} 200\n  courier.forward\n    turn\n      courier.record\n";
    wait::until_equal("all spans have arrived", expected.to_owned(), || collector.tree(TRACE));
}
