//! Traces: what a request has led to on all hosts, for a collector.
//!
//! **Not here:** the spans of a transaction (`holds.rs`).

use granary_tests::collector::Collector;
use granary_tests::{Cluster, Request, wait};
use serde_json::json;

use crate::circles::Places;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[test]
fn slow_a_request_is_followed_through_grains_and_hosts() {
    let collector = Collector::start();
    // Requests are traced when their callers say so, and no others.
    let cluster = Cluster::start_with(3, &["--otlp", collector.url(), "--traced-share", "0"]);
    cluster.deploy("probe");
    let mut places = Places::new(&cluster);
    let [near, far] = [1, 2].map(|host| places.take(host));
    let call = |trace: &str, flags: &str, key: &str, callee: serde_json::Value| {
        let request = Request::new("POST", format!("/v1/grains/probe/{key}/call_separately"))
            .header("traceparent", &format!("00-{trace}-00f067aa0ba902b7-{flags}"))
            .body(callee.to_string());
        cluster.hosts[0].client().send(&request).expect(200);
    };
    let untraced = "a".repeat(32);
    call(&untraced, "00", &near, json!(["probe", far, "add", [1]]));
    call(TRACE, "01", &near, json!(["probe", far, "fail", ["no"]]));
    call(TRACE, "01", &near, json!(["probe", far, "add", [1]]));

    let [near_host, far_host] = [1, 2].map(|at| cluster.id(at)[..8].to_owned());
    let to_far = |method: &str| {
        format!(
            "\
POST /v1/grains/{{type}}/{{key}}/{{method}} 200
  to {near_host}
    probe.call_separately
      turn
        to {far_host}
          probe.{method}
            turn
"
        )
    };
    let expected = to_far("fail guest_error") + &to_far("add");
    wait::until_equal("all spans have arrived", expected, || collector.tree(TRACE));
    assert_eq!(collector.tree(&untraced), "");
}
