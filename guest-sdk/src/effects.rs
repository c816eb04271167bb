//! One-way messages, schedules and events, and the HTTP requests that [tasks](crate::tasks::Task::fetch) make.
//!
//! **An effect is part of its turn's commit**, so it happens if and only if the turn's state change does. An error or a
//! panic discards it together with that change.
//!
//! | To | Use |
//! |---|---|
//! | Send a message to a grain | [`Context::send`](crate::Context::send) |
//! | Run a method later or repeatedly | [`Context::schedule`](crate::Context::schedule) |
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
//! use granary_sdk::effects::{EffectError, Request};
//! use granary_sdk::prelude::*;
//! use granary_sdk::tasks::Task;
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
//!     #[task]
//!     pub async fn probe(task: Task<Self>, url: String) -> Result<(), EffectError> {
//!         match task.fetch(Request::get(&url)).await {
//!             Ok(response) if response.is_success() => Ok(()),
//!             _ => task.send::<Monitor>("on-call").alert(url),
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
//! No caller waits for a **delivery**: a method that runs as a message or a schedule. Use `?` on its calls and effects.
//! Every failure undoes the method and its calls:
//!
//! | The delivery | Then |
//! |---|---|
//! | Meets a transient failure, such as `overloaded` | Retried for an hour, or `retry_for` |
//! | Returns an error | A dead letter. A repeating schedule logs an application error, and runs again as planned |
//! | Panics, or has a callee that panics | Tried five times |
//!
//! A delivery that runs out of retries becomes a dead letter too, which an operator can retry. Later messages of the
//! same sender wait during the retries. A [non-atomic](macro@crate::non_atomic#deliveries) method has its own rules.

mod error;
mod events;
mod message;
pub(crate) mod request;
mod response;
mod schedule;
pub(crate) mod sink;

pub use error::EffectError;
pub use message::Message;
pub use request::{Header, Request};
pub use response::{FetchError, FetchResult, Response};
pub use schedule::{NewSchedule, Schedule, Timed};

pub(crate) use response::find_header;
pub(crate) use schedule::Timing;

use std::time::Duration;

/// Rounds up, so that nothing happens before its time.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
