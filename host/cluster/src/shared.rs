//! A cluster whose durable state is in a shared store. The rules are in `granary_protocol::shared`.
//!
//! `backend` sends the cluster task's requests to the store, `heartbeat` keeps this host a member, and `link` tells
//! the rest of the host whether the store is working.

pub(crate) mod backend;
mod enrolment;
pub(crate) mod entry;
pub(crate) mod heartbeat;
pub(crate) mod link;
mod proposals;
