//! What follows a failed delivery: retries in virtual time, dead letters, and a failed test.

use std::time::{Duration, UNIX_EPOCH};

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value};
use granary_sdk::testing::DeliveryOutcome::{DeadLetter, Retried};
use granary_sdk::testing::{self, Fail, Host};

use super::grains::{Ledger, SECOND, book, entries, one_failure};

#[derive(Default, Serialize, Deserialize)]
pub struct Payer {
    paid: Vec<u64>,
}

#[grain(retry_for = "1m")]
impl Payer {
    fn activate(ctx: &Context) -> Self {
        if ctx.key() == "member" {
            book(ctx, "a", 1).unwrap();
        }
        if ctx.key() == "timed" {
            let millis = ctx.now().duration_since(UNIX_EPOCH).unwrap().subsec_millis();
            book(ctx, "a", millis.into()).unwrap();
        }
        Self::default()
    }

    #[non_atomic]
    pub fn relay_or_refund(&mut self, ctx: &Context) -> Result<(), CallError> {
        let paid = ctx.grain::<Payer>("relay").pay(keys(&["a", "down"]), 1);
        paid.inspect_err(|_| book(ctx, "a", 0).unwrap())
    }

    #[non_atomic]
    pub fn relay_and_audit(&mut self, ctx: &Context) -> Result<(), CallError> {
        let paid = ctx.grain::<Payer>("relay").pay(keys(&["a", "audit"]), 1);
        paid.inspect_err(|_| book(ctx, "audit", 0).unwrap())
    }

    #[non_atomic]
    pub fn pay_or_refund(&mut self, ctx: &Context) -> Result<(), CallError> {
        book(ctx, "a", 1)?;
        Ok(book(ctx, "down", 1).or_else(|error| book(ctx, "a", 0).and(Err(error)))?)
    }

    #[non_atomic]
    pub fn pay(&mut self, ctx: &Context, ledgers: Vec<String>, cents: u64) -> Result<(), CallError> {
        self.paid.push(cents);
        Ok(ledgers.iter().try_for_each(|key| book(ctx, key, cents))?)
    }

    #[non_atomic]
    pub fn pay_all(&mut self, ctx: &Context, ledgers: Vec<String>, cents: u64) -> Result<(), CallError> {
        self.paid.push(cents);
        let calls = ledgers.iter().map(|key| ctx.prepare::<Ledger>(key).book(cents));
        Ok(ctx
            .all(calls.collect::<Vec<_>>())
            .into_iter()
            .collect::<Result<(), _>>()?)
    }

    /// Passes a payment on to another payer, and hides the code of a failure.
    #[non_atomic]
    pub fn relay(&mut self, ctx: &Context, via: Vec<String>, ledgers: Vec<String>) -> Result<(), &'static str> {
        self.paid.push(1);
        let is_paid = match via.split_first() {
            Some((next, rest)) => ctx.grain::<Payer>(next).relay(rest.to_vec(), ledgers).is_ok(),
            None => ledgers.iter().all(|key| book(ctx, key, 1).is_ok()),
        };
        is_paid.then_some(()).ok_or("unpaid")
    }

    /// Falls back on the ledger `a`, and then needs `down` after all.
    #[non_atomic]
    pub fn pay_somewhere(&mut self, ctx: &Context) -> Result<(), CallError> {
        book(ctx, "down", 1).or_else(|_| book(ctx, "a", 1))?;
        Ok(book(ctx, "down", 2)?)
    }

    #[non_atomic]
    pub fn pay_the_time(&mut self, ctx: &Context) -> Result<(), CallError> {
        let millis = ctx.now().duration_since(UNIX_EPOCH).unwrap().subsec_millis();
        self.pay(ctx, keys(&["a", "down"]), millis.into())
    }

    #[non_atomic]
    pub fn pay_unless_cancelled(&mut self, ctx: &Context) -> Result<(), CallError> {
        let ledgers = ctx.config("cancelled").map_or(keys(&["a", "down"]), |_| Vec::new());
        self.pay(ctx, ledgers, 1)
    }

    #[non_atomic]
    pub fn insist(&mut self, ctx: &Context, ledger: String) {
        book(ctx, &ledger, 1).unwrap();
    }

    pub fn start(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.schedule::<Self>("pay").after(SECOND).pay(keys(&["a", "down"]), 2)
    }
}

/// Announces itself to the ledger `a`, and then books on the ledger of its own key.
#[derive(Serialize, Deserialize)]
pub struct Branch;

#[grain]
impl Branch {
    fn activate(ctx: &Context) -> Result<Self, String> {
        ctx.send::<Ledger>("a").book(7)?;
        if ctx.key() == "forbidden" {
            return Err("no such branch".into());
        }
        book(ctx, ctx.key(), 1).map(|()| Self).map_err(|_| "no ledger".into())
    }

