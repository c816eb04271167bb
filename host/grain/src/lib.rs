//! Every decision about a grain.
//!
//! The [`activation`] is a state machine that orders a grain's requests and commits. A [`turn`] runs one of them on a guest.
//! Each kind of effect has a directory with its host functions (`functions.rs`), its part of a running turn (`staged.rs`) and
//! its rules, which edit the ledger that the next commit stores.
//!
//! Nothing here reads a clock, opens a socket or a file, starts a thread or iterates in an order that differs between runs. A
//! driver feeds the activation, and gives turns an [`environment`].
//!
//! **Not here:** the formats of commits and requests (`granary_core`), and the cluster protocols (`granary_protocol`).

pub mod access;
pub mod activation;
pub mod arguments;
pub mod blobs;
mod commits;
mod deliveries;
pub mod deployed;
pub mod earlier;
pub mod environment;
pub mod events;
#[cfg(test)]
mod fixtures;
pub mod json;
mod ledger;
pub mod live;
pub mod messages;
pub mod report;
pub mod requests;
pub mod routing;
pub mod rows;
pub mod rules;
pub mod schedules;
pub mod sessions;
pub mod sockets;
pub mod staged;
pub mod tasks;
pub mod transactions;
pub mod turn;
pub mod upgrades;
pub mod waiting;
mod webhooks;
