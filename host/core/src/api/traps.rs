//! Keeps a trap's message and stack from end users. They may hold any part of the grain's state and source.

use super::{CallFailure, Code, PROPAGATED};
use crate::id::RequestId;

/// Precedes the trap in the `overloaded` of a guest that the host had no memory for.
const HOST_MEMORY: &str = "(--memory-budget) is exhausted: ";

impl CallFailure {
    /// If the detail may describe a trap, the same failure with a reference to the log of `request` in its place.
    pub fn without_trap(&self, request: RequestId) -> Option<CallFailure> {
        let what = match self.code {
            Code::Trap => "the grain's code failed",
            Code::MemoryLimit => "the grain reached its memory limit",
            Code::Overloaded if self.detail.contains(HOST_MEMORY) => "the host is out of memory",
            _ => return None,
        };
        // Guests tell by this prefix whether the turn has committed.
        let prefix = &self.detail[..self.detail.len() - self.detail.trim_start_matches(PROPAGATED).len()];
        Some(CallFailure {
            detail: format!("{prefix}{what}; the log has the details under the request ID {request}"),
            ..self.clone()
        })
    }
}
