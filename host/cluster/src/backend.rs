//! The interface between the cluster task and whatever makes commits durable and decides who owns a grain.
//!
//! There are two backends: a quorum of the hosts' own replicas (here), and a shared store (`shared/backend.rs`).

use std::sync::atomic::Ordering;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::message::Token;
use granary_core::time::Time;
use granary_protocol::cluster::{Cluster, Input, Output};
use granary_protocol::replication::messages::{Accepted, CommitHash};
use granary_protocol::routing::{ForwardState, Routing};
use granary_protocol::slot::Slot;

use super::commands::{Counts, StoreEvent, TaskStatus};
use super::persistence::files::Files;

/// A state machine of core, with the I/O that it needs for durability. No method may block.
pub(crate) trait Backend: Send {
    /// Takes one input, and appends the actions for the cluster task to `out`.
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>);

    /// Takes news from the shared store.
    fn hear(&mut self, _now: Time, _event: StoreEvent, _out: &mut Vec<Output>) {}

    /// Answers with [`Output::Confirmed`] whether loading the grain will give the state after the commit `last`.
    fn reload(&mut self, token: Token, grain: GrainId, last: CommitHash, out: &mut Vec<Output>);

    /// Takes the inputs that do not come as commands.
    fn begin_round(&mut self, _now: Time, _out: &mut Vec<Output>) {}

    /// Does the work that is batched over a round of inputs. Returns whether more is left.
    fn end_round(&mut self, now: Time, counts: &Counts) -> bool;

    /// When [`Input::Wake`] is due.
    fn deadline(&self) -> Option<Time>;

    /// See [`Routing::forward_cached`].
    fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, ForwardState)>;

    fn routing(&self) -> &Routing;

    /// The counts of activations and replicas.
    fn status(&self) -> TaskStatus;

    /// What this host's replica has last accepted.
    fn accepted(&self, _grain: GrainId) -> Option<Accepted> {
        None
    }

    /// Whether no commit from before the activation `by` can still take effect. A shared store has no minority.
    fn is_sealed(&self, _grain: GrainId, _by: Ballot) -> bool {
        true
    }
}

/// Commits are durable when a quorum of hosts has them in its log.
pub(crate) struct Replicated {
    pub(crate) cluster: Cluster,
    pub(crate) files: Files,
}

impl Backend for Replicated {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        self.cluster.handle(now, input, &mut self.files, out);
    }

    fn reload(&mut self, token: Token, grain: GrainId, last: CommitHash, out: &mut Vec<Output>) {
        let is_confirmed = self.cluster.has(grain, last);
        out.push(Output::Confirmed { token, is_confirmed });
    }

    fn end_round(&mut self, _: Time, counts: &Counts) -> bool {
        let journal = &self.files.journal;
        counts.journal_bytes.store(journal.waiting(), Ordering::Relaxed);
        let is_damaged = counts.is_journal_damaged.load(Ordering::Relaxed)
            && counts.is_journal_damaged.swap(false, Ordering::Relaxed);
        let is_long = journal.needs_rewrite() || is_damaged;
        self.cluster.tidy(is_long, &mut self.files);
        self.cluster.has_work()
    }

    fn deadline(&self) -> Option<Time> {
        self.cluster.deadline()
    }

    fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, ForwardState)> {
        self.cluster.forward_cached(now, grain)
    }

    fn routing(&self) -> &Routing {
        self.cluster.protocols().routing()
    }

    fn status(&self) -> TaskStatus {
        let protocols = self.cluster.protocols();
        let replicas = || protocols.replicas().iter().map(|(_, replica)| replica);
        TaskStatus {
            unserved: protocols.unserved(),
            serving: replicas().filter(|replica| replica.serves().is_some()).count(),
            installing: replicas().filter(|replica| replica.installs()).count(),
            registers: replicas().map(|replica| replica.len()).sum(),
            activations: self.cluster.lives().len(),
            isolated: protocols.proposers().isolated(),
            ..TaskStatus::default()
        }
    }

    fn is_sealed(&self, grain: GrainId, by: Ballot) -> bool {
        let proposer = self.cluster.protocols().proposers().proposer(grain);
        proposer.is_some_and(|proposer| proposer.ballot() == by && proposer.is_sealed())
    }

    fn accepted(&self, grain: GrainId) -> Option<Accepted> {
        let replica = self.cluster.protocols().replicas().replica(Slot::of(grain))?;
        replica.register(grain).1
    }
}