    #[non_atomic]
    pub fn open(&mut self) {}
}

fn keys(keys: &[&str]) -> Vec<String> {
    keys.iter().map(|key| (*key).to_owned()).collect()
}

fn with_types(host: Host) -> Host {
    host.with::<Payer>().with::<Branch>().with::<Ledger>()
}

fn paid(host: &Host, key: &str) -> Vec<u64> {
    host.state(key, |payer: &Payer| payer.paid.clone()).unwrap_or_default()
}

/// Ends the outage of the ledger `down`, and lets the retries run.
fn recover(host: &Host) {
    host.set_config::<Ledger>("up", "");
    host.advance(10 * SECOND);
}

#[test]
fn a_retry_takes_the_same_fallback_although_the_first_choice_is_back() {
    let host = with_types(Host::new());
    host.outside().send::<Payer>("p").pay_somewhere().unwrap();
    host.advance(SECOND);
    recover(&host);
    one_failure(&host, Retried, "trap");
    assert_eq!((entries(&host, "a"), entries(&host, "down")), (vec![1], vec![2]));
}

#[test]
fn a_retry_goes_on_after_another_turn_has_activated_its_grain() {
    let host = with_types(Host::new());
    let member = host.outside().send::<Payer>("member");
    member.pay(keys(&["a", "down"]), 1).unwrap();
    host.advance(SECOND);
    host.grain::<Payer>("member").pay(Vec::new(), 2).unwrap();
    recover(&host);
    one_failure(&host, Retried, "trap");
    assert_eq!((paid(&host, "member"), entries(&host, "a")), (vec![2, 1], vec![1; 3]));
}

#[test]
fn a_delivery_that_has_compensated_is_not_retried() {
    let host = with_types(Host::new());
    host.outside().send::<Payer>("p").pay_or_refund().unwrap();
    host.advance(SECOND);
    recover(&host);
    assert_eq!(one_failure(&host, DeadLetter, "partly_applied"), 1);
    assert_eq!((entries(&host, "a"), entries(&host, "down")), (vec![1, 0], vec![]));
}

#[test]
fn a_refund_of_a_callees_call_counts_as_compensation() {
    let host = with_types(Host::new());
    host.outside().send::<Payer>("p").relay_or_refund().unwrap();
    host.advance(SECOND);
    assert_eq!(one_failure(&host, DeadLetter, "partly_applied"), 1);
    assert_eq!(entries(&host, "a"), [1, 0]);
}

#[test]
fn a_call_to_a_grain_that_an_undone_callee_did_not_change_is_no_compensation() {
    let host = with_types(Host::new());
    host.fail_next::<Ledger>("audit", "overloaded");
    host.outside().send::<Payer>("p").relay_and_audit().unwrap();
    host.settle();
    assert_eq!(one_failure(&host, Retried, "overloaded"), 1);
}

#[test]
fn a_retry_stops_if_activate_changes_its_calls() {
    let host = with_types(Host::new());
    host.outside().send::<Payer>("timed").pay(keys(&["down"]), 1).unwrap();
    host.advance(SECOND);
    assert_eq!(host.dead_letters()[0].code, "partly_applied");
    assert_eq!(entries(&host, "a").len(), 1);
}

#[test]
fn a_retry_repeats_no_call_and_later_messages_of_its_sender_wait() {
    let host = with_types(Host::new());
    let payer = host.outside().send::<Payer>("p");
    payer.pay(keys(&["a", "down"]), 1).unwrap();
    payer.pay(keys(&["a"]), 2).unwrap();
    // At 0, 200 and 600 ms.
    host.advance(Duration::from_millis(1399));
    assert_eq!(one_failure(&host, Retried, "trap"), 3);
    assert_eq!((paid(&host, "p"), entries(&host, "a")), (vec![], vec![1]));
    recover(&host);
    assert_eq!(paid(&host, "p"), [1, 2]);
    assert_eq!((entries(&host, "a"), entries(&host, "down")), (vec![1, 2], vec![1]));
}

#[test]
fn retries_end_after_retry_for_or_an_hour() {
    let host = with_types(Host::new());
    host.outside().send::<Payer>("p").pay(keys(&["down"]), 1).unwrap();
    host.outside().send::<Branch>("down").open().unwrap();
    let dead_after = |seconds| {
        host.advance(seconds * SECOND);
        host.dead_letters().len()
    };
    // After an hour, the attempts are five minutes apart.
    assert_eq!([59, 11, 3529, 301].map(dead_after), [0, 1, 1, 2]);
}

#[test]
fn a_schedule_is_retried_like_a_message() {
    let host = with_types(Host::new());
    host.grain::<Payer>("p").start().unwrap();
    host.advance(10 * SECOND);
    recover(&host);
    one_failure(&host, Retried, "trap");
    assert_eq!(
        [paid(&host, "p"), entries(&host, "a"), entries(&host, "down")],
        [[2]; 3]
    );
}

