//! Guests' HTTP requests and configuration on one host, against a server that each test starts.

use granary_tests::cli::granary;
use granary_tests::collector::Collector;
use granary_tests::fetcher::{fetch, results, until_done};
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::web_server::{ENDLESS, Received, WebServer};
use granary_tests::{Host, Request, tasks, wait};
use serde_json::{Value, json};

const BODY_LIMIT: usize = 4 << 20;

fn respond(request: &Received, earlier: usize) -> (u16, Vec<u8>) {
    match request.path.as_str() {
        "/echo" => (200, request.headers["authorization"].clone().into()),
        "/flaky" if earlier < 2 => (503, Vec::new()),
        "/down" => (503, Vec::new()),
        "/endless" => (ENDLESS, b"word ".into()),
        "/large" => (200, vec![b'x'; BODY_LIMIT + 1]),
        "/rotated" if request.headers["authorization"] == SECRET => (503, Vec::new()),
        _ => (201, b"ok".into()),
    }
}

fn start(flags: &[&str]) -> (Host, WebServer) {
    let (host, server) = (Host::start_with(flags), WebServer::start(respond));
    host.deploy("fetcher");
    server.allow(&host, "fetcher");
    (host, server)
}

fn call(host: &Host, path: &str, arguments: Value) -> Value {
    host.client()
        .call(&format!("fetcher/{path}"), &arguments.to_string())
        .value()
}

#[test]
fn turns_and_queries_see_the_current_configuration() {
    let (host, _) = start(&["--idle-timeout", "100ms"]);
    call(&host, "a/set_broken", json!([false]));
    assert_eq!(call(&host, "a/config", json!(["rate"])), Value::Null);
    for value in ["5 €", ""] {
        granary(&host, &["config", "set", "fetcher", "rate", value]).ok();
        assert_eq!(call(&host, "a/config", json!(["rate"])), value);
    }
    granary(&host, &["config", "set", "fetcher", "rate", "seven"]).ok();
    wait::until_equal("the grain is evicted", Some(0.0), || host.metric("granary_activations"));
    assert!(
        granary(&host, &["query", "fetcher", "config", "name=rate"])
            .ok()
            .contains("seven")
    );
}

#[test]
fn a_secret_reaches_its_server_and_nothing_else() {
    let (key, collector) = (Key::of("a"), Collector::start());
    let (mut host, server) = start(&[&key.flags()[..], &["--otlp", collector.url()]].concat());
    secrets::set(&host, "fetcher", "token", server.origin()).ok();
    assert_eq!(call(&host, "a/config", json!(["token"])), Value::Null);
    let secret = json!([["authorization", "Bearer ", "token"]]);
    let request = json!({"url": server.url("/echo"), "secret_headers": secret, "retry_for_ms": 0});
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let traced = Request::new("POST", "/v1/grains/fetcher/a/fetch")
        .header("traceparent", &format!("00-{trace}-00f067aa0ba902b7-01"))
        .body(json!([request]).to_string());
    assert_eq!(
        host.client().send(&traced).value()["body"],
        format!("Bearer {}", "*".repeat(SECRET.len()))
    );
    let headers = &server.received("/echo")[0].headers;
    assert_eq!(headers["authorization"], format!("Bearer {SECRET}"));
    assert!(headers["traceparent"].starts_with(&format!("00-{trace}-")));
    // The task's later steps follow.
    let spans = "POST /v1/grains/{type}/{key}/{method} 200\n  fetcher.fetch\n    turn\n      GET 200\n";
    wait::until_equal("the request's span has arrived", spans.to_owned(), || {
        collector.tree(trace).chars().take(spans.len()).collect()
    });

    // The request is still pending when the host comes back without its key.
    server.hold(true);
    fetch(&host, "b", request);
    server.keys("/echo", 2);
    host.kill();
    secrets::assert_not_stored(&host);
    host.set_flags(&[]);
    host.start_again();
    let result = &results(&host, "b", 1)[0];
    assert_eq!(result["code"], "unknown_secret");
    assert!(
        result["message"].as_str().unwrap().contains("--secret-key-file"),
        "{result}"
    );
}

