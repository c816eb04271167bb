//! Commits of an activation in a cluster. Replicas promise before the grain is loaded, and a quorum of them accepts
//! each commit before its reply leaves. On a shared store, that store takes the part of the quorum.
//!
//! **Not here:** which activation may commit (`granary_protocol::replication`), where a grain is (`calls`).

use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{ActivationEvent, ActivationListener, Handle, OpenError};
use granary_core::api::{CallFailure, Committed};
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{Ballot, GrainId, GrainName, HostId, Lsn, Seq};
use granary_protocol::cluster::new_row_version;
use granary_protocol::replication::messages::{Payload, Proposal};
use granary_storage::{Appended, StorageError, Stored};
use tokio::sync::watch;

use super::{Discard, LastCommit, Recovered};
use crate::activation::Parts;
use crate::activation::store::unreadable;

/// How long replicas have to promise. Waiting longer than the lease of a holder that has just died is of no use:
/// callers wait.
const PROMISE_PATIENCE: Duration = Duration::from_secs(4);
/// A handover that a damaged grain has held up must finish before that grain can be opened.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes that hold the commit of a small turn.
const SMALL_COMMIT: usize = 256;

/// The state of an activation's replicas, as far as the activation knows it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::activation) struct ReplicaStatus {
    /// A quorum has all commits up to this one.
    pub(in crate::activation) committed: Seq,
    /// No quorum has confirmed yet that the grain is new.
    pub(in crate::activation) is_speculative: bool,
    /// The replicas have been asked for an activation before.
    was_opened: bool,
    /// No quorum has been heard for too long.
    pub(in crate::activation) is_isolated: bool,
    /// Another activation has taken over.
    pub(in crate::activation) is_over: bool,
    /// This activation has left memory.
    pub(in crate::activation) is_gone: bool,
    /// The host for which the activation leaves.
    migration_target: Option<HostId>,
}

/// One grain's replicas, as its activation deals with them.
pub(in crate::activation) struct Replicas {
    cluster: Handle,
    grain: GrainId,
    status: watch::Sender<ReplicaStatus>,
}

impl Replicas {
    pub(super) fn new(cluster: Handle, grain: GrainId) -> Replicas {
        let (status, _) = watch::channel(ReplicaStatus::default());
        Replicas { cluster, grain, status }
    }

    pub(in crate::activation) fn status(&self) -> ReplicaStatus {
        *self.status.borrow()
    }

    /// Takes note of what replicas have said.
    pub(in crate::activation) fn on_event(&self, event: ActivationEvent) {
        self.status.send_modify(|status| match event {
            ActivationEvent::Committed(seq) => {
                (status.committed, status.is_speculative) = (status.committed.max(seq), false)
            }
            ActivationEvent::Isolated => status.is_isolated = true,
            ActivationEvent::Reachable => status.is_isolated = false,
            ActivationEvent::Over | ActivationEvent::Aborted => status.is_over = true,
            ActivationEvent::Rejected => {}
        });
    }

    pub(super) fn admit(&self) -> Result<(), CallFailure> {
        if self.status().is_isolated {
            let detail = "a quorum of the grain's replicas is not reachable from this host: check `granary status`";
            return Err(self.cluster.no_quorum(detail));
        }
        self.cluster.check_available()
    }

    pub(super) fn has_room(&self, parts: &Parts) -> Result<(), StorageError> {
        (self.cluster).admit_commit(&*parts.storage, parts.clock.time(), self.grain)
    }

