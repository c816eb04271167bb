//! Sends commits and whole states to replicas, and sends them again when a replica lacks them.
//!
//! Nothing is sent again to a replica while a large payload may still be on its way there. Each retry would otherwise
//! add as many bytes to a link that is only slow because of the first attempt.

use granary_core::id::{HostId, Seq};
use granary_core::time::Time;

use super::window::Point;
use super::{Output, Phase, Proposer};
use crate::replication::messages::{Accepted, CommitHash, GrainState, Payload, Proposal, ReplicaRequest};
use crate::replication::mutation::Mutation;

impl Proposer {
    pub(super) fn acked(&mut self, now: Time, from: HostId, seq: Seq, hash: CommitHash, out: &mut Vec<Output>) {
        if let Some(stamp) = self.window.ack(from, seq, hash) {
            let last = self.confirmed.or_default(from);
            *last = stamp.max(*last);
        }
        if let Some(first) = self.window.take_overtaken(from) {
            self.send_from(now, from, first, out);
        }
        self.advance(now, out);
    }

    pub(super) fn need_snap(&mut self, now: Time, from: HostId, have: Option<Accepted>, out: &mut Vec<Output>) {
        // Small commits overtake a large one. The replica gets them again when it acknowledges the large one.
        let is_overtaken = self.window.is_receiving(from, now);
        self.window.set_overtaken(from, is_overtaken);
        if is_overtaken {
            return;
        }
        if let Phase::WritingBack { state: Some(state), .. } = &self.phase {
            self.send_accept(now, from, full(state), out);
        } else if let Some(first) = self.window.bridges(have) {
            // Each commit that is sent past a gap gets this same response: the gap is filled once.
            if self.window.may_resend(from, first, now, &self.limits) {
                self.send_from(now, from, first, out);
            }
        } else if let Some(state) = self.window.known_state() {
            self.send_accept(now, from, full(&state), out);
        } else if self.is_active() || matches!(self.phase, Phase::WritingBack { .. }) {
            let may_resend = self.window.may_resend(from, Seq(0), now, &self.limits);
            if may_resend {
                self.window.want_image(from, true);
            }
            // An idle activation has no timer that would notice a lost image.
            self.image_asked &= self.is_outstanding();
            if may_resend && !std::mem::replace(&mut self.image_asked, true) {
                self.ask_for_image(from, out);
            }
        }
    }

    /// Has the whole state read for a straggler: here, or, if this host lacks it, by the replica that is farthest.
    fn ask_for_image(&mut self, straggler: HostId, out: &mut Vec<Output>) {
        let is_here = self.have == Some(self.window.base().hash)
            || self.is_up_to_base(self.me)
            || self.rules.breaks(Mutation::OldImage);
        let others = self.set.hosts.iter().copied().filter(|host| *host != straggler);
        let farthest = others.max_by_key(|host| self.window.progress(*host).acked);
        match farthest.filter(|host| !is_here && self.is_up_to_base(*host)) {
            Some(to) => {
                let (grain, ballot, hash) = (self.grain, self.ballot, None);
                self.send(to, ReplicaRequest::Fetch { grain, ballot, hash }, out);
            }
            None => out.push(Output::NeedImage),
        }
    }

    /// Whether a replica has acknowledged the state that the kept commits lie over.
    pub(super) fn is_up_to_base(&self, replica: HostId) -> bool {
        self.window.progress(replica).acked >= Some(self.window.base().seq)
    }

    pub(super) fn image(&mut self, now: Time, state: &GrainState, out: &mut Vec<Output>) {
        self.image_asked = false;
        let is_old = state.seq < self.window.base().seq && self.rules.breaks(Mutation::OldImage);
        if !self.window.contains(state) && !is_old {
            return;
        }
        for to in self.set.hosts.clone() {
            if self.window.progress(to).wants_image {
                self.window.want_image(to, false);
                self.send_accept(now, to, full(state), out);
                self.send_from(now, to, state.seq.next(), out);
            }
        }
    }

    /// Sends the same Accepts again to replicas that haven't acknowledged them.
    pub(super) fn resend(&mut self, now: Time, out: &mut Vec<Output>) {
        let last = self.window.last().seq;
        for to in self.set.hosts.clone() {
            match self.window.progress(to).acked {
                _ if self.window.is_receiving(to, now) => {}
                Some(acked) if acked >= last => {}
                Some(acked) => self.send_from(now, to, acked.next(), out),
                None => self.send_from(now, to, self.committed.next().min(last), out),
            }
        }
        if matches!(self.phase, Phase::Draining(_)) {
            self.write_tombstone(now, out);
        }
        if !self.reads.is_empty() {
            self.ask_confirm(now, out);
        }
        self.put_off(now);
    }

    pub(super) fn send_accept(&mut self, now: Time, to: HostId, proposal: Proposal, out: &mut Vec<Output>) {
        self.window.note_sent(to, &proposal, now, &self.limits);
        let (grain, ballot) = (self.grain, self.ballot);
        let accept = ReplicaRequest::Accept {
            grain,
            ballot,
            proposal,
        };
        self.send(to, accept, out);
    }

    pub(super) fn send_from(&mut self, now: Time, to: HostId, seq: Seq, out: &mut Vec<Output>) {
        let missing: Vec<Proposal> = self.window.from(seq, self.limits.resent_commits).cloned().collect();
        for proposal in missing {
            self.send_accept(now, to, proposal, out);
        }
    }
}

/// Has a replica accept a state that it already holds.
pub(super) fn same(state: Point) -> Proposal {
    Proposal {
        seq: state.seq,
        prev_hash: [0; 16],
        hash: state.hash,
        deletes: state.deleted,
        payload: Payload::Same,
    }
}

pub(super) fn full(state: &GrainState) -> Proposal {
    Proposal {
        seq: state.seq,
        prev_hash: [0; 16],
        hash: state.hash,
        deletes: state.deleted,
        payload: Payload::Full(state.body.clone()),
    }
}
