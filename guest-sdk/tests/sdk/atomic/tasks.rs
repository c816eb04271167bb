//! Tasks beside methods that are undone.

use granary_sdk::Committed;
use granary_sdk::prelude::*;
use granary_sdk::tasks::Task;
use granary_sdk::testing::Host;

use super::grains::{Account, balances, bank};

#[test]
fn a_waiting_task_survives_undone_methods_and_gets_no_undone_signal() {
    let host = bank(Host::new());
    let task = host.start(host.prepare::<Account>("a").await_deposit()).unwrap();
    host.grain::<Account>("a").add(-101).unwrap_err();
    host.grain::<Account>("a").deposit(5000).unwrap_err();
    assert_eq!((task.result(), balances(&host, ["a"])), (None, [100]));
    host.grain::<Account>("a").deposit(5).unwrap();
    assert_eq!(task.result(), Some(Ok((5, 105))));
}

#[test]
fn a_step_that_returns_an_error_commits() {
    let host = bank(Host::new());
    let task = host.start(host.prepare::<Account>("a").add_in_a_step(-101)).unwrap();
    assert_eq!(task.result().unwrap().unwrap_err().committed(), Committed::Yes);
    assert_eq!(balances(&host, ["a"]), [-1]);
}

#[test]
fn a_panic_in_the_first_step_fails_the_start() {
    let host = bank(Host::new());
    let error = host.start(host.prepare::<Account>("a").add_in_a_step(0)).unwrap_err();
    assert_eq!(error.code(), "trap");
    assert!(host.tasks::<Account>("a").is_empty());
}

#[test]
fn each_call_of_a_task_is_a_transaction_whose_error_is_no_dead_letter() {
    let host = bank(Host::new());
    for (cents, outcome) in [(101, Some(Committed::No)), (10, None)] {
        let task = host.start(host.prepare::<Account>("clerk").collect("a".into(), cents));
        assert_eq!(task.unwrap().result(), Some(Ok(outcome)));
    }
    assert_eq!(balances(&host, ["a", "b"]), [90, 110]);
    assert_eq!(host.dead_letters(), []);
}

#[derive(Default, Serialize, Deserialize)]
pub struct Watcher;

#[grain]
impl Watcher {
    #[task]
    pub async fn look(task: Task<Self>) -> Option<i64> {
        task.grain::<Account>("a").balance().await.ok()
    }
}

#[test]
fn a_step_never_sees_the_outage_of_a_read() {
    let host = bank(Host::new()).with::<Watcher>();
    host.fail_next::<Account>("a", "mailbox_full");
    let task = host.start(host.prepare::<Watcher>("w").look()).unwrap();
    assert_eq!(task.result(), Some(Ok(Some(100))));
}
