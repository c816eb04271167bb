//! Failures that take a real guest or disk: their status, their code, whether they committed anything, and that the next call works.

use granary_tests::{Client, Host, Request, built};
use serde_json::json;

fn probe_with(flags: &[&str]) -> (Host, Client) {
    let host = Host::start_with(flags);
    host.deploy("probe");
    let mut client = host.client();
    assert_eq!(client.call("probe/a/add", "[1]").integer(), 1);
    (host, client)
}

#[track_caller]
fn unharmed(client: &mut Client) {
    assert_eq!(client.fetch("/v1/grains/probe/a/get").integer(), 1);
}

#[test]
fn smoke_a_trap_leaves_no_trace_and_a_panic_is_reported() {
    let (_host, mut client) = probe_with(&[]);
    for call in ["trap_now", "trap_after_write", "exit", "poke"] {
        let body = match call {
            "trap_after_write" => "[5]",
            "exit" => "[0]",
            "poke" => "[5, 1]",
            _ => "",
        };
        let problem = client.call(&format!("probe/a/{call}"), body).problem(500, "trap");
        assert_eq!(problem["committed"], "no", "{call}");
        unharmed(&mut client);
    }

    let problem = client.call("probe/a/panic", r#"["no shelf"]"#).problem(500, "trap");
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.starts_with("the guest trapped: panicked at "), "{detail}");
    assert!(detail.contains(": no shelf, in <probe::Probe as "), "{detail}");
    let status = client.fetch("/v1/grains/probe/a").value();
    let kept = status["last_error"].as_str().unwrap();
    assert!(kept.contains(": no shelf, in <probe::Probe as "), "{kept}");
    assert_eq!(problem["committed"], "no");
    unharmed(&mut client);
}

#[test]
fn a_turn_that_never_ends_is_ended() {
    let (_host, mut client) = probe_with(&["--turn-limit", "200ms"]);
    let problem = client
        .call("probe/a/spin_after_write", "[5]")
        .problem(500, "turn_timeout");
    assert_eq!(problem["committed"], "no");
    unharmed(&mut client);
}

#[test]
fn a_turn_that_sleeps_ends_with_its_deadline() {
    let (_host, mut client) = probe_with(&[]);
    let slow = Request::new("POST", "/v1/grains/probe/b/sleep_ms")
        .header("granary-timeout", "100ms")
        .body("[9000]");
    client.send(&slow).problem(504, "deadline");
    assert_eq!(client.call("probe/b/add", "[1]").integer(), 1, "the grain is free");
}

#[test]
fn below_the_disks_reserve_reads_go_on_and_writes_are_refused() {
    let mut host = Host::start();
    host.deploy("probe");
    host.stop();
    let mut host = host.sabotaged(Some("disk-full"));
    host.start_again();
    let mut client = host.client();
    let module = built::module_bytes("counter");
    client.deploy("counter", &module).problem(507, "disk_reserve");
    let problem = client.call("probe/a/add", "[1]").problem(507, "disk_reserve");
    assert_eq!(
        (&problem["committed"], &problem["retryable"]),
        (&json!("no"), &json!(true))
    );
    assert_eq!(client.fetch("/v1/grains/probe/a/get").integer(), 0);
}
