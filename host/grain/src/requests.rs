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

use granary_core::system::{Fetch, Message};
use serde_json::value::RawValue;

/// A turn's changes to its grain's requests.
#[derive(Clone, Debug, Default)]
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

/// A request's callback with `result` as its last argument, or for a task in place of its arguments. A host encodes large
/// responses in place instead.
pub fn callback_with(fetch: &Fetch, result: &str) -> Message {
    let mut args = result.as_bytes().to_vec();
    if fetch.callback.reply_to.is_none() {
        // The turn has checked the arguments. Were they invalid, the callback would become a dead letter.
        let mut named: BTreeMap<String, &RawValue> = serde_json::from_slice(&fetch.callback.args).unwrap_or_default();
        named.extend(serde_json::from_str(result).map(|result| (fetch.result_param.to_string(), result)));
        args = serde_json::to_vec(&named).expect("raw JSON can be written");
    }
    Message {
        args: args.into(),
        ..fetch.callback.clone()
    }
}
