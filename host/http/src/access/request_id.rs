//! Request ids: the trace id of a caller that sends one, so that its traces and our logs find each other, else 16
//! random bytes. A trace may hold many requests: an id names them in logs and replies, and nothing is told apart by it.

use granary_base::random;
use granary_base::spans::TraceParent;
use granary_core::id::RequestId;

/// The id of a request that came with this word about its trace.
pub(crate) fn of(caller: Option<TraceParent>) -> RequestId {
    caller.map_or_else(fresh, |caller| caller.trace)
}

/// A fresh id.
pub(crate) fn fresh() -> RequestId {
    RequestId(random::bytes())
}
