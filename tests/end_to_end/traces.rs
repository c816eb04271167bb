//! Trace export follows OpenTelemetry's variables and conventions, as seen by a collector.

use granary_tests::collector::Collector;
use granary_tests::mounts::{APP, mount};
use granary_tests::portal::app;
use granary_tests::streams::Socket;
use granary_tests::{Host, Reply, Request, wait};
use serde_json::json;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn exporting(url: &str, variables: &[(&'static str, &'static str)]) -> Host {
    let mut host = Host::prepared(&["--otlp", url]);
    for (name, value) in variables {
        host.set_variable(name, value);
    }
    host.start_again();
    host.deploy("counter");
    host
}

fn call(host: &Host, method: &str, flags: &str) -> Reply {
    let request = Request::new("GET", format!("/v1/grains/counter/a/{method}"))
        .header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-{flags}"))
        .header("tracestate", "rojo=00f067aa0ba902b7, congo=t61rcWkgMzE");
    host.client().send(&request)
}

#[test]
fn spans_keep_the_service_name_and_the_trace_state() {
    let collector = Collector::start();
    let url = format!("{}/v1/traces", collector.url());
    let host = exporting(&url, &[("OTEL_RESOURCE_ATTRIBUTES", "team=a,service.name=shop")]);
    call(&host, "get", "01").expect(200);
    wait::until_equal("the request, the call and the turn arrive", 3, || {
        collector.spans().len()
    });
    assert_eq!(collector.service_name().as_deref(), Some("shop"));
    for span in collector.spans() {
        assert_eq!(
            span.trace_state, "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE",
            "{}",
            span.name
        );
    }
}

#[test]
fn slow_only_a_server_error_fails_the_server_span() {
    let collector = Collector::start();
    let variables = [
        ("OTEL_SERVICE_NAME", "first"),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.name=second"),
    ];
    let host = exporting(collector.url(), &variables);
    call(&host, "absent", "01").expect(404);
    host.client().call("counter/a/mirror", r#"["a"]"#).expect(508);
    wait::until_equal(
        "the first server span is unset and the second an error",
        vec![0, 2],
        || {
            let requests = collector
                .spans()
                .into_iter()
                .filter(|span| span.name.contains("/v1/grains/"));
            requests
                .map(|span| span.status.map_or(0, |status| status.code))
                .collect()
        },
    );
    assert_eq!(collector.tree(TRACE), "GET /v1/grains/{type}/{key}/{method} 404\n");
    assert_eq!(collector.service_name().as_deref(), Some("first"));
}

#[test]
fn slow_each_call_on_a_socket_starts_a_trace() {
    let collector = Collector::start();
    let host = exporting(collector.url(), &[]);
    let mut socket = Socket::open(&host);
    for (method, args, start) in [
        ("absent", json!([]), "WebSocket call\n"),
        (
            "mirror",
            json!(["a"]),
            "WebSocket call deadlock\n  counter.mirror deadlock\n    turn",
        ),
    ] {
        socket.request("call", 1, &format!("counter/a/{method}"), json!({ "args": args }));
        let error = socket.expect("error");
        let trace = error["error"]["request_id"].as_str().unwrap();
        wait::until_equal("the call's spans arrive", start.to_owned(), || {
            collector.tree(trace).chars().take(start.len()).collect()
        });
    }
}

#[test]
fn slow_spans_that_the_collector_rejects_are_counted() {
    let collector = Collector::rejecting(Some("turn"));
    let host = exporting(collector.url(), &[]);
    call(&host, "get", "01").expect(200);
    host.has_logged("no turn spans");
    assert_eq!(host.metric("granary_spans_dropped_total"), Some(1.0));
}

#[test]
fn a_request_for_a_handler_has_a_server_span() {
    let collector = Collector::start();
    let host = Host::start_with(&[&APP[..], &["--otlp", collector.url()]].concat());
    host.deploy("portal");
    mount(&host, &["/anybody/{key} portal/{key} anybody"]);
    let send = |verb, path| {
        let request = Request::new(verb, path).header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01"));
        app(&host).send(&request)
    };
    send("POST", "/v1/resume/secret");
    send("PUT", "/anybody/a").expect(200);
    wait::until_equal(
        "the spans arrive",
        ["PUT /anybody/{key}", "portal.anybody", "turn"]
            .map(String::from)
            .to_vec(),
        || {
            let mut names = Vec::from_iter(collector.spans().into_iter().map(|span| span.name));
            names.sort();
            names
        },
    );
}
