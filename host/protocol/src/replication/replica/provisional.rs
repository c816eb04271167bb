//! Commits that a handover has to keep, but that must not count as votes.
//!
//! A new replica hears only some of the old ones. If one of those has a commit, and another has promised a higher ballot
//! without it, two histories look the same: the commit is chosen, or a later activation has begun without it. The first
//! requires a copy. In the second, copies would look like a quorum, and the commit could be read and then overwritten.
//! So the replica marks the grain as *provisional*, durably and before it copies anything:
//!
//! 1. Its promises report the commit under a ballot that is lower than all others and equal to none. The next activation
//!    therefore writes back whichever state it picks. Any is safe, since every new replica has all that was chosen before.
//! 2. Its listings have a second head for the grain, with the promise and no commit, so the next handover marks it too.
//! 3. It does not count for lookups in the slot, because it may lack the entries of the row that wins.
//!
//! The first two end when it accepts a commit. That may be a write-back which fails, so the mark itself stays until that
//! ballot's activation is active, which a Confirm shows. The replica asks the holder for both, or has the grain activated.

use std::collections::BTreeMap;

use granary_core::backoff::doubled;
use granary_core::id::{Ballot, GrainId};
use granary_core::time::Time;

use super::{Output, RepairEvent, Replica};
use crate::replication::messages::{Accepted, GrainHead, Message, ReplicaResponse};
use crate::replication::record::ReplicaRecord;

/// The pauses between attempts to end the marks. The first is short, because lookups may be waiting.
const FIRST_PAUSE_NANOS: u64 = 50_000_000;
const LONGEST_PAUSE_NANOS: u64 = 2_000_000_000;
/// Grains per attempt. Each may transfer a state outside of flow control.
const BATCH: usize = 16;

/// A replica's provisional grains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Marks {
    /// Durable: for each grain, the ballot below which its commit is no vote.
    pub(super) grains: BTreeMap<GrainId, Ballot>,
    /// The ticket of the last record that has ended a mark.
    ended: u64,
    pub(super) retry_at: Option<Time>,
    attempts: u32,
}

/// What one source has listed, in the order of the grains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Listing {
    pub(super) heads: Vec<GrainHead>,
    pub(super) floor: Option<Ballot>,
}

impl Listing {
    /// The source's promise for a grain, unless it has voted for `commit`.
    pub(super) fn dissent(&self, grain: GrainId, commit: Option<Accepted>) -> Option<Ballot> {
        let rest = &self.heads[self.heads.partition_point(|head| head.grain < grain)..];
        let heads = rest.iter().take_while(|head| head.grain == grain);
        let promised = heads.clone().filter_map(|head| head.promised).max();
        let has_voted = commit.is_some() && promised.is_some() && heads.clone().all(|head| head.accepted == commit);
        promised.or(self.floor).filter(|_| !has_voted)
    }
}

impl Replica {
    /// Whether some commit here may be neither chosen nor outvoted by the other replicas.
    pub fn is_provisional(&self) -> bool {
        self.provisional().next().is_some() || self.marks.ended > self.persisted
    }

    /// After a crash between a mark and its copy, a marked grain may have no commit.
    fn provisional(&self) -> impl Iterator<Item = (GrainId, Accepted)> {
        let grains = self.marks.grains.keys();
        grains.filter_map(|grain| Some((*grain, self.register(*grain).1?)))
    }

    /// Whether a commit that the replica has counts towards a quorum.
    pub(super) fn is_vote(&self, grain: GrainId, commit: &Accepted) -> bool {
        self.marks
            .grains
            .get(&grain)
            .is_none_or(|below| commit.ballot >= *below)
    }

    /// A grain's heads in a listing.
    pub(super) fn with_mark(&self, head: GrainHead) -> impl Iterator<Item = GrainHead> + use<> {
        let no_vote = head.accepted.filter(|commit| !self.is_vote(head.grain, commit));
        std::iter::once(head).chain(no_vote.map(|_| GrainHead { accepted: None, ..head }))
    }

    /// Marks a grain, and returns the record's ticket.
    pub(super) fn mark(&mut self, grain: GrainId, below: Ballot, out: &mut Vec<Output>) -> u64 {
        let below = self.marks.grains.get(&grain).copied().max(Some(below));
        self.set_mark(grain, below);
        self.persist(ReplicaRecord::Provisional { grain, below }, out)
    }

    pub(super) fn set_mark(&mut self, grain: GrainId, below: Option<Ballot>) {
        let Some(below) = below else {
            self.marks.grains.remove(&grain);
            return;
        };
        // With this promise, whatever the replica accepts from now on is a vote.
        let mut register = self.read(grain).unwrap_or_default();
        register.merge(Some(below), None);
        self.write(grain, register);
        self.marks.grains.insert(grain, below);
    }

    /// Ends a grain's mark, if it has one.
    pub(super) fn unmark(&mut self, grain: GrainId, out: &mut Vec<Output>) {
        if self.marks.grains.remove(&grain).is_some() {
            self.marks.ended = self.persist(ReplicaRecord::Provisional { grain, below: None }, out);
            self.marks.attempts = 0;
        }
    }

    /// Sets the time of the next attempt, or cancels it.
    pub(super) fn schedule_marks(&mut self, now: Time) {
        if self.provisional().next().is_none() || self.serves().is_none() {
            (self.marks.retry_at, self.marks.attempts) = (None, 0);
        } else if self.marks.retry_at.is_none() {
            let pause = doubled(FIRST_PAUSE_NANOS, self.marks.attempts, LONGEST_PAUSE_NANOS);
            self.marks.retry_at = Some(now.plus_nanos(pause));
        }
    }

    /// When it is time, asks activations to vouch for the marked grains.
    pub(super) fn resolve_marks(&mut self, now: Time, out: &mut Vec<Output>) {
        let (Some(n), Some(_)) = (self.serves(), self.marks.retry_at.take_if(|at| *at <= now)) else {
            return;
        };
        self.marks.attempts = self.marks.attempts.saturating_add(1);
        let mut inactive = Vec::new();
        // Grains that fail must not starve the others.
        let batches = self.provisional().count().div_ceil(BATCH).max(1);
        let skipped = self.marks.attempts as usize % batches * BATCH;
        for (grain, commit) in self.provisional().skip(skipped).take(BATCH) {
            let Some(ballot) = self.holder(now, grain) else {
                inactive.push(grain);
                continue;
            };
            let accepted = Some(commit.provisional_at(self.me));
            let answer = ReplicaResponse::NeedSnap {
                grain,
                ballot,
                accepted,
            };
            let (to, message) = (ballot.host, Message::Answer { n, answer });
            out.push(Output::Send { to, message });
        }
        if !inactive.is_empty() {
            out.push(Output::Repair(RepairEvent::Provisional(inactive)));
        }
    }
}