#[test]
fn a_request_that_is_refused_never_leaves() {
    let (host, server) = start(&[]);
    let (forbidden, url) = (WebServer::start(respond), server.url("/never"));
    // Without `retry_for_ms`, the first two would wait for an operator.
    for (request, code) in [
        (
            json!({"url": forbidden.url("/never"), "retry_for_ms": 0}),
            "origin_not_allowed",
        ),
        (
            json!({"url": url, "secret_headers": [["a", "", "none"]], "retry_for_ms": 0}),
            "unknown_secret",
        ),
        (json!({"url": url, "headers": [["host", "a"]]}), "bad_request"),
        (
            json!({"url": url, "at_most_once": true, "retry_for_ms": 1000}),
            "bad_request",
        ),
        (
            json!({"url": url, "body": "x", "repeat_body": BODY_LIMIT + 1}),
            "too_large",
        ),
    ] {
        let outcome = call(&host, "a/fetch", json!([request]));
        assert_eq!(outcome["code"], code, "{outcome}");
    }

    assert_eq!(
        call(&host, "a/fetch", json!([{"url": server.url("/last")}]))["status"],
        201
    );
    until_done([&host]);
    assert_eq!(server.received("/never").len() + forbidden.received("/never").len(), 0);
}

#[test]
fn slow_a_slow_request_blocks_nothing_and_lets_its_grain_leave_memory() {
    let (host, server) = start(&["--idle-timeout", "100ms"]);
    server.hold(true);
    fetch(
        &host,
        "a",
        json!({"url": server.url("/slow"), "timeout_ms": 300_000, "at_most_once": true}),
    );
    server.keys("/slow", 1);
    fetch(&host, "a", json!({"url": server.url("/impatient"), "timeout_ms": 50}));
    assert_eq!(results(&host, "a", 1)[0]["code"], "timeout");
    wait::until_equal("the grain is evicted", Some(0.0), || host.metric("granary_activations"));
    server.hold(false);
    assert_eq!(results(&host, "a", 2)[1]["body"], "ok");
    assert_eq!(server.received("/slow").len(), 1);
}

#[test]
fn smoke_retries_keep_their_key_and_each_request_has_its_own() {
    let (host, server) = start(&[]);
    fetch(&host, "a", json!({"url": server.url("/flaky"), "method": "POST"}));
    assert_eq!(results(&host, "a", 1)[0]["status"], 201);
    let mut keys = server.keys("/flaky", 3);
    assert_eq!(keys, [keys[0].as_str(); 3]);
    // A grain that is created again counts its tasks and waits from the start.
    host.client()
        .send(&Request::new("DELETE", "/v1/grains/fetcher/a"))
        .expect(204);
    for key in ["a", "b"] {
        call(
            &host,
            &format!("{key}/fetch_many"),
            json!([{"url": server.url("/many")}, 50]),
        );
        results(&host, key, 50);
    }
    keys.extend(server.keys("/many", 100));
    assert_eq!(
        (keys.len(), std::collections::BTreeSet::from_iter(&keys).len()),
        (103, 101)
    );
    assert_eq!(
        host.counted("granary_outgoing_requests_total", "outcome", "success"),
        101
    );
    assert_eq!(host.metric("granary_outgoing_failures_total"), Some(0.0));
}

#[test]
fn cancellation_and_deletion_close_the_connection_of_a_response_in_progress() {
    let (host, server) = start(&[]);
    for (round, stream) in [false, true].into_iter().enumerate() {
        let request = json!({"url": server.url("/endless"), "timeout_ms": 300_000, "stream": stream});
        let [task, _] = ["cancelled", "deleted"].map(|key| fetch(&host, key, request.clone()));
        server.keys("/endless", 2 * round + 2);
        tasks::control(&host, &task, "cancel").expect(200);
        server.until_closed(2 * round + 1);
        assert_eq!(results(&host, "cancelled", round + 1)[round]["code"], "cancelled");
        host.client()
            .send(&Request::new("DELETE", "/v1/grains/fetcher/deleted"))
            .expect(204);
        server.until_closed(2 * round + 2);
    }
    until_done([&host]);
    assert_eq!(host.metric("granary_outgoing_active"), Some(0.0));
    only_a_stream_may_exceed_the_limit_of_a_body(&host, &server);
}

