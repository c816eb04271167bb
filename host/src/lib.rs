//! A host of grains: stateful functions whose memory is their state.
//!
//! [`host`] assembles the other host crates, starts them and stops them. Their public modules are re-exported here.
//! ARCHITECTURE.md follows a call through them.

pub mod config;
#[doc(hidden)]
pub mod fuzzing;
pub mod host;
pub mod restore;

pub use granary_archive as archive;
pub use granary_base::{audit, duration, log_output, spans, telemetry, text_file, tls};
#[doc(hidden)]
pub use granary_base::{clock, threads};
pub use granary_http as http;
#[doc(hidden)]
pub use granary_runtime::activation::allocations;
pub use granary_runtime::{calls, modules, restart, type_config};
pub use granary_schema::description;
pub use granary_services as services;
pub use granary_storage as storage;
pub use granary_wasm as wasm;
pub use granary_wasm::snapshot;
