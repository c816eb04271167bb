//! The bank on the SDK's own test host: every refusal leaves every cent where it was.

use granary_sdk::testing::{Fail, Host, seeds};

use super::*;

fn bank(balances: &[(&str, u64)]) -> Host {
    let host = Host::new().with::<Account>();
    for (key, balance) in balances {
        assert_eq!(host.grain::<Account>(*key).deposit(*balance), Ok(*balance));
    }
    host
}

fn balances(host: &Host) -> [u64; 2] {
    let calls = ["alice", "bob"].map(|key| host.outside().prepare::<Account>(key).balance());
    host.outside().all(calls).map(Result::unwrap)
}

#[test]
fn a_transfer_moves_money() {
    let host = bank(&[("alice", 100), ("bob", 1)]);
    assert_eq!(host.grain::<Account>("alice").transfer("bob".into(), 30), Ok(70));
    assert_eq!(balances(&host), [70, 31]);
}

#[test]
fn insufficient_funds_say_what_there_is() {
    let host = bank(&[("alice", 100)]);
    let refusal = host.grain::<Account>("alice").transfer("bob".into(), 101).unwrap_err();
    assert_eq!(refusal, CallError::Guest(BankError::InsufficientFunds { balance: 100 }));
    assert_eq!(refusal.to_string(), "Insufficient funds.");
    assert_eq!(balances(&host), [100, 0]);
}

#[test]
fn a_wrong_amount_changes_nothing() {
    let host = bank(&[("alice", 100), ("bob", u64::MAX)]);
    let alice = host.grain::<Account>("alice");
    let wrong = || Err(CallError::Guest(BankError::InvalidAmount));
    assert_eq!(alice.deposit(0), wrong());
    assert_eq!(alice.deposit(u64::MAX), wrong());
    assert_eq!(alice.withdraw(0), wrong());
    assert_eq!(alice.transfer("bob".into(), 0), wrong());
    assert_eq!(alice.transfer("bob".into(), 1), wrong(), "bob's account is full");
    assert_eq!(balances(&host), [100, u64::MAX]);
}

#[test]
fn a_transfer_to_oneself_is_refused() {
    let host = bank(&[("alice", 100)]);
    let refusal = host.grain::<Account>("alice").transfer("alice".into(), 1);
    assert_eq!(refusal, Err(CallError::Guest(BankError::SameAccount)));
    assert_eq!(balances(&host), [100, 0]);
}

#[test]
fn a_call_that_did_not_happen_puts_the_money_back() {
    for code in ["deadlock", "mailbox_full", "trap", "overloaded"] {
        let host = bank(&[("alice", 100)]);
        host.fail_next::<Account>("bob", code);
        let failure = host.grain::<Account>("alice").transfer("bob".into(), 30).unwrap_err();
        assert_eq!(failure.code(), code);
        assert_eq!(balances(&host), [100, 0]);
    }
}

#[test]
fn a_call_in_doubt_keeps_the_money_out_of_both() {
    let host = bank(&[("alice", 100)]);
    host.fail_next::<Account>("bob", "deadline");
    let failure = host.grain::<Account>("alice").transfer("bob".into(), 30).unwrap_err();
    assert_eq!(failure.code(), "deadline");
    assert_eq!(balances(&host), [70, 0]);
    assert_eq!(host.grain::<Account>("alice").in_doubt(), Ok(30));
}

const OWNERS: [&str; 3] = ["alice", "bob", "carol"];

/// Each owner has 100.
fn with_money(host: Host) -> Host {
    let host = host.with::<Account>();
    for owner in OWNERS {
        assert_eq!(host.grain::<Account>(owner).deposit(100), Ok(100));
    }
    host
}

/// Three transfers in a circle at the same time, under one idempotency key.
fn transfer_in_a_circle(host: &Host, key: &str) -> [Result<u64, CallError<BankError>>; 3] {
    let ctx = host.idempotent(key);
    ctx.all([0, 1, 2].map(|from| {
        let to = OWNERS[(from + 1) % 3].to_owned();
        ctx.prepare::<Account>(OWNERS[from]).transfer(to, 30)
    }))
}

fn sum_of(host: &Host, look: fn(&Account) -> u64) -> u64 {
    OWNERS.map(|key| host.state(key, look).unwrap()).iter().sum()
}

#[test]
fn transfers_at_the_same_time_keep_the_sum() {
    seeds(0..200, |host| {
        let host = with_money(host);
        for reply in transfer_in_a_circle(&host, "round-1") {
            // Each may wait for the next: then one of them gives up, and its money is back.
            assert!(reply.is_ok() || reply.unwrap_err().code() == "deadlock");
        }
        assert_eq!(sum_of(&host, |account| account.balance), 300);
    });
}

#[test]
fn whatever_fails_a_repeat_puts_the_sum_right() {
    seeds(0..500, |host| {
        let host = with_money(host);
        let failures = [
            Fail::Refused("mailbox_full".to_owned()),
            Fail::Trap,
            Fail::ReplyLost,
            Fail::HostDies { after_calls: 0 },
            Fail::HostDies { after_calls: 1 },
        ];
        let failure = failures[host.choose(failures.len())].clone();
        host.fail_next::<Account>(OWNERS[host.choose(3)], failure);
        for _ in 0..2 {
            let _ = transfer_in_a_circle(&host, "round-1");
        }
        let balances = sum_of(&host, |account| account.balance);
        let in_doubt = sum_of(&host, |account| account.in_doubt);
        assert!(balances <= 300, "money was made: {balances}");
        assert!(
            balances + in_doubt >= 300,
            "money was lost: {balances}, and {in_doubt} in doubt"
        );
    });
}
