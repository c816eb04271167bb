//! Every host shows which grain a transaction holds, and by which method.

use granary_tests::cli::granary;
use granary_tests::collector::Collector;
use granary_tests::occupied::occupy;
use granary_tests::{Cluster, Host, Request, wait};
use serde_json::json;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[test]
fn slow_a_hold_shows_in_the_status_the_activity_the_metrics_and_the_trace() {
    let collector = Collector::start();
    let cluster = Cluster::start_with(2, &["--otlp", collector.url(), "--traced-share", "0"]);
    cluster.deploy("teller");
    cluster.deploy("probe");
    // Each run holds `b` while it waits for the probe, until it gives way and runs again.
    let (occupied, mut client) = (occupy(&cluster.hosts[0], "busy"), cluster.hosts[0].client());
    let script =
        json!([[{"call": ["b", [{"add": 1}]]}, {"raw": ["probe", "busy", "add", "[1]"]}, {"try": ["c", ["fail"]]}]]);
    let request = Request::new("POST", "/v1/grains/teller/a/run")
        .header("granary-timeout", "60s")
        .header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01"));
    client.write(&request.body(script.to_string())).unwrap();
    for host in &cluster.hosts {
        let holder = wait::until("the status names the holder", || {
            host.client()
                .fetch("/v1/grains/teller/b")
                .value()
                .get("holder")
                .cloned()
        });
        assert_eq!(holder["root"], json!({ "type": "teller", "key": "a" }));
        assert_eq!(holder["method"], "run");
        let top = granary(host, &["top", "--by", "held"]);
        assert!(top.ok().ends_with("%  teller.run  teller/b"), "{}", top.stdout);
        assert_eq!(top.ok().lines().count(), 2, "{}", top.stdout);
    }
    let is_blocked = |host: &Host| host.counted("granary_transaction_reruns_total", "reason", "blocked") > 0;
    wait::until_equal("a run has given way", true, || cluster.hosts.iter().any(is_blocked));
    occupied.release();
    assert_eq!(client.read().unwrap().value(), json!([-1]));

    let turns = client.fetch("/v1/grains/teller/a?turns=true").value()["turns"].take();
    assert_eq!(turns.as_array().unwrap().len(), 1, "a rerun is no failed turn: {turns}");
    let committed = |host: &Host| host.metric("granary_transactions_committed_total").unwrap();
    assert_eq!(cluster.hosts.iter().map(committed).sum::<f64>(), 1.0);
    wait::until_equal("the grain is free", None, || {
        client.fetch("/v1/grains/teller/b").value().get("holder").cloned()
    });
    for span in ["held by teller.run", "probe.add blocked", "teller.run guest_error"] {
        wait::until_equal(span, true, || {
            collector.tree(TRACE).lines().any(|line| line.trim() == span)
        });
    }
}
