//! Runs grains on top of the storage, wasm and cluster crates.
//!
//! [`calls`] routes a call to its grain, [`activation`] runs the turn and commits it, and [`modules`] holds the
//! deployed types. [`type_config`] is their configuration, and [`restart`] hands grains to the next binary.
//!
//! **Not here:** features besides calls (`granary_services`), HTTP (`granary_http`), startup and shutdown
//! (`granary_host`), protocol rules (`granary_core`, `granary_protocol`).

pub mod activation;
pub mod calls;
pub mod modules;
pub mod restart;
#[doc(hidden)]
pub mod testing;
pub mod type_config;