    /// Becomes the grain's activation, or goes on being it after a turn that failed.
    pub(super) async fn recover(
        &self,
        parts: &Parts,
        name: &GrainName,
        last: Option<LastCommit>,
        may_speculate: bool,
        listener: Arc<dyn ActivationListener>,
    ) -> Result<Recovered, CallFailure> {
        if let Some(LastCommit { ballot, seq, hash }) = last {
            if self.cluster.has(self.grain, hash).await {
                return Ok(Recovered {
                    ballot,
                    last: (seq, hash),
                    exists: true,
                    state: None,
                });
            }
            // The state was in memory only, and is lost. The replicas have all of it that was committed.
            self.cluster.close(self.grain, None);
            listener.on_event(ActivationEvent::Over);
            return Err(CallFailure::moved());
        }
        self.admit()?;
        let discard = match parts.storage.damage().take_condemned(name) {
            Some(work) => Some(Discard::prepare(parts, name, &work).await?),
            None if parts.storage.damage().has(name) && !parts.store.has_replicas() => {
                return Err(parts.store.damaged(name));
            }
            None => None,
        };
        if let Some(discard) = &discard {
            discard.store_placeholder(parts).await?;
        }
        // Set in advance, since the verdict may overtake the response. One for an earlier opening must not count.
        let may_speculate = may_speculate && discard.is_none() && !self.status().was_opened;
        self.status
            .send_modify(|status| (status.is_speculative, status.was_opened) = (may_speculate, true));
        let open = self.cluster.open(name, may_speculate, listener.clone());
        let timeout = discard.as_ref().map_or(PROMISE_PATIENCE, |_| DISCARD_TIMEOUT);
        let opened = match tokio::time::timeout(timeout, open).await {
            Err(_) => {
                self.cluster.close(self.grain, None);
                let detail = match parts.storage.damage().has(name) {
                    true => parts.store.damaged(name).detail,
                    false => "too few of the grain's replicas responded: check `granary status`".to_owned(),
                };
                return Err(self.cluster.no_quorum(&detail));
            }
            Ok(Err(OpenError::Held(_) | OpenError::Over)) => return Err(CallFailure::moved()),
            Ok(Err(OpenError::Unreadable)) => return Err(unreadable()),
            Ok(Ok(opened)) => opened,
        };
        let (seq, hash) = opened.head.map_or((Seq(0), [0; 16]), |head| (head.seq, head.hash));
        tracing::debug!(grain = %name, ballot = ?opened.ballot, seq = seq.0, "activation started");
        parts.metrics.speculations.inc_by(opened.is_speculative.into());
        // Only now: a state that is loaded again after a failed turn may have commits of this activation that no quorum
        // has yet.
        self.status.send_modify(|status| {
            status.committed = seq;
            status.is_speculative &= opened.is_speculative;
        });
        if let Some(discard) = discard {
            return Err(self.discard(Ok(discard), opened.ballot, listener).await);
        }
        Ok(Recovered {
            ballot: opened.ballot,
            last: (seq, hash),
            exists: opened.head.is_some_and(|head| !head.deleted),
            state: opened.state.map(in_place),
        })
    }

    /// Commits a discard unless it was refused, and ends the activation. The next one loads the result like any state.
    pub(super) async fn discard(
        &self,
        discard: Result<Discard, CallFailure>,
        ballot: Ballot,
        listener: Arc<dyn ActivationListener>,
    ) -> CallFailure {
        let failure = match discard {
            Err(refusal) => refusal,
            Ok(discard) => {
                let commits = discard.commits(ballot);
                let last = commits.iter().map(|commit| Seq(self.propose(commit).lsn.0)).max();
                let settled = self
                    .settled(last.expect("a discard has a commit"), DISCARD_TIMEOUT)
                    .await;
                listener.on_event(ActivationEvent::Over);
                settled.map_or_else(CallFailure::in_doubt, |()| CallFailure::moved())
            }
        };
        self.cluster.close(self.grain, None);
        failure
    }

