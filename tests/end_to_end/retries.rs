//! An operator's commands for failed and paused deliveries. The rules of retries are in `scenarios/retries.rs`.

use granary_tests::cli::granary;
use granary_tests::courier::{effects, until_drained};
use granary_tests::payer::{journal, post, set_mode, until_dead, until_journal};
use granary_tests::{Host, Request, wait};
use serde_json::json;

fn start() -> Host {
    let host = Host::start();
    host.deploy("payer");
    host
}

fn a_misspelt_method_does_not_look_like_success(host: &Host) {
    for command in [
        &["dead-letters", "payer"][..],
        &["dead-letters", "retry", "payer", "--all"],
        &["dead-letters", "drop", "payer/order", "--all"],
    ] {
        let misspelt = granary(host, &[command, &["--method", "pya"]].concat());
        assert!(
            misspelt.expect(1).stderr.contains("matches --method pya"),
            "{misspelt:?}"
        );
    }
    let dropped = granary(host, &["deliveries", "drop", "payer/order", "--method", "pya"]);
    assert!(dropped.expect(0).stderr.contains("matches --method pya"), "{dropped:?}");
    let unmatched = granary(host, &["dead-letters", "drop", "payer", "--all", "--method", "pay"]);
    assert_eq!(unmatched.ok(), "dropped 0 dead letters");
}

#[test]
fn slow_dead_letters_and_pauses_of_a_deleted_type_can_be_removed() {
    let host = start();
    set_mode(&host, "bank", "declines");
    for key in ["a", "b"] {
        post(&host, &format!("{key}/relay"), json!([]));
        until_dead(&host, key);
    }
    granary(&host, &["deliveries", "pause", "payer/c"]).ok();
    granary(&host, &["rm", "--type", "payer", "--yes"]).ok();
    assert!(granary(&host, &["dead-letters", "payer"]).ok().contains("payer/b"));
    let retried = granary(&host, &["dead-letters", "retry", "payer", "--all"]);
    assert!(retried.expect(1).stderr.contains("unknown_type"), "{retried:?}");
    for target in ["payer/a", "payer"] {
        let dropped = granary(&host, &["dead-letters", "drop", target, "--all"]);
        assert!(dropped.ok().contains("1 dead letter"), "{dropped:?}");
    }
    assert_eq!(host.client().fetch("/v1/deliveries").value()["dead_letter_grains"], 0);
    let resumed = host
        .client()
        .send(&Request::new("POST", "/v1/deliveries/payer/c/resume"));
    assert_eq!(resumed.value()["was_paused"], true);
    granary(&host, &["dead-letters", "never-deployed"]).expect(1);
}

#[test]
fn slow_dead_letters_are_retried_and_dropped_across_pages_of_grains() {
    let host = start();
    for key in 0..130 {
        post(&host, &format!("{key}/tick_too_fast"), json!([]));
        post(&host, &format!("{key}/charge"), json!([0]));
    }
    let until_count = |count| {
        wait::until_equal("they have failed", Some(count), || {
            host.metric("granary_dead_letters_total")
        })
    };
    until_count(260.0);
    assert!(granary(&host, &["status"]).ok().contains("100 grains or more"));
    let run = |args: &[&str]| granary(&host, &[&["dead-letters"], args].concat());
    run(&["drop", "payer", "--all", "--code", "bad_argument"]).expect(1);
    let dropped = run(&["drop", "payer", "--all", "--code", "bad_arguments"]);
    assert_eq!(dropped.ok(), "dropped 130 dead letters");
    assert_eq!(run(&["--method", "charge"]).ok(), "");
    assert_eq!(run(&["retry", "payer", "--all"]).ok(), "retrying 130 dead letters");
    until_count(390.0);
}

#[test]
fn a_loop_of_messages_can_be_paused_and_ended() {
    let mut host = start();
    a_misspelt_method_does_not_look_like_success(&host);
    let deliveries = |host: &Host, verb| granary(host, &["deliveries", verb, "payer/p"]).ok().to_owned();
    post(&host, "p/spin", json!([]));
    assert_eq!(deliveries(&host, "pause"), "paused");
    let is_in_status = |host: &Host| granary(host, &["status"]).ok().contains("payer/p have been paused");
    assert!(is_in_status(&host));
    host.kill();
    host.start_again();
    post(&host, "p/charge", json!(["kept"]));
    assert!(
        granary(&host, &["inspect", "payer/p", "--effects"])
            .ok()
            .contains("paused for")
    );
    assert_eq!(journal(&host, "p"), json!([]));
    assert!(is_in_status(&host));
    assert_eq!(deliveries(&host, "resume"), "resumed");
    assert!(!is_in_status(&host));
    let mistyped = granary(&host, &["deliveries", "pause", "payer/q"]);
    assert!(mistyped.expect(0).stderr.contains("has no state"), "{mistyped:?}");
    until_journal(&host, "p", json!(["kept"]));

    assert!(deliveries(&host, "drop").starts_with("dropped"));
    assert_eq!(effects(&host, "payer/p")["message_count"], 0);
    // This runs after whatever was on its way.
    post(&host, "p/charge", json!(["later"]));
    until_journal(&host, "p", json!(["kept", "later"]));
    until_drained(&host, "payer/p");
}
