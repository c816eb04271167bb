//! Deliveries that end with an error under the rules of edition 2, and the controls of a grain's deliveries.

use granary_tests::cli::granary;
use granary_tests::courier::{self, effects, until_drained};
use granary_tests::payer::{self, journal, post, set_mode, until_dead, until_journal};
use granary_tests::web_server::WebServer;
use granary_tests::{Host, Request, built, wait};
use serde_json::json;

fn start() -> Host {
    let host = Host::start();
    host.deploy("payer");
    host
}

#[test]
fn a_retry_after_a_long_outage_and_a_crash_repeats_no_call() {
    let crash = |host: &mut Host| {
        host.kill();
        host.start_again();
    };
    payer::a_payment_survives_a_long_outage(&mut start(), |host| host, crash);
}

#[test]
fn a_retry_takes_the_same_fallback_although_the_first_choice_is_back() {
    let host = start();
    for key in ["bank", "fee"] {
        set_mode(&host, key, "traps");
    }
    post(&host, "order/pay_somehow", json!([]));
    until_dead(&host, "order");
    for key in ["bank", "fee"] {
        set_mode(&host, key, "works");
    }
    granary(&host, &["dead-letters", "retry", "payer", "--all"]).ok();
    until_journal(&host, "fee", json!(["paid"]));
    assert_eq!(
        [journal(&host, "bank"), journal(&host, "card")],
        [json!([]), json!(["paid"])]
    );
}

#[test]
fn a_failing_callback_keeps_its_response_through_a_crash() {
    let (mut host, server) = (start(), WebServer::start(|_, _| (201, Vec::new())));
    server.allow(&host, "payer");
    set_mode(&host, "bank", "traps");
    let url = json!([server.url("/pay")]).to_string();
    host.client().call("payer/order/pay_online", &url).expect(200);
    wait::until("the callback has failed", || {
        let effects = effects(&host, "payer/order");
        (effects["retries"][0].is_object() || effects["dead_letters"][0].is_object()).then_some(())
    });
    host.kill();
    host.start_again();
    until_dead(&host, "order");
    set_mode(&host, "bank", "works");
    granary(&host, &["dead-letters", "retry", "payer", "--all"]).ok();
    until_journal(&host, "bank", json!(["201"]));
    assert_eq!(server.received("/pay").len(), 1);
}

#[test]
fn a_callees_own_error_is_a_dead_letter_at_once_and_is_replayed_unless_it_is_to_be_repeated() {
    let host = start();
    set_mode(&host, "bank", "declines");
    host.client().call("payer/order/pay_later", "[]").expect(200);
    let dead = until_dead(&host, "order");
    assert_eq!(
        (&dead["schedule"], &dead["calls"][2]["outcome"]),
        (&json!("pay"), &json!("failed"))
    );
    assert_eq!(host.metric("granary_deliveries_undone_total"), Some(1.0));
    assert!(
        granary(&host, &["dead-letters"])
            .ok()
            .contains("--repeat-failed: declined")
    );

    set_mode(&host, "bank", "works");
    granary(&host, &["dead-letters", "retry", "payer/order", "--all"]).ok();
    let again = until_dead(&host, "order");
    assert_ne!(again["id"], dead["id"]);
    assert_eq!((&again["schedule"], &again["sender"]), (&json!("pay"), &json!(null)));
    granary(&host, &["dead-letters", "retry", "payer", "--all", "--repeat-failed"]).ok();
    until_journal(&host, "order", json!(["begun", "done"]));
    assert_eq!(
        [journal(&host, "fee"), journal(&host, "bank")],
        [json!(["paid"]), json!(["paid"])]
    );
}

#[test]
fn a_misspelt_method_does_not_look_like_success() {
    let host = start();
    for command in [
        &["dead-letters", "payer"][..],
        &["dead-letters", "retry", "payer", "--all"],
        &["dead-letters", "drop", "payer/order", "--all"],
    ] {
        let misspelt = granary(&host, &[command, &["--method", "pya"]].concat());
        assert!(
            misspelt.expect(1).stderr.contains("matches --method pya"),
            "{misspelt:?}"
        );
    }
    let dropped = granary(&host, &["deliveries", "drop", "payer/order", "--method", "pya"]);
    assert!(dropped.expect(0).stderr.contains("matches --method pya"), "{dropped:?}");
    let unmatched = granary(&host, &["dead-letters", "drop", "payer", "--all", "--method", "pay"]);
    assert_eq!(unmatched.ok(), "dropped 0 dead letters");
}

