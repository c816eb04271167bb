//! Where an activation's commits go, and when they hold.
//!
//! A host alone writes commits into its log, in one order for all grains. A commit's place is its place in the log, and
//! a reply leaves when everything before it is durable ([`Release`](super::release)). In a cluster commits go to the
//! grain's replicas ([`replicated`]). Each grain has an order of its own there, and a commit's place is its number.
//!
//! Commits hold before their state goes from grain to grain. A reply waits for its commit before it leaves the callee,
//! a call for the caller's earlier commits.
//!
//! An activation keeps the path that it began with: a host that gets into a cluster has no grain in memory at that
//! moment.
//!
//! **Not here:** which reply waits for which commit (the machine), how replicas agree (`granary_protocol::replication`).

mod discard;
pub(super) mod replicated;

use std::sync::Arc;
use std::time::Duration;

use granary_cluster::ActivationListener;
use granary_core::api::{CallFailure, Committed};
use granary_core::commit::{Commit, Head};
use granary_core::id::{Ballot, GrainName, HostId, Lsn, Seq};
use granary_core::resident::ResidentGrain;
use granary_storage::{Appended, StorageError, Stored};
use tokio::sync::Notify;

use self::discard::Discard;
use self::replicated::Replicas;
use super::Parts;
use super::release::AwaitsDurable;

/// An activation's way to durability.
pub(super) enum CommitPath {
    /// Commits go into this host's log.
    Log,
    /// Commits go to a quorum of the grain's replicas.
    Replicated(Replicas),
}

/// The last commit of an activation that has lost its instance.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastCommit {
    pub(super) ballot: Ballot,
    pub(super) seq: Seq,
    pub(super) hash: [u8; 16],
}

/// The ballot and the last commit with which an activation begins.
pub(super) struct Recovered {
    /// The activation's ballot.
    pub(super) ballot: Ballot,
    /// The number and hash of the last commit, also of one that deleted the grain.
    pub(super) last: (Seq, [u8; 16]),
    /// Whether the grain has a state after that commit.
    exists: bool,
    /// That state, if it has come along.
    state: Option<Stored>,
}

impl CommitPath {
    /// The path of a grain that comes into memory now.
    pub(super) fn new(parts: &Parts, grain: &GrainName) -> CommitPath {
        match parts.cluster() {
            None => CommitPath::Log,
            Some(cluster) => CommitPath::Replicated(Replicas::new(cluster.clone(), grain.id())),
        }
    }

    /// The replicas, in a cluster.
    pub(super) fn replicas(&self) -> Option<&Replicas> {
        match self {
            CommitPath::Log => None,
            CommitPath::Replicated(replicas) => Some(replicas),
        }
    }

    /// The place up to which commits hold.
    pub(super) fn durable(&self, parts: &Parts) -> Lsn {
        self.progress(parts).0
    }

    /// The [durable](Self::durable) place, and whether the activation is still speculative.
    pub(super) fn progress(&self, parts: &Parts) -> (Lsn, bool) {
        match self {
            CommitPath::Log => (parts.release.durable(), false),
            CommitPath::Replicated(replicas) => {
                let status = replicas.status();
                (Lsn(status.committed.0), status.is_speculative)
            }
        }
    }

    /// Whether a turn may begin, or why its commit could not be made.
    pub(super) fn admit(&self) -> Result<(), CallFailure> {
        match self {
            CommitPath::Log => Ok(()),
            CommitPath::Replicated(replicas) => replicas.admit(),
        }
    }

    /// Whether there is room for another commit.
    pub(super) fn has_room(&self, parts: &Parts) -> Result<(), StorageError> {
        match self {
            CommitPath::Log => parts.storage.admit(),
            CommitPath::Replicated(replicas) => replicas.has_room(parts),
        }
    }

    /// The grain's last commit, and a ballot under which more may follow. `last` is set when this activation has
    /// committed before and has lost its instance, `kept` when the memory of an earlier one is still here. `listener`
    /// hears from replicas.
    pub(super) async fn recover(
        &self,
        parts: &Parts,
        grain: &GrainName,
        last: Option<LastCommit>,
        kept: Option<&ResidentGrain>,
        may_speculate: bool,
        listener: Arc<dyn ActivationListener>,
    ) -> Result<Recovered, CallFailure> {
        match (self, kept) {
            // Nobody else could have changed the grain since: storage needn't be asked.
            (CommitPath::Log, Some(kept)) => Ok(Recovered {
                ballot: parts.ballot(kept.ballot),
                last: (kept.seq, kept.hash),
                exists: true,
                state: None,
            }),
            (CommitPath::Log, None) => {
                if let Some(work) = parts.storage.damage().take_condemned(grain) {
                    Discard::prepare(parts, grain, &work).await?.in_log(parts);
                }
                let stored = parts.stored_state(grain).await?;
                let head = stored.as_ref().map(|stored| &stored.head);
                Ok(Recovered {
                    ballot: parts.ballot(head.map_or(0, |head| head.ballot.counter)),
                    last: head.map_or((Seq(0), [0; 16]), |head| (head.seq, head.hash)),
                    exists: false,
                    state: stored,
                })
            }
            (CommitPath::Replicated(replicas), _) => {
                replicas.recover(parts, grain, last, may_speculate, listener).await
            }
        }
    }

