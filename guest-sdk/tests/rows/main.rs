//! Rows, lookups and unique values on the test host.

#![cfg(not(target_arch = "wasm32"))]
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(missing_docs, unreachable_pub, unnameable_types, reason = "test grains")]

mod declarations;
mod grains;
mod lookups;
mod turns;
mod upgrades;
