//! The disk under the cluster's machine: `granary_protocol::cluster::persistence` decides what is written and what waits
//! for it.
//!
//! Accepted commits go into storage's own log, all other records into the [`journal`]; [`files`] writes to both. Whole
//! states of grains leave the other way: the [`reader`] loads them, and [`copies`] turns them into records.

pub(super) mod copies;
pub(super) mod files;
pub(super) mod journal;
pub(super) mod reader;
