//! The host that guest crates test with, `granary-testkit`: typed clients, a crash, and what is shown of failures.

use granary_testkit::Host;
use granary_tests::built;
use plain_types::sync_bank::Account;

fn bank() -> Host {
    let host = Host::start_from(built::granary());
    host.deploy_module(built::module("sync-bank"));
    assert_eq!(host.grain::<Account>("alice").deposit(100), Ok(100));
    host
}

#[test]
fn smoke_a_typed_client_goes_on_after_a_kill() {
    let host = bank();
    let alice = host.grain::<Account>("alice");
    assert_eq!(alice.transfer("bob".into(), 30), Ok(70));
    host.kill();
    assert_eq!(alice.balance().unwrap_err().code(), "no_quorum");
    host.restart();
    assert_eq!(alice.balance(), Ok(70));
    assert_eq!(host.grain::<Account>("bob").balance(), Ok(30));
}

#[test]
fn a_repeat_after_a_kill_has_no_second_effect() {
    let host = bank();
    let pay = || {
        let ctx = host.idempotent("payment-of-the-test-kit");
        ctx.grain::<Account>("alice").transfer("bob/ü".into(), 30)
    };
    assert_eq!(pay(), Ok(70));
    host.kill();
    host.restart();
    assert_eq!(pay(), Ok(70));
    assert_eq!(host.grain::<Account>("bob/ü").balance(), Ok(30));
}

#[test]
fn errors_arrive_as_their_own_type() {
    let host = bank();
    let ctx = host.outside();
    let calls = [50, 500].map(|amount| ctx.prepare::<Account>("alice").withdraw(amount));
    let [taken, refused] = ctx.all(calls);
    assert_eq!(taken, Ok(50));
    let refused = refused.unwrap_err();
    assert_eq!(refused.to_string(), "Insufficient funds.");
    let own = format!("{refused:?}");
    assert!(own.starts_with("Guest(InsufficientFunds { balance: "), "{own}");
}

#[test]
fn what_grains_log_is_there_for_the_test() {
    let host = Host::start_from(built::granary());
    host.deploy_module(built::module("probe"));
    let ctx = host.outside();
    ctx.call_raw("probe", "a", "log", br#"["warn", "it creaks"]"#).unwrap();
    ctx.call_raw("probe", "b", "fail", br#"["no"]"#).unwrap_err();
    let logs: Vec<String> = host
        .logs()
        .iter()
        .map(|(level, text)| format!("{level} {text}"))
        .collect();
    assert_eq!(logs, ["WARN it creaks"]);
}
