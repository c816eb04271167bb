//! Keeps a trap's message and stack from end users. They may hold any part of the grain's state and source.

use super::{CallFailure, Code};
use crate::id::RequestId;

/// Precedes the trap in the `overloaded` of a guest that the host had no memory for.
const HOST_MEMORY: &str = "(--memory-budget) is exhausted: ";

/// Why a guest has trapped.
#[derive(Clone, Copy)]
enum TrapCause {
    Guest,
    MemoryLimit,
    HostMemory,
}

impl CallFailure {
    /// If the detail may describe a trap, the same failure with a reference to the log of `request` in its place.
    pub fn without_trap(&self, request: RequestId) -> Option<CallFailure> {
        let what = match self.trap_cause()? {
            TrapCause::Guest => "the grain's code failed",
            TrapCause::MemoryLimit => "the grain reached its memory limit",
            TrapCause::HostMemory => "the host is out of memory",
        };
        // Guests tell by this prefix whether the turn has committed.
        let (prefix, _) = self.split_propagated();
        Some(CallFailure {
            detail: format!("{prefix}{what}; the log has the details under the request ID {request}"),
            ..self.clone()
        })
    }

    /// Peers, stored replies and guests that propagate a failure keep only its code and detail. Their formats are
    /// released, so only the text distinguishes a trap for lack of host memory from any other overload.
    fn trap_cause(&self) -> Option<TrapCause> {
        match self.code {
            Code::Trap => Some(TrapCause::Guest),
            Code::MemoryLimit => Some(TrapCause::MemoryLimit),
            Code::Overloaded if self.detail.contains(HOST_MEMORY) => Some(TrapCause::HostMemory),
            _ => None,
        }
    }
}
