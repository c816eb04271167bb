//! The SDK as a user sees it. One binary, because each would compile the test host's generic code and be linked.

#![cfg(not(target_arch = "wasm32"))]
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(missing_docs, unreachable_pub, unnameable_types, reason = "test grains")]

mod atomic;
mod blobs;
mod derives;
mod effects;
mod failures;
mod floats;
mod grains;
mod handlers;
#[cfg(feature = "jiff")]
mod jiff_types;
mod limits;
mod mistakes;
mod non_atomic;
mod overlaps;
mod raw_values;
mod rows;
mod simulation;
mod states;
mod tasks;
mod upgrades;
