//! Tests on the SDK's test host, including that no injected failure loses or creates money.

use granary_sdk::testing::{DeliveryOutcome, Fail, Host, seeds, simulate};

use super::*;

fn bank(host: Host, balances: &[(&str, u64)]) -> Host {
    let host = host.with::<Account>();
    for (key, balance) in balances {
        assert_eq!(host.grain::<Account>(*key).deposit(*balance), Ok(*balance));
    }
    host
}

/// The balance and the amount in doubt.
fn account(host: &Host, key: &str) -> (u64, u64) {
    let account = host.grain::<Account>(key);
    (account.balance().unwrap(), account.in_doubt().unwrap())
}

#[test]
fn a_transfer_moves_money() {
    let host = bank(Host::new(), &[("alice", 100), ("bob", 1)]);
    assert_eq!(host.grain::<Account>("alice").transfer("bob".into(), 30), Ok(70));
    assert_eq!([account(&host, "alice"), account(&host, "bob")], [(70, 30), (1, 0)]);
    host.settle();
    assert_eq!([account(&host, "alice"), account(&host, "bob")], [(70, 0), (31, 0)]);
}

#[test]
fn a_refused_transfer_changes_nothing() {
    let host = bank(Host::new(), &[("alice", 100)]);
    let refusal = |to: &str, amount| host.grain::<Account>("alice").transfer(to.into(), amount).unwrap_err();
    let poor = BankError::InsufficientFunds { balance: 100 };
    assert_eq!(refusal("bob", 101), CallError::Guest(poor));
    assert_eq!(refusal("bob", 0), CallError::Guest(BankError::InvalidAmount));
    assert_eq!(refusal("alice", 1), CallError::Guest(BankError::SameAccount));
    assert_eq!(refusal("", 1).code(), "bad_key");
    host.settle();
    assert_eq!([account(&host, "alice"), account(&host, "bob")], [(100, 0), (0, 0)]);
}

#[test]
fn money_for_a_full_account_comes_back() {
    let host = bank(Host::new(), &[("alice", 100), ("bob", u64::MAX)]);
    let alice = host.grain::<Account>("alice");
    assert_eq!(alice.transfer("bob".into(), 30), Ok(70));
    let no_room = alice.deposit(u64::MAX - 70);
    assert_eq!(no_room, Err(CallError::Guest(BankError::InvalidAmount)));
    host.settle();
    assert_eq!(
        [account(&host, "alice"), account(&host, "bob")],
        [(100, 0), (u64::MAX, 0)]
    );
}

#[test]
fn a_standing_order_pays_while_there_is_money_and_until_it_is_cancelled() {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    let host = bank(Host::new(), &[("alice", 100)]);
    let alice = host.grain::<Account>("alice");
    alice.standing_order("bob".into(), 30, 86_400_000).unwrap();
    host.advance(5 * DAY);
    assert_eq!([account(&host, "alice"), account(&host, "bob")], [(10, 0), (90, 0)]);
    alice.deposit(100).unwrap();
    host.advance(DAY);
    assert_eq!(alice.cancel_standing_order("bob".into()), Ok(true));
    host.advance(5 * DAY);
    assert_eq!([account(&host, "alice"), account(&host, "bob")], [(80, 0), (120, 0)]);
    // An error of a scheduled method fails the test unless the test takes it.
    let failures = host.take_failures();
    assert_eq!(failures.len(), 2);
    for skipped in failures {
        assert_eq!(skipped.outcome, DeliveryOutcome::OwnError);
        assert_eq!(skipped.message, "Insufficient funds.");
    }
}

#[test]
fn a_client_cannot_forge_a_transfer() {
    let host = bank(Host::new(), &[]);
    let forged = host.grain::<Account>("bob").receive("alice".into(), 100);
    assert_eq!(forged.unwrap_err().code(), "internal_method");
}

#[test]
fn the_total_is_exact_whatever_fails() {
    const OWNERS: [&str; 3] = ["alice", "bob", "carol"];
    seeds(0..200, |host| {
        let host = bank(host, &OWNERS.map(|owner| (owner, 100)));
        let break_one = || {
            let failures = [
                "mailbox_full".into(),
                Fail::Trap,
                Fail::ReplyLost,
                Fail::HostDies { after_calls: 1 },
            ];
            host.fail_next::<Account>(OWNERS[host.choose(3)], failures[host.choose(4)].clone());
        };
        break_one();
        // In a cycle, at the same time, and without idempotency keys or retries.
        let ctx = host.outside();
        let transfer = |from: usize| {
            ctx.prepare::<Account>(OWNERS[from])
                .transfer(OWNERS[(from + 1) % 3].into(), 30)
        };
        let _ = ctx.all([0, 1, 2].map(transfer));
        break_one();
        host.settle();
        let accounts = OWNERS.map(|key| {
            host.state(key, |account: &Account| (account.balance, account.in_doubt))
                .unwrap()
        });
        assert_eq!(accounts.iter().map(|(balance, _)| balance).sum::<u64>(), 300);
        assert_eq!(accounts.map(|(_, in_doubt)| in_doubt), [0; 3]);
    });
}

#[test]
fn each_transfer_arrives_once_although_hosts_crash() {
    simulate(0..100, |host| {
        let host = bank(host, &[("alice", 100), ("bob", 100)]);
        let transfer = |from: &str, to: &str, amount| host.prepare::<Account>(from).transfer(to.into(), amount);
        let replies = (host.outside()).all([transfer("alice", "bob", 30), transfer("bob", "alice", 5)]);
        assert_eq!(replies, [Ok(70), Ok(95)]);
        host.advance(Duration::from_secs(5));
        assert_eq!([account(&host, "alice"), account(&host, "bob")], [(75, 0), (125, 0)]);
    });
}
