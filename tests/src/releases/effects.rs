//! A small checkout application with every kind of stored effect: how a release fills it, and what must be found in it.
//!
//! Recorded fixtures depend on both halves, so a check that older fixtures cannot meet must be conditional.

use serde_json::{Value, json};

use super::{Release, get, keyed_call, send};
use crate::{Host, Request, cli, courier, wait};

/// The guests that [`fill`] expects to be deployed.
pub const TYPES: [&str; 2] = ["checkout-stock", "checkout-order"];

/// A century, so that the order's expiry and the delayed message stay pending.
const NEVER_S: u64 = 100 * 365 * 86_400;
/// Long enough for a recording to finish before the message is due. It is overdue in every later test.
const SOON_S: u64 = 20;
const PAYMENTS: &str = "https://payments.example";

/// Creates configuration, an order that will expire, a cached reply, a dead letter and two pending messages.
pub fn fill(host: &Host) {
    let hold = NEVER_S.to_string();
    cli::granary(host, &["config", "set", "checkout-order", "hold-seconds", &hold]).ok();
    let origin = format!("/v1/config/checkout-order/origins/{}", PAYMENTS.replace('/', "%2F"));
    assert!(host.owner().send(&Request::new("PUT", origin)).status < 300);
    assert_eq!(restock_tea(host), 10);
    place_order(host, "1", 3);
    for (path, args) in [
        ("dead/restock".to_owned(), json!(["not a number", 1])),
        (format!("later/restock?delay={NEVER_S}s"), json!([1, 1])),
        (format!("soon/restock?delay={SOON_S}s"), json!([5, 1])),
    ] {
        send(host, &courier::send(&format!("checkout-stock/{path}"), args)).expect(202);
    }
    wait::until_equal("the invalid message is a dead letter", 1, || dead_letters(host).len());
}

/// Panics if the message that a test expects to be overdue has been delivered already.
pub fn assert_still_pending(host: &Host) {
    assert_eq!(available(host, "soon"), 0, "the recording took over {SOON_S} s");
}

/// Checks everything that [`fill`] stored, and that the release's modules still send messages and read configuration.
pub fn check(host: &Host, release: &Release) {
    wait::until_equal("the overdue message is delivered", 5, || available(host, "soon"));
    assert_eq!(effects(host, "checkout-stock/later")["message_count"], 1);
    assert_eq!(available(host, "later"), 0);
    let letters = dead_letters(host);
    let summaries: Vec<_> = letters
        .iter()
        .map(|letter| [&letter["key"], &letter["method"]])
        .collect();
    assert_eq!(summaries, [["dead", "restock"]]);

    let config = host.owner().fetch("/v1/config/checkout-order").value();
    assert_eq!(config["values"], json!({ "hold-seconds": NEVER_S.to_string() }));
    assert!(config["origins"].to_string().contains(PAYMENTS), "{config}");

    assert_eq!(restock_tea(host), 10, "the cached reply");
    assert_eq!(available(host, "tea"), 7);
    place_order(host, "2", 1);
    assert_eq!(available(host, "tea"), 6);
    for order in ["checkout-order/1", "checkout-order/2"] {
        // Since 0.4.0 an order waits for its expiry in a task.
        if release.0 != "b32cbec" {
            let tasks = get(host, &format!("/v1/tasks/{order}"))["tasks"].take();
            assert_eq!(tasks.as_array().unwrap().len(), 1, "{tasks}");
            assert_eq!([&tasks[0]["method"], &tasks[0]["state"]], ["fulfil", "waiting"]);
            continue;
        }
        let schedules = effects(host, order)["schedules"].take();
        assert_eq!(schedules.as_array().unwrap().len(), 1, "{schedules}");
        assert_eq!(schedules[0]["name"], "expiry");
    }
}

/// The stock of a product.
pub fn available(host: &Host, product: &str) -> i64 {
    let path = format!("/v1/grains/checkout-stock/{product}/available");
    get(host, &path).as_i64().unwrap()
}

/// Adds 41 to the TypeScript counter `script/a`, once however often it is called, and returns the reply.
pub fn add_in_typescript(host: &Host) -> i64 {
    keyed_call(host, "script/a/add", "[41]", "first").integer()
}

fn restock_tea(host: &Host) -> i64 {
    keyed_call(host, "checkout-stock/tea/restock", "[10, 250]", "restock").integer()
}

/// The order sends a message to the stock, whose response makes it set its expiry.
fn place_order(host: &Host, key: &str, quantity: u32) {
    let args = json!(["tea", quantity]).to_string();
    keyed_call(host, &format!("checkout-order/{key}/place"), &args, "place").expect(200);
    wait::until_equal("the stock is reserved", json!("AwaitingPayment"), || {
        get(host, &format!("/v1/grains/checkout-order/{key}/status"))
    });
}

fn effects(host: &Host, grain: &str) -> Value {
    get(host, &format!("/v1/grains/{grain}?effects=true"))["effects"].take()
}

fn dead_letters(host: &Host) -> Vec<Value> {
    serde_json::from_value(get(host, "/v1/dead-letters")["dead_letters"].take()).unwrap()
}