    /// The state in this host's storage, which must be the one after the commit of this hash. Otherwise the activation
    /// is let go, so that another host may begin one.
    pub(super) async fn stored_as(
        &self,
        parts: &Parts,
        name: &GrainName,
        hash: [u8; 16],
    ) -> Result<Option<Stored>, CallFailure> {
        let found = parts.storage.damage().found();
        let stored = parts.stored_state(name).await;
        // The next activation knows of the damage, and gets its state from another replica.
        let is_damaged = || parts.storage.damage().has(name) || parts.storage.damage().found() != found;
        let stored = stored.map_err(|failure| if is_damaged() { CallFailure::moved() } else { failure });
        let stored = stored.inspect_err(|_| self.cluster.close(self.grain, None))?;
        let found = stored.as_ref().map_or([0; 16], |stored| stored.head.hash);
        if found != hash && hash != [0; 16] {
            // The grain's slot has gone to other hosts since, and the copy with it.
            tracing::warn!(grain = %name, "the grain's replica is no longer on this host");
            self.cluster.close(self.grain, None);
            return Err(CallFailure::moved());
        }
        let is_last = |stored: &Stored| !stored.deleted && stored.head.hash == hash;
        Ok(stored.filter(is_last).map(in_place))
    }

    /// Has a commit accepted by a quorum. The commit's place is its number.
    pub(super) fn propose(&self, commit: &Commit) -> Appended {
        let mut bytes = Vec::with_capacity(SMALL_COMMIT);
        commit.encode(&mut bytes);
        let appended = Appended {
            lsn: Lsn(commit.seq.0),
            hash: Commit::hash(&bytes),
            bytes: bytes.len(),
        };
        let proposal = Proposal {
            seq: commit.seq,
            prev_hash: commit.prev_hash,
            hash: appended.hash,
            deletes: matches!(commit.change, CommitChange::Delete),
            payload: Payload::Delta(bytes.into()),
        };
        self.cluster.propose(self.grain, proposal, new_row_version(commit));
        appended
    }

    /// Repairs this host's replica with a state from memory, as if another replica had sent it. The others then fetch it.
    pub(super) fn repair_with(&self, parts: &Parts, whole: &Commit) -> Lsn {
        let (storage, mut status) = (parts.storage.clone(), self.status.subscribe());
        let (grain, seq, mut bytes) = (whole.grain.clone(), whole.seq, Vec::new());
        whole.encode(&mut bytes);
        tokio::spawn(async move {
            // Storage takes only a state of its own history, so the commit has to be there first.
            if status.wait_for(|status| status.committed >= seq).await.is_ok() {
                storage.repair(&grain, bytes.into());
            }
        });
        Lsn(seq.0)
    }

    /// Has a quorum confirm a speculative activation.
    pub(in crate::activation) fn verify(&self) {
        self.cluster.verify(self.grain);
    }

    /// Waits until a quorum has the commit `seq`.
    pub(super) async fn settled(&self, seq: Seq, patience: Duration) -> Result<(), CallFailure> {
        let mut status = self.status.subscribe();
        if seq == Seq(0) && self.status().is_speculative {
            self.verify();
        }
        let settled = status.wait_for(|status| status.is_over || (status.committed >= seq && !status.is_speculative));
        match tokio::time::timeout(patience, settled).await {
            Ok(Ok(status)) if status.is_over => Err(CallFailure::moved()),
            Ok(_) => Ok(()),
            Err(_) => Err(CallFailure::deadline(Committed::No)),
        }
    }

    pub(super) fn leave_for(&self, target: Option<HostId>) {
        self.status.send_modify(|status| status.migration_target = target);
    }

    /// Tells the replicas that the activation has ended, unless another one has ended it.
    pub(super) fn close(&self) {
        let status = self.status();
        if !status.is_over {
            self.cluster.close(self.grain, status.migration_target);
        }
    }

    /// Notes that the activation has left memory.
    pub(in crate::activation) fn set_gone(&self) {
        self.status.send_modify(|status| status.is_gone = true);
    }

    /// Waits until the activation has left memory.
    pub(in crate::activation) async fn gone(&self) {
        // The sender is in `self`: it can't be dropped meanwhile.
        let _ = self.status.subscribe().wait_for(|status| status.is_gone).await;
    }
}

/// The state with which an activation begins, without a place in the log: all of it is committed.
fn in_place(stored: Stored) -> Stored {
    Stored { lsn: Lsn(0), ..stored }
}
