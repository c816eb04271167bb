//! A host for a grain crate's own tests: `cargo test`, natively, without a Granary host.
//!
//! ```
//! # use granary_sdk::prelude::*;
//! # #[derive(Default, Serialize, Deserialize)]
//! # pub struct Counter { value: i64 }
//! # #[grain]
//! # impl Counter {
//! #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
//! # }
//! let host = granary_sdk::testing::Host::new().with::<Counter>();
//! assert_eq!(host.grain::<Counter>("alice").add(5), Ok(5));
//! host.fail_next::<Counter>("alice", "mailbox_full");
//! assert!(host.grain::<Counter>("alice").add(5).is_err());
//! ```
//!
//! As on a real host, arguments and replies travel as JSON, and a grain's state is made at its first call. Calls that
//! wait for each other in a circle get `deadlock`, and a panic leaves no trace in its grain. There are no limits but
//! the depth of calls and those of effects, no deadlines and no durability here.
//!
//! - [`Host::new`] makes calls in order. [`seeds`] runs a test with many orders of calls that overlap.
//! - [`Fail`] names what can go wrong with a call; [`Host::advance`] lets time pass.
//! - [`Host::settle`] delivers messages, and [`Host::respond`] answers HTTP requests.
//! - [`Host::take_events`] shows what a grain has published, and [`Host::join`] tells it about a user.
//! - [`Host::user`] calls as an end user.
//! - [`Host::upgrade`], [`load`], [`save`] and [`upgrade`] try new revisions.
//! - [`connect`] has typed clients call a host elsewhere, by a [`Transport`].
//!
//! A call passes through `link`, `caller` and `turn`. `schedule` says when, `catalog` keeps what the call changed, and
//! `journal` is shown when the test fails.

mod caller;
mod catalog;
mod effects;
mod fail;
mod host;
mod ids;
mod journal;
mod kind;
mod link;
mod name;
mod overlap;
mod random;
mod records;
mod revision;
mod schedule;
mod seeds;
mod stuck;
mod turn;
mod users;

pub use effects::DeadLetter;
pub use fail::Fail;
pub use host::Host;
pub use link::{Transport, connect};
pub use records::take_logs;
pub use revision::{load, save, upgrade};
pub use seeds::seeds;

pub(crate) use link::Link;
pub(crate) use records::write_log;
