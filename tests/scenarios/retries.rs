//! Non-atomic deliveries that end with an error: their retries, their dead letters, and the calls that they must not repeat.

use granary_core::system::Resolution;
use serde_json::{Value, json};

use crate::world::{Retried, World};

scenarios! {
    on_hosts: [
        callees_error_is_replayed,
        other_arguments_need_force,
        handled_failures_commit,
        refund_stops_a_repeat,
        caller_learns_of_a_rollback,
    ],
    virtual_only: [
        compensation_is_final,
        failed_activate_changes_nothing,
        fallback_is_kept,
        retry_follows_another_activation,
        nested_refund_compensates,
    ],
}

/// Sets how a `payer`'s `charge` ends: `works`, `traps` or `declines`.
fn set_mode(world: &dyn World, key: &str, mode: &str) {
    world.call(&format!("payer/{key}/set_mode"), json!([mode]));
}

/// What has taken effect in a `payer`.
fn journal(world: &dyn World, key: &str) -> Value {
    world.read(&format!("payer/{key}/journal"))
}

fn with_bank_that(world: &mut dyn World, mode: &str) {
    world.deploy("payer");
    set_mode(world, "bank", mode);
}

fn repeat_failed_calls(world: &dyn World) {
    let options = Resolution {
        repeats_failed: true,
        ..Resolution::default()
    };
    assert_eq!(world.retry("payer", &options), Retried::All);
}

fn fallback_is_kept(world: &mut dyn World) {
    with_bank_that(world, "traps");
    set_mode(world, "fee", "traps");
    world.send("payer/order/pay_somehow", json!([]));
    world.until_dead("payer/order");
    for key in ["bank", "fee"] {
        set_mode(world, key, "works");
    }
    world.retry_all("payer");
    world.until_read("payer/fee/journal", json!(["paid"]));
    assert_eq!(journal(world, "bank"), json!([]), "although it is back");
    assert_eq!(journal(world, "card"), json!(["paid"]));
}

fn callees_error_is_replayed(world: &mut dyn World) {
    with_bank_that(world, "declines");
    world.call("payer/order/pay_later", json!([]));
    let dead = world.until_dead("payer/order");
    assert_eq!((dead.schedule.as_deref(), dead.failed_calls[2]), (Some("pay"), true));
    if let Some(hosts) = world.hosts() {
        assert_eq!(hosts.metric("granary_deliveries_undone_total"), 1.0);
        assert!(hosts.cli(&["dead-letters"]).ok().contains("--repeat-failed: declined"));
    }

    set_mode(world, "bank", "works");
    world.retry_all("payer/order");
    let again = world.until_dead("payer/order");
    assert_ne!(again.id, dead.id);
    assert_eq!((again.schedule.as_deref(), again.sender), (Some("pay"), None));
    repeat_failed_calls(world);
    world.until_read("payer/order/journal", json!(["begun", "done"]));
    for key in ["fee", "bank"] {
        assert_eq!(journal(world, key), json!(["paid"]), "{key}");
    }
}

fn other_arguments_need_force(world: &mut dyn World) {
    with_bank_that(world, "traps");
    world.send("payer/order/pay", json!([true]));
    assert_eq!(world.until_dead("payer/order").code, "partly_applied");
    set_mode(world, "bank", "works");
    let mut options = Resolution::default();
    assert_eq!(world.retry("payer", &options), Retried::SomeNeedForce);
    assert_eq!(journal(world, "card").as_array().unwrap().len(), 1);
    options.is_forced = true;
    assert_eq!(world.retry("payer", &options), Retried::All);
    world.until_read("payer/order/journal", json!(["begun", "done"]));
    assert_eq!(journal(world, "fee"), json!(["paid"]));
}

