//! The commits of an activation that some replica doesn't have yet.
//!
//! An activation's commits are one chain. The window holds its end: commits that no quorum has, and a bounded part of
//! those that only a straggler lacks. A straggler that is further behind gets the whole state.

use std::collections::VecDeque;

use granary_core::id::{HostId, Seq};
use granary_core::time::Time;

use super::Limits;
use crate::replication::body::Body;
use crate::replication::messages::{Accepted, CommitHash, GrainState, Payload, Proposal};
use crate::replication::replica_set::{ByHost, PerReplica};

/// A state in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Point {
    pub(super) seq: Seq,
    pub(super) hash: CommitHash,
    pub(super) deleted: bool,
}

/// How far a replica is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    /// The last commit accepted under this ballot, durably.
    pub(super) acked: Option<Seq>,
    /// Whether the replica needs the whole state.
    pub(super) wants_image: bool,
    /// Whether a handover has given the replica a commit of another chain.
    pub(super) has_diverged: bool,
    /// Up to which commit the replica was last sent missing ones, and when.
    resent: Option<(Seq, Time)>,
    /// The last large payload sent to the replica, and when it should have arrived.
    transfer: Option<(Seq, Time)>,
    /// Whether the replica refused later commits because that payload had not arrived.
    is_overtaken: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Entry {
    proposal: Proposal,
    /// The stamp of the commit's first sending.
    stamp: u64,
}

/// The last commits of one activation, which some replica may lack.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Window {
    /// The state before the first entry.
    base: Point,
    entries: VecDeque<Entry>,
    bytes: usize,
    replicas: ByHost<Progress>,
}

impl Window {
    /// The window of an activation that begins with this state.
    pub(super) fn new(head: Option<Accepted>) -> Window {
        let base = head.map_or((Seq(0), [0; 16], false), |head| (head.seq, head.hash, head.deleted));
        let (seq, hash, deleted) = base;
        Window {
            base: Point { seq, hash, deleted },
            entries: VecDeque::new(),
            bytes: 0,
            replicas: ByHost::default(),
        }
    }

    /// Adds the next commit.
    ///
    /// # Panics
    ///
    /// When the commit isn't the next: an activation that forks its own chain is this host's fault, and nothing that it
    /// did could be trusted.
    pub(super) fn push(&mut self, proposal: Proposal, stamp: u64) {
        let last = self.last();
        assert!(
            proposal.seq == last.seq.next() && proposal.prev_hash == last.hash,
            "{proposal:?} doesn't follow {last:?}"
        );
        self.bytes += len(&proposal);
        self.entries.push_back(Entry { proposal, stamp });
    }

    /// Notes an acknowledgement. Returns the stamp of the commit's first sending, if that is known; `None` for a commit
    /// of another chain.
    pub(super) fn ack(&mut self, from: HostId, seq: Seq, hash: CommitHash) -> Option<u64> {
        if seq > self.last().seq || self.hash_at(seq).is_some_and(|known| known != hash) {
            return None;
        }
        let progress = self.replicas.or_default(from);
        (progress.acked, progress.has_diverged) = (progress.acked.max(Some(seq)), false);
        if progress.acked >= Some(seq) {
            progress.wants_image = false;
        }
        progress.transfer.take_if(|(large, _)| *large <= seq);
        self.first_sent(seq)
    }

    /// The stamp of a commit's first sending, if the window holds it.
    pub(super) fn first_sent(&self, seq: Seq) -> Option<u64> {
        self.entry(seq).map(|entry| entry.stamp)
    }

    /// Up to which commit `quorum` of `hosts` have all.
    pub(super) fn held_by(&self, hosts: &[HostId], quorum: usize) -> Option<Seq> {
        let mut acked: PerReplica<Option<Seq>> = hosts.iter().map(|host| self.progress(*host).acked).collect();
        acked.sort_unstable();
        acked[acked.len().checked_sub(quorum)?]
    }

    /// Drops commits that all of `hosts` have. Drops committed ones, too, while there are more than `most_entries` or
    /// `most_bytes`.
    pub(super) fn trim(&mut self, hosts: &[HostId], committed: Seq, most_entries: usize, most_bytes: usize) {
        let all = self.held_by(hosts, hosts.len()).unwrap_or(Seq(0));
        while let Some(first) = self.entries.front() {
            let seq = first.proposal.seq;
            let too_many = self.entries.len() > most_entries || self.bytes > most_bytes;
            if !(seq <= all || (seq <= committed && too_many)) {
                return;
            }
            self.bytes -= len(&first.proposal);
            let (hash, deleted) = (first.proposal.hash, first.proposal.deletes);
            self.base = Point { seq, hash, deleted };
            self.entries.pop_front();
        }
    }

    /// Forgets how far the replicas are: the slot has others now.
    pub(super) fn forget_replicas(&mut self) {
        self.replicas.clear();
    }

    /// The first commit that a replica lacks, if the window holds it. Otherwise the replica needs the whole state.
    pub(super) fn bridges(&self, have: Option<Accepted>) -> Option<Seq> {
        let (seq, hash) = have.map_or((Seq(0), [0; 16]), |last| (last.seq, last.hash));
        let next = self.entry(seq.next())?;
        (next.proposal.prev_hash == hash).then_some(next.proposal.seq)
    }

