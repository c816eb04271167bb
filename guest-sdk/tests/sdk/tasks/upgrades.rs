//! Tasks during upgrades.

use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

use super::grains::SECOND;

macro_rules! revision {
    ($name:ident, $version:literal, $own:ident, $own_task:ident) => {
        #[derive(Default, Serialize, Deserialize)]
        pub struct $name {
            ticks: Vec<(u32, u32)>,
        }

        #[grain(name = "clock")]
        impl $name {
            #[read]
            pub fn version(&self) -> u32 {
                $version
            }

            #[task]
            pub async fn nap(task: Task<Self>) -> Result<u32, WaitError> {
                task.sleep(10 * SECOND).await.map(|()| $version)
            }

            /// Unlike a read, this waits behind earlier messages.
            pub fn version_in_order(&mut self) -> u32 {
                $version
            }

            pub fn $own(&mut self) -> u32 {
                $version
            }

            #[task]
            pub async fn ask(task: Task<Self>) -> Result<u32, CallError> {
                task.sleep(SECOND).await?;
                task.grain::<Self>(task.key()).$own().await
            }

            #[task]
            pub async fn $own_task(_task: Task<Self>) -> u32 {
                $version
            }

            /// After a second, calls the first of `keys`, which passes the call on to the next. Returns the value or the
            /// error's code of `method` at the last.
            #[task]
            pub async fn relay(task: Task<Self>, keys: Vec<String>, method: String) -> Result<String, CallError> {
                task.sleep(SECOND).await?;
                if keys.len() > 1 {
                    return task
                        .grain::<Self>(&keys[0])
                        .relay(keys[1..].to_vec(), method)
                        .await;
                }
                let reply = task
                    .run(Call::<u32>::new("clock", &keys[0], &method, &[(); 0]))
                    .await;
                Ok(reply.map_or_else(|error| error.code().to_owned(), |value| value.to_string()))
            }

            /// Sends a message that only the new code takes, and then makes a call that waits behind it.
            #[task]
            pub async fn overtake(task: Task<Self>, key: String, pause: u32) -> Result<u32, CallError> {
                task.sleep(SECOND).await?;
                let message = Call::<u32>::new("clock", &key, "only_new", &[(); 0]);
                task.send_call(message, std::time::Duration::ZERO).unwrap();
                if pause > 0 {
                    task.sleep(pause * SECOND).await?;
                }
                task.grain::<Self>(&key).version_in_order().await
            }

            /// Marks the wait of this name as a restart point.
            #[task]
            pub async fn race(task: Task<Self>, mark: String) -> Result<u32, WaitError> {
                let (never, done) = (task.until(|_| false), ("none",));
                match &*mark {
                    "condition" => task.timeout(SECOND, never.restart_with(done)).await??,
                    "timer" => task.timeout(SECOND, never).restart_with(done).await??,
                    "early timer" => {
                        task.timeout(SECOND, task.sleep(2 * SECOND))
                            .restart_with(done)
                            .await??
                    }
                    "late timer" => {
                        task.timeout(2 * SECOND, task.sleep(SECOND))
                            .restart_with(done)
                            .await??
                    }
                    _ => {}
                }
                Ok($version)
            }

            #[task]
            pub async fn tick(task: Task<Self>, mut count: u32) -> Result<(), WaitError> {
                loop {
                    task.with(|clock| clock.ticks.push(($version, count)));
                    count += 1;
                    task.sleep(SECOND).restart_with((count,)).await?;
                }
            }
        }
    };
}

revision!(Old, 1, only_old, old_task);
revision!(New, 2, only_new, new_task);

#[test]
fn a_waiting_task_finishes_on_its_code_and_then_its_grain_is_upgraded() {
    let host = Host::new().with::<Old>();
    let task = host.start(host.prepare::<Old>("a").nap()).unwrap();
    assert_eq!(host.upgrade::<New>()["a"].code.as_deref(), Some("held_back"));
    host.advance(9 * SECOND);
    assert_eq!(host.grain::<New>("a").version(), Ok(1));
    host.advance(SECOND);
    assert_eq!((task.result(), host.grain::<New>("a").version()), (Some(Ok(1)), Ok(2)));
}

#[test]
fn a_task_at_a_restart_point_continues_on_the_new_code() {
    let host = Host::new().with::<Old>();
    let task = host.start(host.prepare::<Old>("a").tick(0)).unwrap();
    host.advance(SECOND);
    assert!(host.upgrade::<New>().is_empty());
    host.advance(SECOND);
    let ticks = host.state("a", |clock: &New| clock.ticks.clone());
    assert_eq!(
        ticks.unwrap(),
        [(1, 0), (1, 1), (2, 2)],
        "the sleep lasts as long as before"
    );
    assert_eq!(host.tasks::<New>("a")[0].id(), task.id());
}

