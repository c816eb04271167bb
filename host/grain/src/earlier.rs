//! The adapter for stored modules of release 0.4.0, which reach some host functions as JSON through reserved names.
//!
//! It only converts between that JSON and the records of `wit/`. It decides nothing and never grows: new functions exist
//! only in `wit/`.
//!
//! **Not here:** the reserved type `#crypto`, which no turn sees (`granary_crypto`).

pub(crate) mod calls;
pub mod tasks;
#[cfg(test)]
mod tests;