#[test]
fn a_retry_with_other_arguments_stops_and_needs_force() {
    let host = start();
    set_mode(&host, "bank", "traps");
    post(&host, "order/pay", json!([true]));
    assert_eq!(until_dead(&host, "order")["code"], "partly_applied");
    set_mode(&host, "bank", "works");
    let skipped = granary(&host, &["dead-letters", "retry", "payer", "--all"]);
    assert!(skipped.expect(1).stderr.contains("--force"), "{skipped:?}");
    assert_eq!(journal(&host, "card").as_array().unwrap().len(), 1);
    granary(&host, &["dead-letters", "retry", "payer", "--all", "--force"]).ok();
    until_journal(&host, "order", json!(["begun", "done"]));
    assert_eq!(journal(&host, "fee"), json!(["paid"]));
}

#[test]
fn handled_failures_and_own_errors_commit_and_a_refused_effect_does_not() {
    let host = start();
    set_mode(&host, "bank", "declines");
    post(&host, "a/try_to_pay", json!([]));
    post(&host, "bank/charge", json!(["x"]));
    post(&host, "b/tick_too_fast", json!([]));
    until_journal(&host, "a", json!(["paid: false"]));
    until_drained(&host, "payer/bank");
    assert_eq!(host.metric("granary_delivery_errors_total"), Some(1.0));
    assert!(granary(&host, &["logs", "payer/bank"]).ok().contains("declined"));
    assert!(until_dead(&host, "b")["detail"].as_str().unwrap().contains("interval"));
    assert_eq!(journal(&host, "b"), json!([]));
    assert_eq!(host.metric("granary_dead_letters_total"), Some(1.0));

    // A client receives the error, so its turn commits.
    host.client().call("payer/c/tick_too_fast", "[]").expect(422);
    assert_eq!(journal(&host, "c"), json!(["begun"]));
}

#[test]
fn a_caller_learns_whether_an_error_has_rolled_its_callee_back() {
    let host = start();
    set_mode(&host, "bank", "declines");
    post(&host, "a/watch", json!(["relay"]));
    until_journal(&host, "a", json!(["No: no"]));
    assert_eq!(journal(&host, "relay"), json!([]));

    for callee in [r#"["new"]"#, r#"["relay"]"#] {
        host.client().call("payer/b/watch", callee).expect(200);
    }
    assert_eq!(
        journal(&host, "b"),
        json!(["No: `activate` failed: declined", "Yes: no"])
    );
    assert_eq!(journal(&host, "relay"), json!(["relayed"]));
}

