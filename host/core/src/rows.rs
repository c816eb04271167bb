//! The stored form of an index's entries.
//!
//! **Not here:** lookups across replicas (`granary_protocol`), and claims on unique values (`granary_grain`).

pub mod entries;
pub mod generations;
pub mod key;
pub mod layout;
mod members;
