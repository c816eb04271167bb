//! `granary bench`: what it counts has taken place.

use std::process::{Command, Stdio};

use granary_tests::cli::granary;
use granary_tests::host::signal;
use granary_tests::{Host, built, wait};
use serde_json::{Value, json};

#[test]
fn calls_go_to_all_keys_until_ctrl_c_and_are_counted() {
    let host = Host::start();
    host.deploy("counter");
    let mut command = Command::new(built::granary());
    let words = "bench counter/a add n=1 --seconds 600 --connections 2 --keys 3 --json";
    command.args(words.split(' '));
    command.env("GRANARY_HOST", host.url()).stdin(Stdio::null());
    let bench = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait::until_equal("all keys are called", "a-1\na-2\na-3".to_owned(), || {
        granary(&host, &["ls", "counter"]).ok().to_owned()
    });
    signal(bench.id(), "INT");
    let ended = bench.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(
        ended.status.success() && said.contains("`add` is a write method"),
        "{said}"
    );
    let figures: Value = serde_json::from_slice(&ended.stdout).unwrap();
    let sum = granary(&host, &["query", "counter", "get", "--reduce", "sum"]);
    let (calls, sum) = (figures["calls"].as_i64().unwrap(), sum.ok().parse::<i64>().unwrap());
    assert!(calls > 0 && (calls..=calls + 2).contains(&sum), "{sum}: {figures}");
    assert_eq!(figures["failures"], json!({}));
    assert!(
        figures["latency_us"]["p50"].as_u64() <= figures["latency_us"]["most"].as_u64(),
        "{figures}"
    );
}

#[test]
fn slow_a_call_that_can_t_succeed_ends_it_and_one_that_fails_is_counted() {
    let host = Host::start();
    host.deploy("bank");
    let unknown = granary(&host, &["bench", "bank/a", "nothing"]);
    assert!(unknown.expect(1).stderr.contains("has no method"), "{}", unknown.stderr);
    let refused = granary(&host, &["bench", "bank/a", "withdraw", "amount=1", "--seconds", "1"]);
    refused.expect(1);
    assert!(refused.stdout.contains(" failed: guest_error"), "{}", refused.stdout);
}
