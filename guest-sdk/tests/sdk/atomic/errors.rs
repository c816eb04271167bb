//! What an error undoes in its own grain.

use granary_sdk::testing::{DeliveryOutcome, Host, take_logs};
use granary_sdk::{CallError, Committed};

use super::grains::{Account, MINUTE, Refused, balances, bank};

#[test]
fn an_error_undoes_the_state_the_row_and_the_effects() {
    let host = bank(Host::new());
    let error = host.grain::<Account>("a").pay(101).unwrap_err();
    assert_eq!(error, CallError::Guest(Refused::Overdrawn));
    assert_eq!(error.committed(), Committed::No);
    assert!(
        take_logs()[0]
            .1
            .starts_with("`pay` of account/a failed, so its calls and effects were undone")
    );
    // Nothing may be left over for the next commit.
    host.grain::<Account>("a").add(0).unwrap();
    host.settle();
    assert_eq!(balances(&host, ["a", "shop"]), [100, 0]);
    assert_eq!(host.find::<Account>().by_balance().equals(100).all().unwrap().len(), 2);
    assert!(host.schedules::<Account>("a").is_empty());
    assert!(host.take_events::<Account, i64>("a", "payments").is_empty());
}

#[test]
fn an_error_neither_creates_nor_deletes_a_grain() {
    let host = bank(Host::new());
    host.grain::<Account>("new").add(-1).unwrap_err();
    host.grain::<Account>("a").close(101).unwrap_err();
    host.settle();
    assert_eq!(
        ["new", "a"].map(|key| host.state(key, Account::balance)),
        [None, Some(100)]
    );
}

#[test]
fn an_error_releases_a_claim() {
    let host = bank(Host::new());
    host.grain::<Account>("a").rename("ann".into(), 101).unwrap_err();
    assert_eq!(host.grain::<Account>("b").rename("ann".into(), 1), Ok(()));
}

#[test]
fn a_repeat_gets_the_stored_error_although_it_could_now_succeed() {
    let host = bank(Host::new());
    for (key, balance) in [("a", 500), ("new", 400)] {
        for _ in 0..2 {
            let error = host.idempotent("once").grain::<Account>(key).add(-150).unwrap_err();
            assert_eq!(error, CallError::Guest(Refused::Overdrawn));
            assert_eq!(error.committed(), Committed::No);
            host.grain::<Account>(key).add(200).unwrap();
        }
        assert_eq!(balances(&host, [key]), [balance]);
    }
}

#[test]
fn a_non_atomic_error_commits() {
    let host = bank(Host::new());
    let error = host.grain::<Account>("a").add_anyway(-101).unwrap_err();
    assert_eq!(error.committed(), Committed::Yes);
    host.outside().send::<Account>("b").add_anyway(-102).unwrap();
    host.settle();
    assert_eq!(balances(&host, ["a", "b"]), [-1, -2]);
    assert_eq!(host.take_failures()[0].outcome, DeliveryOutcome::OwnError);
}

#[test]
fn a_failed_message_is_a_dead_letter_and_the_next_one_runs() {
    let host = bank(Host::new());
    for cents in [-101, 5] {
        host.outside().send::<Account>("a").add(cents).unwrap();
    }
    host.settle();
    assert_eq!(balances(&host, ["a"]), [105]);
    let failures = Vec::from_iter(
        host.take_failures()
            .into_iter()
            .map(|it| (it.outcome, it.message, it.attempts)),
    );
    assert_eq!(failures, [(DeliveryOutcome::DeadLetter, "overdrawn".to_owned(), 1)]);
}

#[test]
fn a_failed_schedule_is_a_dead_letter() {
    let host = bank(Host::new());
    host.grain::<Account>("a").pay(100).unwrap();
    host.advance(MINUTE);
    assert_eq!(balances(&host, ["a", "shop"]), [0, 100]);
    let methods = Vec::from_iter(host.dead_letters().into_iter().map(|letter| letter.method));
    assert_eq!(methods, ["add"]);
}

#[test]
fn a_repeating_schedule_goes_on_after_an_error_which_the_test_learns_of() {
    let host = bank(Host::new());
    host.grain::<Account>("a").subscribe(150).unwrap();
    host.advance(MINUTE);
    host.grain::<Account>("a").add(60).unwrap();
    host.advance(MINUTE);
    assert_eq!(balances(&host, ["a"]), [10]);
    assert_eq!(host.dead_letters(), []);
    let outcomes = Vec::from_iter(host.take_failures().iter().map(|failure| failure.outcome));
    assert_eq!(outcomes, [DeliveryOutcome::OwnError]);
}
