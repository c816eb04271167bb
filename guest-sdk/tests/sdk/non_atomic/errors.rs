//! A delivery that returns an error after a failed call or effect is undone, and its last failure decides on a retry.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::testing::DeliveryOutcome::{self, DeadLetter, OwnError, Retried};
use granary_sdk::testing::Host;

use super::grains::{Ledger, book, one_failure};

#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum Opaque {
    Failed,
    #[from]
    Call(CallError),
}

#[derive(Default, Serialize, Deserialize)]
pub struct Till {
    turns: u32,
}

#[grain]
impl Till {
    fn activate(ctx: &Context) -> Self {
        if ctx.key() == "in activate" {
            book(ctx, "closed", 1).unwrap_err();
        }
        Self::default()
    }

    /// Does what its key names, and then fails without saying why.
    #[non_atomic]
    pub fn run(&mut self, ctx: &Context) -> Result<(), Opaque> {
        self.turns += 1;
        let call = |key| ctx.prepare::<Ledger>(key).book(1);
        let book_all = |keys: &[&str]| Vec::from_iter(keys.iter().map(|key| book(ctx, key, 1)));
        match ctx.key() {
            "busy" => drop(book_all(&["busy"])),
            "closed" => drop(book_all(&["closed"])),
            "before a success" => drop(book_all(&["busy", "other"])),
            "busy last" => drop(book_all(&["closed", "busy"])),
            "closed last" => drop(book_all(&["busy", "closed"])),
            "passed on" => book_all(&["busy", "closed"]).remove(0)?,
            "batch" => drop(ctx.all(["busy", "other"].map(call))),
            "tuple" => drop(ctx.all((call("busy"), call("other")))),
            "raw" => drop(ctx.call_raw("ledger", "busy", "book", b"[1]")),
            "bad reply" => drop(ctx.run(Call::<u8>::new("ledger", "other", "book", &[1]))),
            "effect" => drop(ctx.schedule::<Self>("tick").every(Duration::from_millis(50)).run()),
            "event" => drop(ctx.publish("undeclared", &1)),
            "handled" => return Ok(book(ctx, "busy", 1).or_else(|_| book(ctx, "other", 1))?),
            _ => drop(book_all(&["other"])),
        }
        Err(Opaque::Failed)
    }
}

fn host() -> Host {
    let host = Host::new().with::<Till>().with::<Ledger>();
    host.fail_next::<Ledger>("busy", "overloaded");
    host
}

fn deliver(case: &str) -> Host {
    let host = host();
    host.outside().send::<Till>(case).run().unwrap();
    host.settle();
    host
}

fn turns(host: &Host, case: &str) -> Option<u32> {
    host.state(case, |till: &Till| till.turns)
}

#[track_caller]
fn check(case: &str, outcome: DeliveryOutcome, code: &str) {
    let host = deliver(case);
    one_failure(&host, outcome, code);
    assert_eq!(turns(&host, case), (outcome == OwnError).then_some(1), "{case}");
}

#[test]
fn an_error_after_a_transient_failure_is_retried() {
    for case in ["busy", "before a success", "busy last", "batch", "tuple", "raw"] {
        check(case, Retried, "overloaded");
    }
}

#[test]
fn an_error_after_a_final_failure_is_a_dead_letter_at_once() {
    check("closed", DeadLetter, "guest_error");
    check("closed last", DeadLetter, "guest_error");
    check("bad reply", DeadLetter, "bad_reply");
    check("effect", DeadLetter, "bad_schedule");
    check("event", DeadLetter, "bad_topic");
}

#[test]
fn an_error_that_holds_a_failure_keeps_its_code() {
    check("passed on", Retried, "overloaded");
}

#[test]
fn an_error_commits_if_nothing_has_failed_in_its_method() {
    check("no failure", OwnError, "guest_error");
    check("in activate", OwnError, "guest_error");
}

#[test]
fn a_value_after_a_failure_commits() {
    let host = deliver("handled");
    assert_eq!((turns(&host, "handled"), host.take_failures()), (Some(1), vec![]));
}

#[test]
fn an_error_after_a_code_that_no_host_has_is_no_trap() {
    let host = Host::new().with::<Till>().with::<Ledger>();
    host.fail_next::<Ledger>("busy", "a_code_of_the_future");
    assert_eq!(host.grain::<Till>("busy").run().unwrap_err().code(), "guest_error");
}

#[test]
fn a_client_gets_the_error_as_it_is_and_the_turn_commits() {
    let host = host();
    let reply = host.grain::<Till>("busy").run();
    assert!(matches!(reply, Err(CallError::Guest(Opaque::Failed))));
    assert_eq!(turns(&host, "busy"), Some(1));
}
