//! Durable tasks: `async` methods that can wait for days, and survive crashes and restarts.
//!
//! A suspended future is part of the grain's memory, which is durable. Nothing is replayed, so a task can use the
//! clock, random numbers and any library.
//!
//! ```
//! use std::time::Duration;
//!
//! use granary_sdk::prelude::*;
//! use granary_sdk::tasks::{Task, WaitError};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Expense {
//!     reminders: u32,
//! }
//!
//! #[grain]
//! impl Expense {
//!     /// Waits for an approval, with a reminder each day, and returns who gave it.
//!     #[task]
//!     pub async fn submit(task: Task<Self>) -> Result<String, WaitError> {
//!         loop {
//!             match task.timeout(Duration::from_secs(86_400), task.signal("approve")).await {
//!                 Err(error) if error.is_timeout() => task.with(|expense| expense.reminders += 1),
//!                 approval => return approval?,
//!             }
//!         }
//!     }
//!
//!     #[signal]
//!     pub fn approve(&mut self, _manager: String) {}
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Expense>();
//! let task = host.start(host.prepare::<Expense>("e1").submit()).unwrap();
//! host.advance(Duration::from_secs(2 * 86_400));
//! host.grain::<Expense>("e1").approve("carol".into()).unwrap();
//! assert_eq!(task.result(), Some(Ok("carol".into())));
//! assert_eq!(host.state("e1", |expense: &Expense| expense.reminders), Some(2));
//! ```
//!
//! # Steps
//!
//! The code between two suspensions is a **step**. Each step is one turn, which commits its changes, its effects and
//! the waits that it has begun. Other calls and tasks run between steps. A panic rolls back one step, which the host
//! retries; if it keeps failing, the task is paused. An error that the task returns is its outcome, and rolls back
//! nothing.
//!
//! An ordinary method starts a task with [`Context::send`](crate::Context::send) or a schedule, but cannot wait for it.
//! A client or another task can.
//!
//! # Failures
//!
//! A task ends when its code ends it, and anything that an operator can repair makes it wait. A callee's own
//! error and a server's response reach the task. After a callee's panic, an outage, or a missing type, origin or secret,
//! the host repeats the call or request and lists the task as stalled. [`PendingCall::retry_for`] says when to give up.
//!
//! # Concurrency
//!
//! The futures of [`Task`] work with any combinator that needs no runtime of its own, such as `join`, `select` and
//! `FuturesUnordered` of the `futures` crate. The tasks of one grain can also share that crate's channels and mutexes.
//! With `#[task(group = "name", limit = 3)]`, a grain runs at most that many of a group's tasks, and queues the others.
//! A future does nothing until it is polled, and dropping it withdraws its wait. Tokio's timers and I/O do not work.
//!
//! # Cancellation
//!
//! Cancelling a task makes its pending waits fail with an error for which [`WaitError::is_cancelled`] is true. The task
//! keeps running, so it can compensate, and its later waits work as usual.
//!
//! A call that has been sent is not interrupted, because compensation needs its outcome. If it succeeds, the task's
//! next wait fails instead. If it fails, the cancellation replaces its error, so that a retry loop can stop:
//! [`CallError::is_cancelled`](crate::CallError::is_cancelled) is true, the message includes the call's own code and
//! message, and [`committed`](crate::CallError::committed) still tells whether the callee has committed.
//!
//! [`Task::shield`] defers cancellation for any wait, and a shielded call keeps its own error. A task that waits only
//! for a channel or a mutex sees the cancellation at its next wait.
//!
//! A task that an operator kills does not continue. Its future is dropped in a turn of its own, so its destructors run
//! and release what it holds, such as a lock. If one of them panics, that turn is undone and logged.
//!
//! # Deploys
//!
//! A suspended task cannot move to new code, so its grain stays on the old revision until the task ends. A task that
//! never ends should mark a **restart point** with [`Sleep::restart_with`], at which an upgrade can start it again on
//! the new code. With `#[grain(workflow)]`, each run has a grain of its own, and so holds back no other.

mod cancel;
mod error;
mod event_stream;
#[allow(missing_docs, reason = "exported only through `__private`")]
pub(crate) mod executor;
mod futures;
pub(crate) mod handle;
#[cfg(feature = "http")]
mod handlers;
pub(crate) mod protocol;
mod response_stream;
mod scope;
#[cfg(test)]
mod tests;
mod wait;

pub use self::futures::{PendingCall, PendingFetch, Shield, Signal, Sleep, Timeout, Until};
pub use error::WaitError;
pub use event_stream::ServerEvent;
pub use handle::Task;
#[cfg(feature = "http")]
pub use handlers::SingleUseUrl;
pub use response_stream::{PendingStream, ResponseStream};
