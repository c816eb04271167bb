//! A method commits together with those that it calls.

use granary_sdk::serde_json::{self, Value};
use granary_sdk::testing::{self, Fail, Host};
use granary_sdk::{CallError, Committed, describe};

use super::grains::{Account, Refused, balances, bank};

fn keys(keys: &str) -> Vec<String> {
    keys.split(' ').map(String::from).collect()
}

#[test]
fn the_description_has_the_edition_and_the_marks() {
    let json: Value = serde_json::from_slice(&describe::json::<Account>()).unwrap();
    let marked = |mark: &str| {
        let methods = json["methods"].as_array().unwrap().iter();
        Vec::from_iter(methods.filter(|it| it[mark] == true).map(|it| it["name"].clone()))
    };
    assert_eq!(json["edition"], 3);
    assert_eq!(marked("non_atomic"), ["add_anyway", "transfer_each"]);
    assert_eq!(marked("serializable"), ["total"]);
}

#[test]
fn a_transfer_is_all_or_nothing() {
    let host = bank(Host::new());
    host.grain::<Account>("full").add(1000).unwrap();
    for (to, why) in [("b full", Refused::TooRich), ("b new", Refused::Overdrawn)] {
        let error = host.grain::<Account>("a").transfer(keys(to), 60).unwrap_err();
        assert_eq!((error.committed(), error), (Committed::No, CallError::Guest(why)));
        assert_eq!(balances(&host, ["a", "b", "full", "new"]), [100, 100, 1000, 0]);
    }
    host.grain::<Account>("a").transfer(keys("b new b"), 10).unwrap();
    assert_eq!(
        ["a", "b", "new"].map(|key| host.state(key, Account::balance)),
        [70, 120, 10].map(Some)
    );
    assert_eq!(
        host.find::<Account>().by_balance().equals(120).all().unwrap()[0].key,
        "b"
    );
}

#[test]
fn a_trap_a_crash_or_a_cycle_undoes_the_callees() {
    let host = bank(Host::new());
    for fault in [Fail::Trap, Fail::HostDies { after_calls: 1 }] {
        host.fail_next::<Account>("a", fault);
        host.grain::<Account>("a").transfer(keys("b"), 10).unwrap_err();
        assert_eq!(balances(&host, ["a", "b"]), [100, 100]);
    }
    let error = host.grain::<Account>("a").transfer(keys("b a"), 10).unwrap_err();
    assert_eq!((error.code(), error.committed()), ("deadlock", Committed::No));
    assert_eq!(balances(&host, ["a", "b"]), [100, 100]);
}

#[test]
fn a_transient_failure_runs_the_method_again() {
    for fault in [Fail::ReplyLost, "no_quorum".into()] {
        let host = bank(Host::new());
        host.fail_next::<Account>("c", fault);
        assert_eq!(host.grain::<Account>("a").transfer(keys("b c"), 10), Ok(()));
        assert_eq!(balances(&host, ["a", "b", "c"]), [80, 110, 10]);
    }
}

#[test]
fn a_caught_error_undoes_only_that_call_in_every_grain() {
    let host = bank(Host::new());
    let failed = host
        .grain::<Account>("clerk")
        .try_transfers("a".into(), "b".into(), vec![10, 500, 20]);
    assert_eq!(failed, Ok(vec![Committed::No]));
    assert_eq!(balances(&host, ["a", "b"]), [70, 130]);
}

#[test]
fn the_effects_of_a_callee_happen_only_if_its_caller_commits() {
    let host = bank(Host::new());
    host.grain::<Account>("a").order_payment("b".into(), 101).unwrap_err();
    host.grain::<Account>("a").order_payment("b".into(), 1).unwrap();
    host.settle();
    assert_eq!(balances(&host, ["a", "b", "shop"]), [99, 90, 10]);
    assert_eq!(host.take_events::<Account, i64>("b", "payments"), [10]);
    assert_eq!(host.schedules::<Account>("b").len(), 1);
}

#[test]
fn the_calls_of_a_non_atomic_method_commit_separately() {
    let host = bank(Host::new());
    host.grain::<Account>("a").transfer_each(keys("b c"), 60).unwrap_err();
    assert_eq!(balances(&host, ["a", "b", "c"]), [-20, 160, 60]);
}

#[test]
fn a_transaction_cannot_call_a_non_atomic_method() {
    let host = bank(Host::new());
    let error = host.grain::<Account>("a").force("b".into()).unwrap_err();
    assert_eq!(error.code(), "effect_not_allowed", "{error}");
    assert_eq!(balances(&host, ["a", "b"]), [100, 100]);
}

#[test]
fn a_write_after_a_read_loses_no_update() {
    testing::seeds(0..50, |host| {
        let host = bank(host);
        let calls = ["x", "y"].map(|key| host.prepare::<Account>(key).double("a".into()));
        assert_eq!(host.outside().all(calls), [Ok(()), Ok(())]);
        assert_eq!(balances(&host, ["a"]), [400]);
    });
}

fn transfer_both_ways_during_an_audit(host: Host) {
    let host = bank(host);
    let replies = host.outside().all((
        host.prepare::<Account>("a").transfer(keys("b"), 10),
        host.prepare::<Account>("auditor").total(keys("a b")),
        host.prepare::<Account>("b").transfer(keys("a"), 3),
    ));
    assert_eq!(replies, (Ok(()), Ok(200), Ok(())));
    assert_eq!(balances(&host, ["a", "b"]), [93, 107]);
}

#[test]
fn opposite_transfers_succeed_and_an_audit_sees_the_total() {
    testing::seeds(0..50, transfer_both_ways_during_an_audit);
}

#[test]
fn transfers_take_effect_once_through_crashes() {
    testing::simulate(0..100, transfer_both_ways_during_an_audit);
}

#[test]
fn messages_are_transactions_too() {
    testing::simulate(0..100, |host| {
        let host = bank(host);
        for (from, to, cents) in [("a", "b", 10), ("b", "a", 3), ("a", "b", 500)] {
            host.outside().send::<Account>(from).transfer(keys(to), cents).unwrap();
        }
        host.advance(super::grains::MINUTE);
        assert_eq!(balances(&host, ["a", "b"]), [93, 107]);
        assert_eq!(host.dead_letters().len(), 1);
    });
}
