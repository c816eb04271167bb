//! What a scenario can do and see. A grain is named `TYPE/KEY`, a method `TYPE/KEY/METHOD` and a task `TYPE/KEY/ID`.
//!
//! A method that a scenario does not expect to fail panics if it does.

use std::fmt::Debug;
use std::time::Duration;

use granary_core::system::Resolution;
use granary_tests::wait::PATIENCE;
use serde_json::{Value, json};

use crate::hosts::Hosts;

/// The status and body with which the server of [`World::serve`] normally answers.
pub(crate) const RESPONSE: (u16, &str) = (201, "ok");

/// The same for a path that has had so many requests. `/busy/N` refuses the first N.
pub(crate) fn response(path: &str, earlier: usize) -> (u16, &'static str) {
    match path.strip_prefix("/busy/") {
        Some(count) if earlier < count.parse().unwrap() => (500, "later"),
        _ => RESPONSE,
    }
}

pub(crate) type Scenario = fn(&mut dyn World);
pub(crate) type Reply = Result<Value, Failure>;

/// Grains with no type deployed yet, and a client with service rights.
pub(crate) trait World {
    /// Deploys one of this repository's guests by its crate's name, also as a breaking change. Grains are upgraded
    /// before their next turn.
    fn deploy(&mut self, guest: &str);
    /// Deploys a guest and upgrades all grains at once.
    fn deploy_now(&mut self, guest: &str);
    /// Crashes all hosts, and starts them again.
    fn crash(&mut self);
    /// The time since the world began.
    fn elapsed(&self) -> Duration;
    /// Lets a little time pass, in a wait that has lasted this long.
    fn pause(&self, waited: Duration);
    /// For assertions on what the engine does not have: metrics, logs and the command line. `None` in virtual time.
    fn hosts(&self) -> Option<&Hosts>;

    /// Calls a method, with an idempotency key or without. For a task it returns the result.
    fn invoke(&self, method: &str, args: Value, key: Option<&str>) -> Reply;
    /// Sends a message.
    fn send(&self, method: &str, args: Value);
    fn delete(&self, grain: &str);
    fn exists(&self, grain: &str) -> bool;
    /// The keys of a type's grains, in order.
    fn keys(&self, kind: &str) -> Vec<String>;
    fn effects(&self, grain: &str) -> Effects;
    fn set_paused(&self, grain: &str, is_paused: bool);
    /// Retries the dead letters of a type or a grain.
    fn retry(&self, target: &str, options: &Resolution) -> Retried;

    /// Starts a task, and returns its name.
    fn start(&self, method: &str, args: Value) -> String;
    /// The state of each task of a grain, by its name.
    fn tasks(&self, grain: &str) -> Vec<(String, String)>;
    /// `None` until the task has ended.
    fn try_result(&self, task: &str) -> Option<Reply>;
    fn cancel(&self, task: &str);
    fn kill(&self, task: &str);

    /// Starts a stalled or paused task again, and lets it repeat its effects.
    fn rerun(&self, task: &str);

    /// Holds a grain's new tasks back until those that keep it on its old code have ended.
    fn drain(&self, grain: &str);

    /// Lets a type send requests to the world's HTTP server, and returns its origin.
    fn serve(&self, kind: &str) -> String;
    /// How many requests for a path that server has received.
    fn request_count(&self, path: &str) -> usize;
    /// The first page of a lookup.
    fn find(&self, kind: &str, index: &str, lookup: Value) -> Value;

    // The test host's API for the rest is generic over the guest, so each is for the one guest that has the feature.

    /// Subscribes to a topic of a `courier`. The function waits for the next event.
    fn subscribe(&self, key: &str, topic: &str) -> Box<dyn FnMut() -> Value + '_>;
    /// Opens a WebSocket to a `portal` under this name.
    fn connect(&self, key: &str, name: &str) -> Box<dyn Socket + '_>;
    /// Delivers a signed GitHub webhook to a `portal`, and returns the status.
    fn webhook(&self, key: &str, id: &str, body: Value) -> u16;
}

/// The client's end of a WebSocket.
pub(crate) trait Socket {
    fn send(&mut self, text: &str);
    /// Waits for the next message, which must be a text.
    fn receive(&mut self) -> String;
    /// Waits for the grain to close the socket, and returns the code and reason.
    fn closed(&mut self) -> (u16, String);
}

