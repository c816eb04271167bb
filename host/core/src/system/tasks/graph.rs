//! What a grain's tasks wait for, as it tells a host that looks for a cycle.

use super::{TaskId, WaitId};
use crate::id::GrainName;
use crate::system::encoding::fields;

/// What the unfinished tasks of one grain wait for in other grains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitGraph {
    /// Oldest first.
    pub tasks: Vec<WaitingTask>,
    /// The grains whose next message needs this one's new code.
    pub held_senders: Vec<GrainName>,
}
fields!(WaitGraph: tasks, held_senders);

/// A task in a [`WaitGraph`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingTask {
    /// Its ID.
    pub id: TaskId,
    /// Whether it keeps its grain from the current revision.
    pub holds_back: bool,
    /// Since when it needs that revision to start.
    pub held_since_ms: Option<u64>,
    /// The calls that wait for it.
    pub callers: Vec<(GrainName, WaitId)>,
    /// The calls that it waits for.
    pub calls: Vec<PendingCall>,
}
fields!(WaitingTask: id, holds_back, held_since_ms, callers, calls);

/// A call that has had no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingCall {
    /// Its wait's number.
    pub number: u64,
    /// Where it goes.
    pub callee: GrainName,
    /// When it was made.
    pub since_ms: u64,
    /// Whether its delivery, or that of a message before it, has failed for any reason.
    pub is_stuck: bool,
}
fields!(PendingCall: number, callee, since_ms, is_stuck);
