//! Outgoing HTTP requests. The protocol between a grain and their sender is in `granary_core::system::fetches`.
//!
//! **Not here:** a request's format, and how it is sent (`granary_outgoing`).

pub(crate) mod bodies;
pub(crate) mod functions;
pub(crate) mod parts;
pub(crate) mod pending;
pub(crate) mod senders;
mod staged;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::system::Fetch;

/// A turn's changes to its grain's requests.
#[derive(Debug, Default)]
pub(crate) struct StagedFetches {
    /// The guest needs a request's number at once, so requests take the first numbers of their commit.
    pub(crate) numbers: u64,
    pub(crate) added: BTreeMap<u64, Arc<Fetch>>,
    /// Committed requests that the turn has cancelled or completed.
    pub(crate) removed: Vec<u64>,
}

impl StagedFetches {
    pub(crate) fn is_empty(&self) -> bool {
        self.numbers == 0 && self.removed.is_empty()
    }
}