/// The fields of a problem document.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: u16,
    pub(crate) code: String,
    pub(crate) detail: String,
    pub(crate) committed: String,
    pub(crate) retryable: bool,
    /// The guest's own error.
    pub(crate) error: Value,
}

/// A grain's committed effects.
#[derive(Debug)]
pub(crate) struct Effects {
    /// The arguments of each schedule, in the order of their names.
    pub(crate) schedules: Vec<Value>,
    pub(crate) message_count: u64,
    /// The arguments of the first pending messages.
    pub(crate) messages: Vec<Value>,
    pub(crate) request_count: u64,
    pub(crate) dead_letters: Vec<DeadLetter>,
}

#[derive(Debug)]
pub(crate) struct DeadLetter {
    pub(crate) id: u64,
    pub(crate) code: String,
    pub(crate) detail: String,
    pub(crate) schedule: Option<String>,
    /// The grain that has sent it.
    pub(crate) sender: Option<String>,
    /// For each call that its attempts have made, whether it has failed.
    pub(crate) failed_calls: Vec<bool>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Retried {
    All,
    SomeNeedForce,
}

impl dyn World + '_ {
    /// The value of a call that must succeed.
    #[track_caller]
    pub(crate) fn call(&self, method: &str, args: Value) -> Value {
        self.invoke(method, args, None).unwrap()
    }

    /// The value of a method without arguments.
    #[track_caller]
    pub(crate) fn read(&self, method: &str) -> Value {
        self.call(method, json!([]))
    }

    /// The failure of a call, which must have this status and code.
    #[track_caller]
    pub(crate) fn fail(&self, method: &str, args: Value, expected: (u16, &str)) -> Failure {
        failure(self.invoke(method, args, None), expected)
    }

    /// Lets time pass until `ask` has an answer. `what` completes "waited in vain until".
    #[track_caller]
    pub(crate) fn until<T>(&self, what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
        let began = self.elapsed();
        loop {
            if let Some(answer) = ask() {
                return answer;
            }
            let waited = self.elapsed() - began;
            assert!(waited < PATIENCE, "waited in vain until {what}");
            self.pause(waited);
        }
    }

    /// Lets time pass until `ask` returns `expected`.
    #[track_caller]
    pub(crate) fn until_equal<T: PartialEq + Debug>(&self, expected: T, mut ask: impl FnMut() -> T) {
        let began = self.elapsed();
        loop {
            let answer = ask();
            if answer == expected {
                return;
            }
            let waited = self.elapsed() - began;
            assert!(waited < PATIENCE, "waited in vain for {expected:?}: it is {answer:?}");
            self.pause(waited);
        }
    }

    /// Lets time pass until a method without arguments returns `expected`.
    #[track_caller]
    pub(crate) fn until_read(&self, method: &str, expected: Value) {
        self.until_equal(expected, || self.read(method));
    }

    /// Waits until all of a grain's messages are acknowledged. None of them can arrive afterwards.
    #[track_caller]
    pub(crate) fn until_drained(&self, grain: &str) {
        self.until_equal(0, || self.effects(grain).message_count);
    }

    /// Waits until a grain has a dead letter, and returns its first.
    #[track_caller]
    pub(crate) fn until_dead(&self, grain: &str) -> DeadLetter {
        let first = || self.effects(grain).dead_letters.into_iter().next();
        self.until("there is a dead letter", first)
    }

    /// Waits for a task to end.
    #[track_caller]
    pub(crate) fn result(&self, task: &str) -> Reply {
        self.until("the task has ended", || self.try_result(task))
    }

    /// Retries dead letters, none of which may need force.
    #[track_caller]
    pub(crate) fn retry_all(&self, target: &str) {
        assert_eq!(self.retry(target, &Resolution::default()), Retried::All);
    }
}

/// Asserts that a reply is a failure with this status and code.
#[track_caller]
pub(crate) fn failure(reply: Reply, expected: (u16, &str)) -> Failure {
    let failure = reply.unwrap_err();
    assert_eq!((failure.status, &*failure.code), expected, "{failure:?}");
    failure
}
