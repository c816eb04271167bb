//! Messages, schedules and outgoing HTTP on the test host.

#![cfg(not(target_arch = "wasm32"))]
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(missing_docs, unreachable_pub, unnameable_types, reason = "test grains")]

mod events;
mod former_names;
mod messages;
mod names;
mod requests;
mod schedules;
mod users;
