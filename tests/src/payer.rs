//! Helpers for tests with the `payer` guest.

use serde_json::{Value, json};

use crate::cli::granary;
use crate::courier::{effects, send};
use crate::{Host, wait};

/// Sets how a grain's `charge` ends: `works`, `traps` or `declines`.
pub fn set_mode(host: &Host, key: &str, mode: &str) {
    let path = format!("payer/{key}/set_mode");
    host.client().call(&path, &json!([mode]).to_string()).expect(200);
}

/// Sends a message to `payer/KEY/METHOD`.
pub fn post(host: &Host, path: &str, args: Value) {
    host.client().send(&send(&format!("payer/{path}"), args)).expect(202);
}

/// What has taken effect in a grain.
pub fn journal(host: &Host, key: &str) -> Value {
    host.client().call(&format!("payer/{key}/journal"), "[]").value()
}

/// Waits until a grain's journal is this one.
pub fn until_journal(host: &Host, key: &str, expected: Value) {
    wait::until_equal("the deliveries have run", expected, || journal(host, key));
}

/// Waits until a grain has a dead letter, and returns it.
pub fn until_dead(host: &Host, key: &str) -> Value {
    wait::until("there is a dead letter", || {
        let dead = effects(host, &format!("payer/{key}"))["dead_letters"][0].clone();
        dead.is_object().then_some(dead)
    })
}

/// A payment fails two calls deep for longer than its retries and its callees' stored replies last. `between` runs
/// before an operator retries it.
pub fn a_payment_survives_a_long_outage<H>(hosts: &mut H, host: fn(&H) -> &Host, between: impl FnOnce(&mut H)) {
    set_mode(host(hosts), "bank", "traps");
    post(host(hosts), "order/pay", json!([false]));
    let dead = until_dead(host(hosts), "order");
    let call =
        |key, depth| json!({"type": "payer", "key": key, "method": "charge", "depth": depth, "outcome": "returned"});
    assert_eq!(dead["calls"], json!([call("card", 0), call("fee", 1)]), "{dead}");
    let status = granary(host(hosts), &["status"]);
    assert!(status.ok().contains("dead letters at 1 grain"), "{status:?}");
    between(hosts);

    let host = host(hosts);
    assert_eq!([journal(host, "order"), journal(host, "relay")], [json!([]), json!([])]);
    set_mode(host, "bank", "works");
    let retried = granary(host, &["dead-letters", "retry", "payer", "--all", "--method", "pay"]);
    assert_eq!(retried.ok(), "retrying 1 dead letter");
    until_journal(host, "order", json!(["begun", "done"]));
    assert_eq!(journal(host, "relay"), json!(["relayed"]));
    for key in ["card", "fee", "bank"] {
        assert_eq!(journal(host, key), json!(["paid"]), "{key}");
    }
}
