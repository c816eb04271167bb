//! The `log` crate, plus [`write()`].
//!
//! The prelude exports the crate itself rather than this module: otherwise `log::info!` would be ambiguous in a guest
//! that also depends on `log`. To call `log::write` outside a `#[grain]` block, add `use granary_sdk::log;`.

pub use ::log::*;

pub use crate::records::write;
