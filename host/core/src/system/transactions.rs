//! What the grains of a transaction send to each other and store.
//!
//! **Not here:** the rules (`granary_grain::transactions`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::call_record::RecordedError;
use super::encoding::{fields, variants};
use crate::id::{CallId, GrainId, GrainName};

/// One run of an atomic method, with everything that it calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Random, and new for each run.
    pub id: CallId,
    /// The grain of the first method, whose commit decides.
    pub root: GrainName,
    /// That method, for operators.
    pub method: Arc<str>,
    /// What it inherits from the request's earlier runs.
    pub history: RunHistory,
}
fields!(Transaction: id, root, method, history);

/// A request's age, and what its aborted runs have learnt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunHistory {
    /// When the request arrived, in Unix milliseconds. Clock skew only changes who gives way.
    pub arrived_ms: u64,
    /// Orders the requests of one millisecond.
    pub tie_breaker: u64,
    /// How many runs were aborted.
    pub aborts: u32,
    /// How many of those were followed by a pause.
    pub pauses: u32,
    /// Whether even reads are made one at a time.
    pub is_serial: bool,
    /// Grains that have changed between a read and a write, and are now held from the read on.
    pub held_reads: Vec<GrainId>,
}
fields!(RunHistory: arrived_ms, tie_breaker, aborts, pauses, is_serial, held_reads);

/// The lower priority value goes first.
pub type Priority = (u64, u64, Reverse<u32>);

impl RunHistory {
    /// Older requests go first, and a later run preempts what is left of an earlier one.
    pub fn priority(&self) -> Priority {
        (self.arrived_ms, self.tie_breaker, Reverse(self.aborts))
    }
}

/// A grain that a transaction holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Participant {
    /// How many of its writing calls stand. The grain undoes later ones when it next hears from the transaction.
    pub calls: u32,
    /// The version of its state when it joined.
    pub version: u64,
}
fields!(Participant: calls, version);

/// What a call within a transaction carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    pub transaction: Arc<Transaction>,
    /// All grains that are held so far.
    pub participants: Arc<BTreeMap<GrainName, Participant>>,
    /// The callee's own entry among those.
    pub callee: Option<Participant>,
    /// How many calls the transaction has made, including this one.
    pub call_count: u32,
    /// Whether the callee stays held after this call.
    pub holds_callee: bool,
    /// Whether a method above it is serializable.
    pub holds_reads: bool,
    /// Whether other calls of the transaction run at the same time. None of them may add a participant.
    pub is_concurrent: bool,
}
fields!(Branch: transaction, participants, callee, call_count, holds_callee, holds_reads, is_concurrent);

/// The value of a reply to a call with a [`Branch`], however its method has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchReply {
    pub result: Result<Box<[u8]>, RecordedError>,
    /// Whether the call's changes stand. Those of a module with earlier rules do after an error too.
    pub stands: bool,
    /// Set if the whole run has to end.
    pub abort: Option<Abort>,
    /// The participants that this call has added or called.
    pub participants: BTreeMap<GrainName, Participant>,
    /// The grains that it has read without holding them, with the versions of their states.
    pub reads: Vec<(GrainId, u64)>,
    /// How many calls it has caused.
    pub call_count: u32,
    /// Whether one of them has trapped.
    pub has_trapped: bool,
}
fields!(BranchReply: result, stands, abort, participants, reads, call_count, has_trapped);

/// Why a run ends, whatever its guests make of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abort {
    /// It has lost a grain, usually to an older request. It runs again at once.
    Conflict,
    /// It has to make its calls one at a time, and runs again at once.
    Concurrent,
    /// It has waited too long for something that cannot give way. It runs again after a pause.
    Blocked,
    /// A grain is unreachable, or its code has been replaced. It runs again after a pause.
    Unavailable,
    /// It has met overload, a limit or its deadline. Its caller gets the failure.
    Refused,
}
variants!(Abort: Conflict = "conflict", Concurrent = "concurrent", Blocked = "blocked", Unavailable = "unavailable", Refused = "refused");

/// A prepared participant's changes, which it commits if its root does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    pub transaction: Arc<Transaction>,
    /// When it was prepared, in Unix milliseconds.
    pub since_ms: u64,
    /// An encoded [`Delta`](crate::commit::Delta), or nothing if no call stands.
    pub delta: Box<[u8]>,
    /// The calls' encoded effects.
    pub effects: Box<[u8]>,
}
fields!(Intent: transaction, since_ms, delta, effects);

/// A step of the commit protocol, for the run with this ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionRequest {
    pub id: CallId,
    pub verb: TransactionVerb,
    /// For [`TransactionVerb::Prepare`], how many calls stand.
    pub calls: u32,
}
fields!(TransactionRequest: id, verb, calls);

/// What a grain is to do about a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVerb {
    /// Store an [`Intent`]. Replies with the vote, a `bool`.
    Prepare,
    /// Undo the run's calls unless they are prepared. Replies whether the grain was still held, a `bool`.
    Release,
    /// Apply the intent. The reply is empty.
    Commit,
    /// Discard the intent, or else release. The reply says nothing.
    Abort,
    /// To the root. Replies whether the run is still going on, a `bool`.
    IsRunning,
    /// To the root. Replies whether the run has committed, or `None` while it is going on.
    Outcome,
}
variants!(TransactionVerb: Prepare = "prepare", Release = "release", Commit = "commit", Abort = "abort", IsRunning = "is_running", Outcome = "outcome");