#[test]
fn a_marked_timer_counts_only_if_no_other_wait_could_end_before_it() {
    let host = Host::new().with::<Old>();
    let [condition, early, ..] = ["condition", "early timer", "late timer", "timer"]
        .map(|mark| host.start(host.prepare::<Old>(mark).race(mark.into())).unwrap());
    let held_back: Vec<String> = host.upgrade::<New>().into_keys().collect();
    assert_eq!(held_back, ["late timer", "timer"]);
    assert_eq!((condition.result(), early.result()), (Some(Ok(2)), None));
    host.tasks::<Old>("timer")[0].kill();
    host.advance(SECOND);
    assert_eq!(early.result(), Some(Ok(2)));
}

#[test]
fn cancelling_a_restarted_task_starts_it_at_once_and_fails_its_first_wait() {
    let host = Host::new().with::<Old>();
    let task = host.start(host.prepare::<Old>("a").tick(0)).unwrap();
    assert!(host.upgrade::<New>().is_empty());
    task.cancel();
    assert!(task.result().unwrap().unwrap_err().is_cancelled());
    let ticks = host.state("a", |clock: &New| clock.ticks.clone());
    assert_eq!(ticks.unwrap(), [(1, 0), (2, 1)]);
}

#[test]
fn a_task_calls_its_own_grain_on_the_running_revision() {
    let host = Host::new().with::<Old>();
    let task = host.start(host.prepare::<Old>("a").ask()).unwrap();
    assert!(host.upgrade::<New>().contains_key("a"));
    host.advance(SECOND);
    assert_eq!(task.result(), Some(Ok(1)));
}

#[test]
fn calls_that_need_the_new_code_wait_for_it() {
    let host = Host::new().with::<Old>();
    host.start(host.prepare::<Old>("a").nap()).unwrap();
    assert!(host.upgrade::<New>().contains_key("a"));
    let relay = |method: &str| host.start(host.prepare::<New>(method).relay(vec!["a".into()], method.into()));
    let relays = ["only_new", "new_task"].map(|method| relay(method).unwrap());
    let started = host.start(host.prepare::<New>("a").new_task()).unwrap();
    host.advance(9 * SECOND);
    assert!(relays.iter().all(|relay| relay.result().is_none()) && started.result().is_none());
    host.advance(SECOND);
    assert_eq!(started.result(), Some(Ok(2)));
    assert!(relays.iter().all(|relay| relay.result() == Some(Ok("2".into()))));
}

#[test]
fn a_call_that_would_wait_for_its_own_caller_fails() {
    for method in ["only_new", "new_task"] {
        let host = Host::new().with::<Old>();
        let relay = |key: &str, keys: &[&str]| {
            let keys = keys.iter().map(|key| (*key).to_owned()).collect();
            host.start(host.prepare::<Old>(key).relay(keys, method.into())).unwrap()
        };
        let tasks = [
            relay("parent", &["child", "parent"]),
            relay("b", &["a"]),
            relay("a", &["b"]),
        ];
        host.upgrade::<New>();
        host.advance(2 * SECOND);
        assert_eq!(
            tasks.map(|task| task.result().unwrap().unwrap()),
            ["deadlock", "2", "deadlock"],
            "{method}"
        );
    }
}

#[test]
fn a_message_that_holds_up_a_call_of_a_cycle_becomes_a_dead_letter() {
    for (pairs, pause) in [
        (&[("a", "a")][..], 0),
        (&[("a", "a")], 1),
        (&[("a", "b"), ("b", "a")], 1),
    ] {
        let host = Host::new().with::<Old>();
        let start = |(key, to): &(&str, &str)| host.start(host.prepare::<Old>(*key).overtake((*to).into(), pause));
        let tasks: Vec<_> = pairs.iter().map(|pair| start(pair).unwrap()).collect();
        host.upgrade::<New>();
        host.advance(2 * SECOND);
        assert!(
            tasks.iter().all(|task| matches!(task.result(), Some(Ok(_)))),
            "{pairs:?}"
        );
        let codes: Vec<_> = host.dead_letters().into_iter().map(|letter| letter.code).collect();
        assert_eq!(codes, ["deadlock"], "{pairs:?}");
        assert_eq!(host.take_failures().len(), 1);
    }
}

#[test]
fn a_message_outside_a_cycle_waits_for_the_upgrade_with_the_call_behind_it() {
    let host = Host::new().with::<Old>();
    host.start(host.prepare::<Old>("b").nap()).unwrap();
    let task = host.start(host.prepare::<Old>("a").overtake("b".into(), 1)).unwrap();
    host.upgrade::<New>();
    host.advance(10 * SECOND);
    assert_eq!((task.result(), host.dead_letters()), (Some(Ok(2)), Vec::new()));
}

#[test]
fn a_cycle_of_any_length_fails_one_call() {
    for method in ["only_new", "new_task"] {
        let host = Host::new().with::<Old>();
        let relay = |key: &str, keys: &[&str]| {
            let keys = keys.iter().map(|key| (*key).to_owned()).collect();
            host.start(host.prepare::<Old>(key).relay(keys, method.into())).unwrap()
        };
        let tasks = [relay("a", &["b"]), relay("b", &["c"]), relay("c", &["x", "y", "a"])];
        host.upgrade::<New>();
        host.advance(10 * SECOND);
        let results = tasks.map(|task| task.result().unwrap().unwrap());
        assert_eq!(results, ["2", "2", "deadlock"], "{method}");
    }
}
