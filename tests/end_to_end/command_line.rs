//! The main job by the command line: output and exit codes.

use granary_tests::cli::{granary, run};
use granary_tests::{Host, built};
use serde_json::Value;

fn module(name: &str) -> String {
    built::module(name).to_str().unwrap().to_owned()
}

#[test]
fn smoke_deploy_call_list_inspect_remove() {
    let host = Host::start();
    let deployed = granary(&host, &["deploy", &module("counter")]);
    assert!(deployed.ok().contains("counter"), "{}", deployed.stdout);
    assert_eq!(granary(&host, &["call", "counter/alice", "add", "n=5"]).ok(), "5");
    assert_eq!(
        granary(&host, &["call", "counter/alice", "add", r#"{"n": 37}"#]).ok(),
        "42"
    );
    assert_eq!(granary(&host, &["call", "counter/bob", "add", "[1]"]).ok(), "1");
    assert_eq!(granary(&host, &["call", "counter/alice", "get"]).ok(), "42");
    assert!(granary(&host, &["ls"]).ok().contains("counter"));
    let keys = granary(&host, &["ls", "counter"]);
    assert_eq!(keys.ok().lines().collect::<Vec<_>>(), ["alice", "bob"]);
    assert_eq!(granary(&host, &["ls", "counter", "--prefix", "b"]).ok(), "bob");
    assert_eq!(granary(&host, &["ls", "counter", "--where", "get>40"]).ok(), "alice");
    assert_eq!(
        granary(&host, &["query", "counter", "get", "--reduce", "sum"]).ok(),
        "43"
    );
    assert_eq!(
        granary(&host, &["query", "counter", "get", "--reduce", "top(1)"]).ok(),
        "alice\t42"
    );
    granary(&host, &["query", "counter", "add", "n=1"]).expect(1);
    granary(&host, &["ls", "counter", "--where", "get"]).expect(2);
    let status: Value = serde_json::from_str(granary(&host, &["inspect", "counter/alice", "--json"]).ok()).unwrap();
    assert_eq!(status["seq"], 2, "{status}");
    assert_eq!(
        granary(&host, &["inspect", "counter/alice", "--state"]).ok(),
        r#"{"value":42}"#
    );
    let top = granary(&host, &["top", "counter", "--by", "turns", "-n", "1"]);
    assert!(top.ok().ends_with("counter/alice"), "{}", top.stdout);
    granary(&host, &["rm", "counter/alice"]).expect(0);
    assert_eq!(granary(&host, &["ls", "counter"]).ok(), "bob");
    assert!(
        granary(&host, &["status"]).ok().contains(&host.address().to_string())
            || !granary(&host, &["status"]).ok().is_empty()
    );
}

#[test]
fn a_panic_is_told_with_its_message_and_its_place() {
    let host = Host::start();
    host.deploy("probe");
    let trapped = granary(&host, &["call", "probe/a", "panic", "message=the shelf broke"]);
    trapped.expect(1);
    let said = &trapped.stderr;
    assert!(
        said.contains("probe/src/lib.rs:") && said.contains(": the shelf broke"),
        "{said}"
    );
    assert!(
        said.contains(", in <probe::Probe as ") && !said.contains("_ZN") && !said.contains("core::"),
        "{said}"
    );
    let inspected = granary(&host, &["inspect", "probe/a"]);
    let kept = inspected.ok();
    assert!(kept.contains(": the shelf broke, in <probe::Probe as "), "{kept}");
}

#[test]
fn exit_codes_say_who_refused() {
    let host = Host::start();
    granary(&host, &["deploy", &module("bank")]).expect(0);
    let refused = granary(&host, &["call", "bank/alice", "withdraw", "amount=1"]);
    refused.expect(1);
    assert!(refused.stderr.contains("InsufficientFunds"), "{}", refused.stderr);
    let refused = granary(&host, &["call", "bank/alice", "withdraw", "amount=1", "--json"]);
    let problem: Value = serde_json::from_str(&refused.expect(1).stdout).unwrap();
    assert_eq!(problem["code"], "guest_error", "{problem}");
    granary(&host, &["call", "bank/alice", "nothing"]).expect(1);
    granary(&host, &["call", "bank/alice"]).expect(2);
    granary(&host, &["frobnicate"]).expect(2);
    let nobody = "http://127.0.0.1:1";
    run(std::process::Command::new(built::granary()).args(["call", "bank/alice", "balance", "--host", nobody]))
        .expect(3);
}
