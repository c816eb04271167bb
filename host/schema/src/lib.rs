//! What a module says about itself: its methods, topics and JSON Schemas.
//!
//! [`description`] reads and validates that document. [`compat`] finds the changes between two revisions that would
//! break a caller.
//!
//! **Not here:** running a module to get its description (`granary_wasm`), deployed revisions (`granary_runtime`).

pub mod compat;
pub mod description;