#[test]
fn a_failed_activate_changes_nothing() {
    let host = start();
    set_mode(&host, "bank", "traps");
    let failed = host.client().call("payer/new/charge", r#"["call"]"#);
    assert_eq!(failed.problem(422, "guest_error")["committed"], "no");
    post(&host, "new/charge", json!(["message"]));
    until_dead(&host, "new");
    assert_eq!(host.client().fetch("/v1/grains/payer/new").value()["exists"], false);

    set_mode(&host, "bank", "works");
    granary(&host, &["dead-letters", "retry", "payer/new", "--all"]).ok();
    until_journal(&host, "audit", json!(["activated"]));
    assert_eq!(journal(&host, "new"), json!(["message"]));
}

#[test]
fn a_retry_goes_on_after_another_turn_has_activated_its_grain() {
    let host = start();
    set_mode(&host, "bank", "traps");
    post(&host, "member/pay", json!([false]));
    until_dead(&host, "member");
    assert_eq!(journal(&host, "card"), json!(["paid", "paid"]));
    set_mode(&host, "member", "works");
    set_mode(&host, "bank", "works");
    granary(&host, &["dead-letters", "retry", "payer", "--all"]).ok();
    until_journal(&host, "member", json!(["begun", "done"]));
    // One from each `activate`, and one from `pay`.
    assert_eq!(journal(&host, "card"), json!(["paid", "paid", "paid"]));
}

#[test]
fn a_delivery_that_has_compensated_is_not_continued() {
    let host = start();
    set_mode(&host, "bank", "traps");
    post(&host, "order/pay_or_refund", json!([]));
    let dead = until_dead(&host, "order");
    assert_eq!(dead["code"], "partly_applied");
    let detail = dead["detail"].as_str().unwrap();
    assert!(
        detail.contains("its call of `charge` of `payer/bank` failed"),
        "{detail}"
    );
    set_mode(&host, "bank", "works");
    let retry = ["dead-letters", "retry", "payer", "--all", "--code", "partly_applied"];
    granary(&host, &retry).ok();
    assert_ne!(until_dead(&host, "order")["id"], dead["id"]);
    assert_eq!(
        [journal(&host, "card"), journal(&host, "bank")],
        [json!(["paid", "refunded"]), json!([])]
    );
}

#[test]
fn a_refund_of_a_callees_call_counts_as_compensation() {
    let host = start();
    set_mode(&host, "bank", "traps");
    post(&host, "order/relay_or_refund", json!([]));
    assert_eq!(until_dead(&host, "order")["code"], "partly_applied");
    assert_eq!(journal(&host, "fee"), json!(["paid", "refunded"]));
}

#[test]
fn a_declined_call_is_not_repeated_while_its_refund_stands() {
    let host = start();
    set_mode(&host, "bank", "declines");
    post(&host, "order/pay_or_refund", json!([]));
    assert_eq!(until_dead(&host, "order")["code"], "guest_error");
    let listed = granary(&host, &["dead-letters"]);
    for part in ["pay_or_refund from a client", "--force --repeat-failed: declined"] {
        assert!(listed.ok().contains(part), "{listed:?}");
    }
    set_mode(&host, "bank", "works");
    granary(&host, &["dead-letters", "retry", "payer", "--all", "--repeat-failed"]).ok();
    assert_eq!(until_dead(&host, "order")["code"], "partly_applied");
    assert_eq!(
        [journal(&host, "card"), journal(&host, "bank")],
        [json!(["paid", "refunded"]), json!([])]
    );
}

#[test]
fn a_rollback_to_edition_1_repeats_no_call_of_activate() {
    let host = start();
    set_mode(&host, "bank", "traps");
    post(&host, "member/relay", json!([]));
    until_dead(&host, "member");
    set_mode(&host, "bank", "works");
    let deploy = Request::new("PUT", "/v1/modules/payer?allow_breaking=true");
    host.client()
        .send(&deploy.body(built::module_bytes("payer-1")))
        .expect(201);
    granary(&host, &["dead-letters", "retry", "payer", "--all"]).ok();
    // A read of `member` before the retry would run `activate` itself.
    until_journal(&host, "bank", json!(["paid"]));
    until_journal(&host, "member", json!(["relayed"]));
    assert_eq!(journal(&host, "card"), json!(["paid"]));
}

#[test]
fn dead_letters_and_pauses_of_a_deleted_type_can_be_removed() {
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
fn in_edition_1_a_failed_call_commits_and_leaves_a_record() {
    let host = courier::start(&[]);
    courier::call(&host, "b", "set_broken", json!([true])).expect(200);
    let message = courier::send("courier/a/call_then_record", json!(["b", 1]));
    host.client().send(&message).expect(202);
    until_drained(&host, "courier/a");
    assert_eq!(effects(&host, "courier/a")["dead_letter_count"], 0);
    assert_eq!(host.metric("granary_delivery_errors_total"), Some(1.0));
    assert!(granary(&host, &["logs", "courier/a"]).ok().contains("not retried"));
}

#[test]
fn a_retry_keeps_its_rules_after_a_rollback_to_edition_1() {
    let host = start();
    assert!(granary(&host, &["ls"]).ok().contains("edition 2"));
    set_mode(&host, "bank", "traps");
    post(&host, "order/relay", json!([]));
    until_dead(&host, "order");
    let older = built::module_bytes("payer-1");
    let deploy = Request::new("PUT", "/v1/modules/payer?allow_breaking=true").body(older);
    host.client().send(&deploy).expect(201);
    assert!(granary(&host, &["ls"]).ok().contains("edition 1"));
    granary(&host, &["dead-letters", "retry", "payer", "--all"]).ok();
    wait::until("the retry has failed", || {
        (effects(&host, "payer/order")["retries"][0]["attempts"].as_u64() > Some(0)).then_some(())
    });
    assert_eq!(journal(&host, "order"), json!([]));
    set_mode(&host, "bank", "works");
    until_journal(&host, "order", json!(["relayed"]));
    assert_eq!(
        [journal(&host, "fee"), journal(&host, "bank")],
        [json!(["paid"]), json!(["paid"])]
    );
}

#[test]
fn dead_letters_are_retried_and_dropped_across_pages_of_grains() {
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