#[test]
fn nested_turns_are_undone_and_pass_up_whether_the_failure_is_transient() {
    let host = with_types(Host::new());
    let relay = |ledgers| {
        host.outside()
            .send::<Payer>("p")
            .relay(keys(&["q", "r"]), keys(ledgers))
    };
    relay(&["b", "closed"]).unwrap();
    host.settle();
    assert_eq!(one_failure(&host, DeadLetter, "guest_error"), 1);
    relay(&["a", "down"]).unwrap();
    host.advance(SECOND);
    one_failure(&host, Retried, "guest_error");
    recover(&host);
    assert_eq!(["p", "q", "r"].map(|key| paid(&host, key)), [[1]; 3]);
    assert_eq!(["a", "down"].map(|key| entries(&host, key)), [[1]; 2]);
}

#[test]
fn a_retry_that_calls_differently_or_not_at_all_is_partly_applied() {
    for method in ["pay_the_time", "pay_unless_cancelled"] {
        let host = with_types(Host::new());
        let call: Call<()> = Call::new("payer", "p", method, &[(); 0]);
        host.outside().send_call(call, Duration::ZERO).unwrap();
        host.settle();
        host.set_config::<Payer>("cancelled", "");
        recover(&host);
        assert!(host.dead_letters()[0].message.contains("`book` of `ledger/a`"));
        assert_eq!(one_failure(&host, DeadLetter, "partly_applied"), 2);
        assert_eq!((paid(&host, "p").len(), entries(&host, "a").len()), (0, 1));
        assert!(entries(&host, "down").is_empty());
    }
}

#[test]
fn a_panic_is_transient_only_directly_after_a_transient_failure() {
    let host = with_types(Host::new());
    host.outside().send::<Payer>("p").insist("closed".into()).unwrap();
    host.settle();
    assert_eq!(one_failure(&host, DeadLetter, "trap"), 5);
    host.outside().send::<Payer>("p").insist("down".into()).unwrap();
    host.advance(30 * SECOND);
    recover(&host);
    assert!(one_failure(&host, Retried, "trap") > 5);
    assert_eq!(entries(&host, "down"), [1]);
}

#[test]
fn a_failed_activate_changes_nothing() {
    let host = with_types(Host::new());
    assert_eq!(
        host.grain::<Branch>("down").open().unwrap_err().to_string(),
        "`activate` failed: no ledger"
    );
    host.outside().send::<Branch>("forbidden").open().unwrap();
    host.settle();
    assert_eq!(one_failure(&host, DeadLetter, "guest_error"), 1);
    host.outside().send::<Branch>("down").open().unwrap();
    host.advance(SECOND);
    one_failure(&host, Retried, "trap");
    assert!(entries(&host, "a").is_empty());
    recover(&host);
    assert_eq!(entries(&host, "a"), [7]);
}

#[test]
fn each_payment_takes_effect_once_whatever_fails() {
    testing::seeds(0..50, |host| {
        let host = with_types(host);
        let ledgers = keys(&["a", "b"]);
        let ctx = host.outside();
        ctx.send::<Payer>("p").relay(keys(&["q"]), ledgers.clone()).unwrap();
        ctx.send::<Payer>("r").pay_all(ledgers, 1).unwrap();
        for _ in 0..4 {
            let dies = Fail::HostDies { after_calls: 1 };
            let fail = ["overloaded".into(), Fail::Trap, Fail::ReplyLost, dies][host.choose(4)].clone();
            match ["a", "b", "p", "q", "r"][host.choose(5)] {
                key @ ("a" | "b") => host.fail_next::<Ledger>(key, fail),
                key => host.fail_next::<Payer>(key, fail),
            }
            host.advance(SECOND / 5);
        }
        host.advance(30 * SECOND);
        assert!(host.take_failures().iter().all(|failure| failure.outcome == Retried));
        assert_eq!(["p", "q", "r"].map(|key| paid(&host, key)), [[1]; 3]);
        assert_eq!(["a", "b"].map(|key| entries(&host, key)), [[1, 1]; 2]);
    });
}

#[test]
#[should_panic(expected = "`pay` of payer/p became a dead letter: guest_error: its call of `book`")]
fn a_failure_that_nobody_takes_fails_the_test() {
    let host = with_types(Host::new());
    assert_eq!(host.dead_letters(), []);
    host.outside().send::<Payer>("p").pay(keys(&["closed"]), 1).unwrap();
    host.settle();
}

#[test]
fn the_description_has_the_time_of_retries() {
    let described: Value = serde_json::from_slice(&granary_sdk::describe::json::<Payer>()).unwrap();
    assert_eq!(described["retry_for"], "1m");
}
