//! The life of a workflow's grain, and the calls that repeat its start.

use granary_sdk::access::User;
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

use super::grains::SECOND;

#[derive(Default, Serialize, Deserialize)]
pub struct Run {
    is_started: bool,
}

#[grain(workflow, delete_after = "1m")]
impl Run {
    #[task]
    pub async fn run(task: Task<Self>) -> Result<(), CallError> {
        task.with(|run| run.is_started = true);
        task.grain::<Self>(task.key()).part().await
    }

    #[task]
    #[internal]
    pub async fn part(task: Task<Self>) -> Result<(), WaitError> {
        task.sleep(100 * SECOND).await
    }

    /// Ends at once, and leaves `part` running.
    #[task]
    pub async fn leave(task: Task<Self>) -> Result<(), CallError> {
        task.with(|run| run.is_started = true);
        Ok(task.send::<Self>(task.key()).part()?)
    }

    #[task]
    #[users]
    pub async fn count(task: Task<Self>, from: u32) -> Result<u32, WaitError> {
        if from < 3 {
            task.sleep(SECOND).restart_with((from + 1,)).await?;
        }
        Ok(from)
    }

    /// Awaits the workflow of another key.
    #[task]
    pub async fn follow(task: Task<Self>, key: String, from: u32) -> Result<u32, CallError> {
        task.grain::<Self>(key).count(from).await
    }

    #[task]
    pub async fn again(task: Task<Self>, how: String) -> Result<(), CallError> {
        let last = "stop".to_owned();
        match &*how {
            "send" => task.send::<Self>(task.key()).again(last)?,
            "schedule" => task.schedule::<Self>("later").after(SECOND).again(last)?,
            "await" => task.grain::<Self>(task.key()).again(last).await?,
            _ => {}
        }
        Ok(())
    }
}

fn run(key: &str) -> RunCalls {
    Run::calls(key.to_owned())
}

#[test]
fn a_workflow_runs_once_and_is_deleted_after_its_delay() {
    let host = Host::new().with::<Run>();
    let start = || host.start(host.prepare::<Run>("a").run());
    let is_started = || host.state("a", |run: &Run| run.is_started);
    let task = start().unwrap();
    host.advance(159 * SECOND);
    assert_eq!((task.result(), is_started()), (Some(Ok(())), Some(true)));
    assert_eq!(start().unwrap().id(), task.id());
    host.advance(SECOND);
    assert_eq!(is_started(), None);
    assert_ne!(start().unwrap().id(), task.id());
}

#[test]
fn a_task_that_outlasts_the_delay_keeps_the_grain_until_it_ends() {
    let host = Host::new().with::<Run>();
    host.start(run("a").leave()).unwrap();
    host.advance(99 * SECOND);
    assert_eq!(host.tasks::<Run>("a").len(), 1);
    // A host looks again each minute.
    host.advance(21 * SECOND);
    assert_eq!(host.state("a", |run: &Run| run.is_started), None);
}

#[test]
fn only_the_first_call_attaches_even_after_a_restart() {
    let host = Host::new().with::<Run>();
    let task = host.start(run("a").count(0)).unwrap();
    for _ in 0..2 {
        assert_eq!(host.start(run("a").count(0)).unwrap().id(), task.id());
        assert_eq!(host.start(run("a").count(1)).unwrap_err().code(), "task_exists");
        assert_eq!(host.start(run("a").run()).unwrap_err().code(), "task_exists");
        assert!(host.upgrade::<Run>().is_empty());
    }
    host.advance(2 * SECOND);
    assert_eq!(task.result(), Some(Ok(1)));
}

#[test]
fn a_user_attaches_only_to_their_own_run() {
    let host = Host::new().with::<Run>();
    let start = |user| host.start_as(&host.user(User::new(user)), run("a").count(0));
    let id = start("alice").unwrap().id();
    assert_eq!(start("alice").unwrap().id(), id);
    assert_eq!(start("bob").unwrap_err().code(), "task_exists");
    assert_eq!(host.start(run("a").count(0)).unwrap().id(), id);
}

#[test]
fn every_task_that_attaches_gets_the_outcome() {
    let host = Host::new().with::<Run>();
    let follow = |key, from| host.start(run(key).follow("a".into(), from)).unwrap();
    let early = [follow("b", 2), follow("c", 2)];
    host.advance(SECOND);
    assert_eq!(early.map(|task| task.result()), [Some(Ok(2)), Some(Ok(2))]);
    assert_eq!(follow("late", 2).result(), Some(Ok(2)));
    assert_eq!(follow("other", 1).result().unwrap().unwrap_err().code(), "task_exists");
}

#[test]
fn a_cancelled_caller_spares_a_run_that_others_await() {
    let host = Host::new().with::<Run>();
    let [cancelled, other] = ["b", "c"].map(|key| host.start(run(key).follow("a".into(), 2)).unwrap());
    host.settle();
    cancelled.cancel();
    host.advance(SECOND);
    assert_eq!(other.result(), Some(Ok(2)));
}

#[test]
fn a_workflow_may_await_its_own_method_but_not_send_or_schedule_it() {
    for (how, expected) in [
        ("send", &["task_exists"][..]),
        ("schedule", &["task_exists"]),
        ("await", &[]),
    ] {
        let host = Host::new().with::<Run>();
        let task = host.start(run("a").again(how.into())).unwrap();
        host.advance(SECOND);
        let codes: Vec<String> = host.dead_letters().into_iter().map(|letter| letter.code).collect();
        assert_eq!(codes, expected, "{how}");
        assert_eq!(task.result(), Some(Ok(())));
    }
}

#[test]
fn a_refused_start_leaves_the_key_free() {
    let host = Host::new().with::<Run>();
    let refused = host.start(Call::<u32>::new("run", "a", "count", &("three",)));
    assert_eq!(refused.unwrap_err().code(), "bad_arguments");
    assert_eq!(host.start(run("a").count(3)).unwrap().result(), Some(Ok(3)));
}
