//! Integration tests for grains, on a real host. [`Host`] runs the installed `granary` binary as a child process, with
//! a temporary data directory and a free port.
//!
//! ```no_run
//! # use granary_sdk::prelude::*;
//! # #[derive(Default, Serialize, Deserialize)]
//! # pub struct Counter { value: i64 }
//! # #[grain]
//! # impl Counter {
//! #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
//! # }
//! let host = granary_testkit::Host::start();
//! host.deploy();
//! assert_eq!(host.grain::<Counter>("alice").add(5), Ok(5));
//! host.kill();
//! host.restart();
//! assert_eq!(host.grain::<Counter>("alice").add(5), Ok(10));
//! ```
//!
//! Prefer [`granary_sdk::testing`] for most tests: it is much faster, and explores interleavings and failures
//! reproducibly. Use this crate for what only the compiled module shows: WebAssembly's memory and stack, the host's
//! limits, and crash recovery.
//!
//! The environment variable `GRANARY` names the binary; without it, `granary` must be in `PATH`. Methods panic on
//! failure, which fails the test.

#![warn(missing_docs)]

mod binary;
mod host;
mod http;
mod launch;

pub use host::Host;
#[doc(hidden)]
pub use launch::launch;
