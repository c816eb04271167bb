//! Messages that have failed after some of their calls had taken effect, and each edition's rules for failures.
//!
//! In the type `payer`, `pay` charges `card` and calls `relay`, which charges `fee` and then `bank`. The type's first
//! revision is the module of `payer-1`, whose calls go to `payer` too. The fixture has three dead letters, and a paused grain
//! whose delivery waits for another attempt.

use serde_json::{Value, json};

use super::{call, deliver, read, settled};
use crate::releases::send;
use crate::{Host, Request, courier, wait};

pub(super) fn check(host: &Host) {
    check_retries(host);
    check_failures(host);
    check_activation(host);
    check_rollback(host);
}

/// The retries repeat none of the calls that have taken effect.
fn check_retries(host: &Host) {
    assert_eq!(charges(host), [2, 3, 0]);
    for key in ["dead", "paused", "relay"] {
        assert_eq!(journal(host, &format!("payer/{key}")), json!([]), "{key}");
    }
    let recorded =
        |key, depth| json!({"type": "payer", "key": key, "method": "charge", "depth": depth, "outcome": "returned"});
    let calls = json!([recorded("card", 0), recorded("fee", 1)]);
    assert_eq!(settled(host, "payer/dead")[0]["calls"], calls);
    retry(host, "payer/dead");
    send(host, &Request::new("POST", "/v1/deliveries/payer/paused/resume")).expect(200);
    for grain in ["payer/dead", "payer/paused"] {
        assert_eq!(settled(host, grain), json!([]), "{grain}");
        assert_eq!(journal(host, grain), json!(["begun", "done"]), "{grain}");
    }
    assert_eq!(journal(host, "payer/relay"), json!(["relayed", "relayed"]));
    assert_eq!(charges(host), [2, 3, 2]);

    set_mode(host, "payer-1/broken", "works");
    retry(host, "payer-1/broken");
    assert_eq!(settled(host, "payer-1/broken"), json!([]));
    assert_eq!(journal(host, "payer-1/broken"), json!(["late"]));
}

/// Each call commits alone, so `fee` is charged whatever happens to its caller.
fn check_failures(host: &Host) {
    set_mode(host, "payer/bank", "declines");
    for (grain, expected) in [
        ("payer/called", json!(["relayed"])),
        ("payer-1/a", json!(["recorded", "relayed"])),
    ] {
        call(host, &format!("{grain}/relay"), json!([])).problem(422, "guest_error");
        assert_eq!(journal(host, grain), expected);
    }
    // Only edition 2 undoes a message that passes a failure on.
    assert_eq!(deliver(host, "payer/sent/relay", json!([]))[0]["code"], "guest_error");
    assert_eq!(journal(host, "payer/sent"), json!([]));
    assert_eq!(deliver(host, "payer-1/sent/relay", json!([])), json!([]));
    assert_eq!(journal(host, "payer-1/sent"), json!(["relayed"]));
    assert_eq!(charges(host), [2, 7, 2]);
}

/// The `activate` of a grain whose key begins with `member` charges `card`.
fn check_activation(host: &Host) {
    // Only edition 1 counts a message as delivered if that fails.
    set_mode(host, "payer/card", "declines");
    assert_eq!(
        deliver(host, "payer/member/charge", json!(["x"]))[0]["method"],
        "charge"
    );
    assert_eq!(deliver(host, "payer-1/member/charge", json!(["x"])), json!([]));
    // Its calls commit even for a read.
    set_mode(host, "payer/card", "works");
    assert_eq!(journal(host, "payer/member-that-is-read"), json!([]));
    assert_eq!(charges(host), [3, 7, 2]);
}

/// A delivery that has begun in edition 2 is still undone and retried after a rollback to edition 1.
fn check_rollback(host: &Host) {
    const GRAIN: &str = "payer/rolled-back";
    set_mode(host, "payer/bank", "traps");
    let rollback = Request::new("POST", "/v1/deploys/rollback?types=payer:2&allow_breaking=true");
    send(host, &rollback).expect(200);
    retry(host, GRAIN);
    wait::until_equal("the retry has failed", json!(1), || retry_count(host, GRAIN));
    assert_eq!(journal(host, GRAIN), json!([]));
    set_mode(host, "payer/bank", "works");
    assert_eq!(settled(host, GRAIN), json!([]));
    assert_eq!(journal(host, GRAIN), json!(["relayed"]));
    assert_eq!(charges(host), [3, 7, 3]);
}

fn set_mode(host: &Host, grain: &str, mode: &str) {
    call(host, &format!("{grain}/set_mode"), json!([mode])).expect(200);
}

fn retry(host: &Host, grain: &str) {
    let retried = send(host, &Request::new("POST", format!("/v1/dead-letters/{grain}/retry")));
    assert_eq!(retried.value()["count"], 1, "{grain}");
}

fn retry_count(host: &Host, grain: &str) -> Value {
    courier::effects(host, grain)["retry_count"].take()
}

fn journal(host: &Host, grain: &str) -> Value {
    read(host, &format!("{grain}/journal"))
}

/// How many payments `card`, `fee` and `bank` have had.
fn charges(host: &Host) -> [usize; 3] {
    ["payer/card", "payer/fee", "payer/bank"].map(|grain| {
        let entries = journal(host, grain);
        entries.as_array().unwrap().iter().filter(|it| *it == "paid").count()
    })
}
