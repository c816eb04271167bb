//! What a grain does on its own: one-way messages, schedules, outgoing HTTP and events.
//!
//! **An effect is part of its turn's commit**, so it happens if and only if the turn's state change does. A panic
//! discards the turn's effects. Returning `Err` keeps them, as it keeps the state.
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
//! ```
//!
//! The entry points are methods of [`Context`](crate::Context): `send`, `schedule`, `fetch`, `publish` and those next to them.
//! Effects are refused in a `#[read]` method and in volatile and stateless types.

mod error;
mod events;
mod fetch;
mod message;
mod request;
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
