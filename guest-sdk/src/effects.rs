//! One-way messages, schedules, outgoing HTTP requests and events.
//!
//! **An effect is part of its turn's commit**, so it happens if and only if the turn's state change does. A panic
//! discards the turn's effects. Returning `Err` keeps them [whenever it keeps the
//! state](#failures-of-the-receiving-method).
//!
//! | To | Use |
//! |---|---|
//! | Send a message to a grain | [`Context::send`](crate::Context::send) |
//! | Run a method later or repeatedly | [`Context::schedule`](crate::Context::schedule) |
//! | Make an HTTP request | [`Context::fetch`](crate::Context::fetch) |
//! | Publish an event | [`Context::publish`](crate::Context::publish) |
//! | Delete the grain | [`Context::delete_self`](crate::Context::delete_self) |
//!
//! Effects are refused with an [`EffectError`] in `#[read]` methods, during upgrades, and in volatile and stateless
//! types. Only [ephemeral events](crate::Context::publish_ephemeral) are also allowed in reads and volatile types.
//!
//! This monitor probes a URL every minute, and sends an alert when a probe fails:
//!
//! ```
//! use std::time::Duration;
//!
//! use granary_sdk::effects::{EffectError, FetchResult, Request};
//! use granary_sdk::prelude::*;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Monitor {
//!     alerts: Vec<String>,
//! }
//!
//! #[grain]
//! impl Monitor {
//!     pub fn watch(&mut self, ctx: &Context, url: String) -> Result<(), EffectError> {
//!         ctx.schedule::<Self>("probe").every(Duration::from_secs(60)).probe(url)
//!     }
//!
//!     #[internal]
//!     pub fn probe(&mut self, ctx: &Context, url: String) -> Result<(), EffectError> {
//!         ctx.fetch::<Self>(Request::get(&url)).probed(url)?;
//!         Ok(())
//!     }
//!
//!     #[callback]
//!     pub fn probed(&mut self, ctx: &Context, url: String, result: FetchResult) -> Result<(), EffectError> {
//!         match result {
//!             Ok(response) if response.is_success() => Ok(()),
//!             _ => ctx.send::<Monitor>("on-call").alert(url),
//!         }
//!     }
//!
//!     #[internal]
//!     pub fn alert(&mut self, url: String) {
//!         self.alerts.push(url);
//!     }
//! }
//! # let host = granary_sdk::testing::Host::new().with::<Monitor>();
//! # host.grain::<Monitor>("site").watch("https://site.example/".into()).unwrap();
//! # host.advance(Duration::from_secs(60));
//! # host.respond(|_| Ok(granary_sdk::effects::Response::new(500, "")));
//! # assert_eq!(host.state("on-call", |monitor: &Monitor| monitor.alerts.len()), Some(1));
//! ```
//!
//! # Failures of the receiving method
//!
//! No caller waits for a **delivery**: a method that runs as a message, schedule or callback. In
//! [edition 2](crate#editions), use `?` on its calls and effects. The host acts on the
//! [cause](crate::GrainError#the-cause-of-an-error) of the error:
//!
//! | The delivery ends with | The turn | Then |
//! |---|---|---|
//! | A transient failure, such as `overloaded` or a callee's `trap` | Rolled back | Retried for an hour, or `retry_for` |
//! | A final failure, such as `bad_schedule` or a callee's own error | Rolled back | A dead letter |
//! | An error of `activate`'s own | Rolled back | A dead letter |
//! | An error of the method's own | Committed | Logged and counted |
//! | A panic | Rolled back | Tried five times; like a transient failure if it directly follows one |
//!
//! A delivery that runs out of retries becomes a dead letter too, which an operator can retry. Later messages of the
//! same sender wait during the retries. A retry does not repeat the calls that took effect: it gets their recorded
//! replies. It must make those calls again, with the same arguments and before any other writing call, or it becomes a
//! dead letter with the code `partly_applied`.
//!
//! In [edition 3](crate#edition-3), the method's own error is rolled back too, and makes a dead letter.
//!
//! In edition 1, every `Err` commits and is only logged. Panic instead when a delivery cannot finish its work.

mod error;
mod events;
mod fetch;
mod message;
pub(crate) mod request;
mod response;
mod schedule;
pub(crate) mod sink;

pub use error::EffectError;
pub use fetch::{Fetch, RequestId};
pub use message::Message;
pub use request::{Header, Request};
pub use response::{FetchError, FetchResult, Response};
pub use schedule::{NewSchedule, Schedule, Timed};

pub(crate) use schedule::Timing;

use std::time::Duration;

/// Rounds up, so that nothing happens before its time.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