    /// Notes the provisional commit that a replica has, unless it has acknowledged one of this chain since.
    pub(super) fn note_provisional(&mut self, host: HostId, commit: Accepted) {
        let is_foreign = commit.seq >= self.base.seq && self.hash_at(commit.seq) != Some(commit.hash);
        let progress = self.replicas.or_default(host);
        progress.has_diverged = is_foreign && progress.acked.is_none();
    }

    /// Notes whether a replica needs the whole state.
    pub(super) fn want_image(&mut self, host: HostId, wants: bool) {
        self.replicas.or_default(host).wants_image = wants;
    }

    /// Whether to send a replica the commits from `first` on: not while they are on their way, unless that was long
    /// ago.
    pub(super) fn may_resend(&mut self, host: HostId, first: Seq, now: Time, limits: &Limits) -> bool {
        let upto = Seq(first.0.saturating_add(limits.resent_commits as u64)).min(self.last().seq);
        let progress = self.replicas.or_default(host);
        let is_under_way = progress
            .resent
            .is_some_and(|(upto, at)| first <= upto && now < at.plus_nanos(limits.retry_nanos / 4));
        if !is_under_way {
            progress.resent = Some((upto, now));
        }
        !is_under_way
    }

    /// Notes that a payload was sent to a replica. Only large ones take long enough to matter.
    pub(super) fn note_sent(&mut self, host: HostId, proposal: &Proposal, now: Time, limits: &Limits) {
        let nanos = (len(proposal) as u64).saturating_mul(limits.transfer_nanos_per_byte);
        // A replica that refuses commits may have a real gap, and further ones must not postpone its repair.
        if nanos > limits.retry_nanos / 4 && !self.progress(host).is_overtaken {
            let transfer = &mut self.replicas.or_default(host).transfer;
            let (seq, start) = transfer.map_or((proposal.seq, now), |(seq, due)| (seq.max(proposal.seq), due.max(now)));
            // Payloads queue on one link. The cap keeps a fast link's steady stream from postponing retries without end.
            let latest = now.plus_nanos(nanos.max(limits.lease_nanos));
            *transfer = Some((seq, start.plus_nanos(nanos).min(latest)));
        }
    }

    /// Whether a large payload may still be on its way to a replica.
    pub(super) fn is_receiving(&self, host: HostId, now: Time) -> bool {
        self.progress(host).transfer.is_some_and(|(_, due)| now < due)
    }

    /// Notes whether a replica refused a commit while a large payload was on its way.
    pub(super) fn set_overtaken(&mut self, host: HostId, is_overtaken: bool) {
        self.replicas.or_default(host).is_overtaken = is_overtaken;
    }

    /// Returns the first commit to send again, once, after the payload that it overtook has been acknowledged.
    pub(super) fn take_overtaken(&mut self, host: HostId) -> Option<Seq> {
        let progress = self
            .replicas
            .get_mut(host)
            .filter(|progress| progress.transfer.is_none())?;
        let acked = progress.acked?;
        std::mem::take(&mut progress.is_overtaken).then(|| acked.next())
    }

    /// At most `most` commits from `seq` on.
    pub(super) fn from(&self, seq: Seq, most: usize) -> impl Iterator<Item = &Proposal> {
        let skipped = seq.0.saturating_sub(self.base.seq.0 + 1) as usize;
        self.entries
            .iter()
            .skip(skipped)
            .take(most)
            .map(|entry| &entry.proposal)
    }

    /// The state before the first commit that is held.
    pub(super) fn base(&self) -> Point {
        self.base
    }

    /// The last commit.
    pub(super) fn last(&self) -> Point {
        self.entries.back().map_or(self.base, |entry| Point {
            seq: entry.proposal.seq,
            hash: entry.proposal.hash,
            deleted: entry.proposal.deletes,
        })
    }

    /// The whole state, when it takes nothing to know it: the grain is deleted.
    pub(super) fn known_state(&self) -> Option<GrainState> {
        let Point { seq, hash, deleted } = self.last();
        let body = Body::default();
        deleted.then_some(GrainState {
            seq,
            hash,
            deleted,
            body,
        })
    }

    /// Whether the window knows `state` to be in this chain. An older one may be, too, but under this activation's
    /// ballot it would outweigh what was committed since.
    pub(super) fn contains(&self, state: &GrainState) -> bool {
        self.hash_at(state.seq) == Some(state.hash)
    }

    /// How far a replica is.
    pub(super) fn progress(&self, host: HostId) -> Progress {
        self.replicas.get(host).copied().unwrap_or_default()
    }

    /// How many commits are held.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    fn entry(&self, seq: Seq) -> Option<&Entry> {
        let at = seq.0.checked_sub(self.base.seq.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    fn hash_at(&self, seq: Seq) -> Option<CommitHash> {
        if seq == self.base.seq {
            return Some(self.base.hash);
        }
        self.entry(seq).map(|entry| entry.proposal.hash)
    }
}

fn len(proposal: &Proposal) -> usize {
    match &proposal.payload {
        Payload::Same => 0,
        Payload::Delta(body) | Payload::Full(body) => body.len(),
    }
}
