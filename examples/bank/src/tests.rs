//! Tests on the SDK's test host, including that no injected failure loses or creates money.

use granary_sdk::testing::{Host, seeds, simulate};

use super::*;

fn bank(host: Host, alice: u64, bob: u64) -> Host {
    let host = host.with::<Account>();
    assert_eq!(host.grain::<Account>("alice").deposit(alice), Ok(alice));
    assert_eq!(host.grain::<Account>("bob").deposit(bob), Ok(bob));
    host
}

fn balances(host: &Host) -> [u64; 2] {
    ["alice", "bob"].map(|key| host.grain::<Account>(key).balance().unwrap())
}

#[test]
fn a_transfer_moves_money() {
    let host = bank(Host::new(), 100, 1);
    host.grain::<Account>("alice").transfer("bob".into(), 30).unwrap();
    assert_eq!(balances(&host), [70, 31]);
}

#[test]
fn a_refused_transfer_changes_nothing() {
    let host = bank(Host::new(), 100, u64::MAX);
    let refusal = |to: &str, amount| host.grain::<Account>("alice").transfer(to.into(), amount).unwrap_err();
    let poor = BankError::InsufficientFunds { balance: 100 };
    assert_eq!(refusal("bob", 101), CallError::Guest(poor));
    assert_eq!(refusal("bob", 1).to_string(), "The sum is too large.");
    assert_eq!(refusal("alice", 1).code(), "deadlock");
    assert_eq!(balances(&host), [100, u64::MAX]);
}

#[test]
fn a_standing_order_pays_while_there_is_money_and_until_it_is_cancelled() {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    let host = bank(Host::new(), 100, 0);
    let alice = host.grain::<Account>("alice");
    alice.standing_order("bob".into(), 30, 86_400_000).unwrap();
    host.advance(5 * DAY);
    assert_eq!(balances(&host), [10, 90]);
    alice.deposit(100).unwrap();
    host.advance(DAY);
    assert_eq!(alice.cancel_standing_order("bob".into()), Ok(true));
    host.advance(5 * DAY);
    assert_eq!(balances(&host), [80, 120]);
    // An error of a scheduled method fails the test unless the test takes it.
    let skipped: Vec<_> = host.take_failures().into_iter().map(|it| it.message).collect();
    assert_eq!(skipped, ["Insufficient funds."; 2]);
}

#[test]
fn an_audit_never_sees_half_of_a_transfer() {
    seeds(0..100, |host| {
        let host = bank(host, 100, 100);
        let audit = host
            .prepare::<Account>("carol")
            .audit(["alice".into(), "bob".into()].into());
        let transfer = host.prepare::<Account>("alice").transfer("bob".into(), 30);
        assert_eq!(host.outside().all((audit, transfer)), (Ok(200), Ok(())));
    });
}

#[test]
fn opposing_transfers_take_effect_once_although_hosts_crash() {
    simulate(0..100, |host| {
        let host = bank(host, 100, 100);
        let transfer = |from: &str, to: &str, amount| host.prepare::<Account>(from).transfer(to.into(), amount);
        let replies = (host.outside()).all([transfer("alice", "bob", 30), transfer("bob", "alice", 5)]);
        assert_eq!(replies, [Ok(()), Ok(())]);
        assert_eq!(balances(&host), [75, 125]);
    });
}
