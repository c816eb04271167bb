//! Runs grains on top of the storage, wasm and cluster crates.
//!
//! [`calls`] routes a call to its grain, [`activation`] runs the turn and commits it, [`modules`] holds the deployed
//! types, and [`operations`] implements everything else that a client can request. [`streams`] follows grains for live
//! reads and subscriptions.
//!
//! **Not here:** HTTP (`granary_http`), startup and shutdown (`granary_host`), protocol rules (`granary_core`).

pub mod activation;
pub mod calls;
mod claims;
pub mod modules;
pub mod operations;
pub mod restart;
pub mod streams;
pub mod type_config;