/// So does a method's own error, whereas a refused effect undoes its delivery.
fn handled_failures_commit(world: &mut dyn World) {
    with_bank_that(world, "declines");
    world.send("payer/a/try_to_pay", json!([]));
    world.send("payer/own/give_up", json!([]));
    world.send("payer/b/tick_too_fast", json!([]));
    world.until_read("payer/a/journal", json!(["paid: false"]));
    world.until_read("payer/own/journal", json!(["begun"]));
    assert!(world.until_dead("payer/b").detail.contains("interval"));
    assert_eq!(journal(world, "b"), json!([]));
    if let Some(hosts) = world.hosts() {
        assert_eq!(hosts.metric("granary_delivery_errors_total"), 1.0);
        assert!(hosts.cli(&["logs", "payer/own"]).ok().contains("gave up"));
        assert_eq!(hosts.metric("granary_dead_letters_total"), 1.0);
    }

    // A client receives the error, so its turn commits.
    world.fail("payer/c/tick_too_fast", json!([]), (422, "guest_error"));
    assert_eq!(journal(world, "c"), json!(["begun"]));
}

fn caller_learns_of_a_rollback(world: &mut dyn World) {
    with_bank_that(world, "declines");
    world.send("payer/a/watch", json!(["relay"]));
    world.until_read("payer/a/journal", json!(["No: no"]));
    assert_eq!(journal(world, "relay"), json!([]));

    for callee in ["new", "relay"] {
        world.call("payer/b/watch", json!([callee]));
    }
    assert_eq!(
        journal(world, "b"),
        json!(["No: `activate` failed: declined", "Yes: no"])
    );
    assert_eq!(journal(world, "relay"), json!(["relayed"]));
}

fn failed_activate_changes_nothing(world: &mut dyn World) {
    with_bank_that(world, "traps");
    let failure = world.fail("payer/new/charge", json!(["call"]), (422, "guest_error"));
    assert_eq!(failure.committed, "no");
    world.send("payer/new/charge", json!(["message"]));
    world.until_dead("payer/new");
    assert!(!world.exists("payer/new"));

    set_mode(world, "bank", "works");
    world.retry_all("payer/new");
    world.until_read("payer/audit/journal", json!(["activated"]));
    assert_eq!(journal(world, "new"), json!(["message"]));
}

fn retry_follows_another_activation(world: &mut dyn World) {
    with_bank_that(world, "traps");
    world.send("payer/member/pay", json!([false]));
    world.until_dead("payer/member");
    assert_eq!(journal(world, "card"), json!(["paid", "paid"]));
    set_mode(world, "member", "works");
    set_mode(world, "bank", "works");
    world.retry_all("payer");
    world.until_read("payer/member/journal", json!(["begun", "done"]));
    // One from each `activate`, and one from `pay`.
    assert_eq!(journal(world, "card"), json!(["paid", "paid", "paid"]));
}

fn compensation_is_final(world: &mut dyn World) {
    with_bank_that(world, "traps");
    world.send("payer/order/pay_or_refund", json!([]));
    let dead = world.until_dead("payer/order");
    assert_eq!(dead.code, "partly_applied");
    assert!(
        dead.detail.contains("its call of `charge` of `payer/bank` failed"),
        "{dead:?}"
    );
    set_mode(world, "bank", "works");
    let options = Resolution {
        code: Some("partly_applied".into()),
        ..Resolution::default()
    };
    assert_eq!(world.retry("payer", &options), Retried::All);
    assert_ne!(world.until_dead("payer/order").id, dead.id);
    assert_eq!(journal(world, "card"), json!(["paid", "refunded"]));
    assert_eq!(journal(world, "bank"), json!([]));
}

fn nested_refund_compensates(world: &mut dyn World) {
    with_bank_that(world, "traps");
    world.send("payer/order/relay_or_refund", json!([]));
    assert_eq!(world.until_dead("payer/order").code, "partly_applied");
    assert_eq!(journal(world, "fee"), json!(["paid", "refunded"]));
}

fn refund_stops_a_repeat(world: &mut dyn World) {
    with_bank_that(world, "declines");
    world.send("payer/order/pay_or_refund", json!([]));
    assert_eq!(world.until_dead("payer/order").code, "guest_error");
    if let Some(hosts) = world.hosts() {
        let listed = hosts.cli(&["dead-letters"]);
        for part in ["pay_or_refund from a client", "--force --repeat-failed: declined"] {
            assert!(listed.ok().contains(part), "{listed:?}");
        }
    }
    set_mode(world, "bank", "works");
    repeat_failed_calls(world);
    assert_eq!(world.until_dead("payer/order").code, "partly_applied");
    assert_eq!(journal(world, "card"), json!(["paid", "refunded"]));
    assert_eq!(journal(world, "bank"), json!([]));
}