    /// The state with which the activation begins, unless the grain has never had one.
    pub(super) async fn state(
        &self,
        parts: &Parts,
        grain: &GrainName,
        recovered: Recovered,
    ) -> Result<Option<Stored>, CallFailure> {
        if recovered.state.is_some() || !recovered.exists {
            return Ok(recovered.state);
        }
        match self {
            CommitPath::Log => parts.stored_state(grain).await,
            CommitPath::Replicated(replicas) => replicas.stored_as(parts, grain, recovered.last.1).await,
        }
    }

    /// Ends an activation that has found a placeholder, after finishing the discard if an operator has asked again.
    pub(super) async fn finish_discard(
        &self,
        parts: &Parts,
        grain: &GrainName,
        (head, ballot): (Head, Ballot),
        listener: Arc<dyn ActivationListener>,
    ) -> CallFailure {
        match (self, Discard::resume(parts, grain, head)) {
            (CommitPath::Replicated(replicas), discard) => replicas.discard(discard, ballot, listener).await,
            (CommitPath::Log, Err(refusal)) => refusal,
            (CommitPath::Log, Ok(discard)) => {
                discard.in_log(parts);
                CallFailure::moved()
            }
        }
    }

    /// Sends a commit on its way. Never blocks, never fails.
    pub(super) fn append(&self, parts: &Parts, commit: &Commit) -> Appended {
        match self {
            CommitPath::Log => parts.storage.append(commit),
            CommitPath::Replicated(replicas) => replicas.propose(commit),
        }
    }

    /// Stores the state after the commit that was just appended in the place of a damaged one. Returns its place.
    pub(super) fn store_whole(&self, parts: &Parts, whole: &Commit) -> Lsn {
        match self {
            CommitPath::Log => parts.storage.append(whole).lsn,
            CommitPath::Replicated(replicas) => replicas.repair_with(parts, whole),
        }
    }

    /// Has `waiter` told once commits hold up to `place`. Replicas tell their listener unasked.
    pub(super) fn notify(&self, parts: &Parts, place: Lsn, waiter: Arc<dyn AwaitsDurable>) {
        if let CommitPath::Log = self {
            parts.release.register(place, waiter);
        }
    }

    /// Waits until other grains may see the state after the commit `seq`. On a host alone they may at once: their
    /// commits come later in the same order.
    pub(super) async fn settled(&self, seq: Seq, patience: Duration) -> Result<(), CallFailure> {
        match self {
            CommitPath::Log => Ok(()),
            CommitPath::Replicated(replicas) => replicas.settled(seq, patience).await,
        }
    }

    /// Waits until commits hold up to `place`.
    pub(super) async fn reached(&self, parts: &Parts, place: Lsn, timeout: Duration) -> Result<(), CallFailure> {
        match self {
            CommitPath::Log if place <= parts.release.durable() => Ok(()),
            CommitPath::Log => {
                let durable = Arc::new(Notify::new());
                parts.release.register(place, durable.clone());
                let waited = tokio::time::timeout(timeout, durable.notified()).await;
                waited.map_err(|_| CallFailure::deadline(Committed::No))
            }
            CommitPath::Replicated(replicas) => replicas.settled(Seq(place.0), timeout).await,
        }
    }

    /// Ends the activation's path. `is_tombstone`: the last commit has deleted the grain, and nobody needs its replies.
    pub(super) fn close(&self, parts: &Parts, grain: &GrainName, is_tombstone: bool) {
        match self {
            // No activation goes on from the tombstone's number. In a cluster replicas have to agree on that.
            CommitPath::Log if is_tombstone => drop(parts.storage.append(&Commit::absence(grain.clone()))),
            CommitPath::Log => {}
            CommitPath::Replicated(replicas) => replicas.close(),
        }
    }

    /// Notes the host for which the activation leaves, if it's to go on at a certain one.
    pub(super) fn leave_for(&self, target: Option<HostId>) {
        if let CommitPath::Replicated(replicas) = self {
            replicas.leave_for(target);
        }
    }
}
