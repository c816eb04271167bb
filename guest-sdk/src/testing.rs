//! Unit tests for grains, which run natively under `cargo test` and need no Granary host.
//!
//! ```
//! # use granary_sdk::prelude::*;
//! # #[derive(Default, Serialize, Deserialize)]
//! # pub struct Counter { value: i64 }
//! # #[grain]
//! # impl Counter {
//! #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
//! # }
//! use granary_sdk::testing::Host;
//!
//! let host = Host::new().with::<Counter>();
//! assert_eq!(host.grain::<Counter>("alice").add(5), Ok(5));
//! assert_eq!(host.state("alice", |counter: &Counter| counter.value), Some(5));
//! ```
//!
//! The test host runs the same engine as a real host, in memory and in virtual time. So arguments and replies are
//! encoded as JSON, a grain is initialized by its first call, a call cycle fails with `deadlock`, and a panic rolls
//! back the turn. It enforces the limits on call depth, effects and rows, but no memory limit or deadline, and it
//! persists nothing. Use the `granary-testkit` crate to test those.
//!
//! | To | Use |
//! |---|---|
//! | Make calls sequentially | [`Host::new`] |
//! | Explore interleavings of concurrent calls | [`seeds`] |
//! | Explore crashes, lost replies and repeated deliveries too | [`simulate`] |
//! | Inject failures and test retries | [`Host::fail_next`], [`Host::idempotent`] |
//! | Deliver messages and run schedules | [`Host::settle`], [`Host::advance`] |
//! | Expect a message or schedule to fail | [`Host::take_failures`], [`Host::dead_letters`] |
//! | Run tasks | [`Host::start`], [`Host::tasks`], [`Host::crash_at_every_await`] |
//! | Respond to HTTP requests | [`Host::respond`], [`Host::respond_stream`] |
//! | Send a request to an HTTP handler | `Host::request` and `Host::request_as`, with the feature `http` |
//! | Act while a handler's task runs, or post to its URL | `Host::start_request` and `Host::resume`, likewise |
//! | Open a WebSocket | `Host::connect` and `Host::connect_as`, likewise |
//! | Deliver a signed webhook | `Host::set_secret`, `Host::stripe_webhook` and its siblings, likewise |
//! | Upload a file, or read a blob | [`Host::upload`], [`Host::blob`], [`Host::set_blob_store_down`] |
//! | Look up rows | [`Host::find`] |
//! | Check events and logs | [`Host::take_events`], [`take_logs`] |
//! | Act as an end user or a visitor | [`Host::user`], [`Host::user_of`], [`Host::join`] |
//! | Test upgrades | [`Host::upgrade`], [`load`], [`save`], [`upgrade`] |
//! | Use typed clients with an external host | [`connect`] |

// `granary_local` drives the engine, and everything here only adapts. A test's call passes through `link` and `client`
// to the engine, which runs the `guest` on a `fiber`. Its own calls and effects return through `imports`. The
// `notebook` collects what the engine reports.

mod blobs;
mod client;
mod config;
mod effects;
mod errors;
mod events;
mod fail;
mod failures;
mod fiber;
mod functions;
mod guest;
#[cfg(feature = "http")]
mod handlers;
mod host;
mod ids;
mod imports;
mod kind;
mod link;
mod notebook;
mod records;
mod requests;
mod revision;
mod rows;
mod seeds;
mod streams;
mod stuck;
mod tasks;
mod tokens;
mod users;

pub use fail::Fail;
pub use failures::{DeadLetter, DeliveryOutcome, FailedDelivery};
#[cfg(feature = "http")]
pub use handlers::{ConnectError, PendingResponse, SocketClient};
pub use host::Host;
pub use link::{Transport, connect};
pub use records::take_logs;
pub use revision::{load, save, upgrade};
pub use seeds::{seeds, simulate};
pub use streams::BodyWriter;
pub use tasks::{TaskHandle, Waiting};

pub(crate) use functions::{read_count, read_page};
pub(crate) use link::Link;
pub(crate) use records::write_log;