fn only_a_stream_may_exceed_the_limit_of_a_body(host: &Host, server: &WebServer) {
    let large = |stream| {
        call(
            host,
            "a/fetch",
            json!([{"url": server.url("/large"), "stream": stream}]),
        )
    };
    assert_eq!(large(false)["code"], "response_too_large");
    assert_eq!(large(true)["body_bytes"], BODY_LIMIT + 1);
}

#[test]
fn a_retry_carries_the_current_secret_and_needs_the_origin_still_allowed() {
    let key = Key::of("a");
    let (host, server) = start(&key.flags());
    secrets::set(&host, "fetcher", "token", server.origin()).ok();
    let secret = json!([["authorization", "", "token"]]);
    let request =
        |path| json!({"url": server.url(path), "timeout_ms": 300_000, "secret_headers": secret, "retry_for_ms": 0});
    fetch(&host, "a", request("/rotated"));
    server.keys("/rotated", 1);
    secrets::set_to(&host, "fetcher", "token", server.origin(), "its successor").ok();
    assert_eq!(results(&host, "a", 1)[0]["status"], 201);
    fetch(&host, "a", request("/down"));
    server.keys("/down", 1);
    granary(&host, &["origin", "rm", "fetcher", server.origin()]).ok();
    assert_eq!(results(&host, "a", 2)[1]["code"], "origin_not_allowed");

    // Without `retry_for_ms`, a request waits for its origin.
    fetch(&host, "a", json!({"url": server.url("/later")}));
    assert_eq!(server.received("/later").len(), 0);
    server.allow(&host, "fetcher");
    assert_eq!(results(&host, "a", 3)[2]["status"], 201);
}

#[test]
fn after_a_crash_or_restart_a_request_is_repeated_unless_it_is_at_most_once() {
    let (mut host, server) = start(&[]);
    for round in ["crash", "restart"] {
        let [again, once] = ["again", "once"].map(|name| format!("{round}-{name}"));
        server.hold(true);
        for (key, at_most_once) in [(&again, false), (&once, true)] {
            fetch(
                &host,
                key,
                json!({"url": server.url(&format!("/{key}")), "at_most_once": at_most_once}),
            );
            server.keys(&format!("/{key}"), 1);
        }
        if round == "crash" {
            host.kill();
            host.start_again();
        } else {
            host.restart();
        }
        let keys = server.keys(&format!("/{again}"), 2);
        server.hold(false);
        assert_eq!(keys, [keys[0].as_str(); 2]);
        assert_eq!(results(&host, &again, 1)[0]["status"], 201);
        assert_eq!(results(&host, &once, 1)[0]["code"], "unknown");
        assert_eq!(server.received(&format!("/{once}")).len(), 1);
    }
}

#[test]
fn slow_a_request_gets_a_new_key_after_the_data_has_gone_back_in_time() {
    let (mut host, server) = start(&[]);
    let pay = |host: &Host, count| {
        fetch(host, "a", json!({"url": server.url("/pay")}));
        results(host, "a", count);
    };
    pay(&host, 1);
    host.stop();
    let (data, earlier) = (host.data(), host.scratch().join("earlier"));
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([&data, &earlier])
        .status();
    assert!(copied.unwrap().success());
    host.start_again();
    pay(&host, 2);
    host.stop();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(earlier, data).unwrap();
    host.start_again();
    pay(&host, 2);
    assert_eq!(std::collections::BTreeSet::from_iter(server.keys("/pay", 3)).len(), 3);
}
