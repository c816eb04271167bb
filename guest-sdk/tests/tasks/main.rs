//! Tasks on the native test host.

#![cfg(not(target_arch = "wasm32"))]
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(missing_docs, unreachable_pub, reason = "test grains")]

mod concurrency;
mod failures;
mod grains;
mod upgrades;
mod waits;
mod workflows;
