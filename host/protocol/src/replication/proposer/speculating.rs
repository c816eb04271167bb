//! Creates a grain in one round, instead of one for the promises and another for the first commit.
//!
//! A host whose own replica knows nothing of a grain runs its first turn at once, and asks only that replica for a promise.
//! The first commit then goes to the two others. A replica accepts a first commit only if it has no other and has promised
//! no higher ballot, which is all that its promise would have said. Together with this host's promise, that makes a quorum.
//! So no replica accepts anything that it could not have accepted after an ordinary Prepare.
//!
//! This host's replica gets the commit only after another one has acknowledged it. It may have missed a grain that exists,
//! and the commit would then outrank the real state.
//!
//! If both others refuse, the activation is *aborted*: nothing is committed, and its requests can run again. That conclusion
//! needs the commit to arrive at most once, so it is drawn only before the first repeat. The transport does not duplicate
//! messages by itself, and the history is safe even if it did.

use granary_core::id::{HostId, Seq};
use granary_core::time::Time;

use super::{Output, Phase, Proposer};
use crate::configuration::config::ConfigNumber;
use crate::replication::messages::{NackReason, Payload, Proposal, ReplicaRequest, ReplicaResponse};
use crate::replication::mutation::Mutation;
use crate::replication::replica_set::ReplicaSet;

/// With more, two replicas are no quorum. With fewer, this host's disk would be waited for twice in a row.
pub const SPECULATION_REPLICAS: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Speculating {
    /// The stamp of the first request.
    stamp: u64,
    sent: Sent,
    /// The replica that has promised, until a second one does.
    promised: Option<HostId>,
    /// The replica that has refused the first commit, until the second one does.
    refused: Option<HostId>,
    /// The slot's next replicas, while the present ones have yet to respond to the first commit.
    next_set: Option<ReplicaSet>,
}

/// What the other two replicas have been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Sent {
    Nothing,
    /// An ordinary Prepare, because there was no commit in time. Commits now wait for a quorum of promises.
    Prepare,
    FirstCommit,
    /// A refusal may be that of a repeat, from a replica that has accepted the original.
    Repeats,
}

impl Speculating {
    fn has_sent_commit(&self) -> bool {
        matches!(self.sent, Sent::FirstCommit | Sent::Repeats)
    }
}

impl Proposer {
    /// Cold -> Speculating.
    pub(super) fn speculate(&mut self, now: Time, out: &mut Vec<Output>) {
        assert!(
            self.set.hosts.len() == SPECULATION_REPLICAS && self.set.holds(self.me),
            "two replicas, one of them this host's, must be a quorum"
        );
        self.ballot.counter = self.highest_counter() + 1;
        self.phase = Phase::Speculating(Speculating {
            stamp: self.next_stamp(now),
            sent: Sent::Nothing,
            promised: None,
            refused: None,
            next_set: None,
        });
        self.send(self.me, self.empty_prepare(), out);
        self.put_off(now);
        out.push(Output::Speculative(self.ballot));
    }

    pub(super) fn propose_speculatively(&mut self, now: Time, proposal: Proposal, out: &mut Vec<Output>) {
        let stamp = self.next_stamp(now);
        self.window.push(proposal, stamp);
        self.send_first_commit(now, out);
    }

    /// Asks the other replicas for promises, unless they have been sent something already.
    pub(super) fn verify(&mut self, now: Time, out: &mut Vec<Output>) {
        if let Phase::Speculating(speculating) = &mut self.phase
            && speculating.sent == Sent::Nothing
        {
            speculating.sent = Sent::Prepare;
            self.ask_others(now, out);
        }
    }

    pub(super) fn assigned_speculating(&mut self, set: ReplicaSet, out: &mut Vec<Output>) {
        let Phase::Speculating(speculating) = &mut self.phase else {
            return;
        };
        if !speculating.has_sent_commit() {
            self.abort(out);
        } else if speculating.next_set.as_ref().is_none_or(|next| next.n < set.n) {
            speculating.next_set = Some(set);
        }
    }

    pub(super) fn received_speculating(
        &mut self,
        now: Time,
        (from, n): (HostId, ConfigNumber),
        response: &ReplicaResponse,
        out: &mut Vec<Output>,
    ) {
        if n != self.set.n || !self.set.holds(from) {
            return;
        }
        match *response {
            ReplicaResponse::Promise { ballot, accepted, .. } if ballot == self.ballot => match accepted {
                None => self.promised_nothing(now, from, out),
                Some(_) => self.refuted(from, out),
            },
            ReplicaResponse::Acked { ballot, seq, hash, .. }
                if ballot == self.ballot && self.window.ack(from, seq, hash).is_some() =>
            {
                self.end_speculation(now, from, out);
            }
            // Anti-entropy also sends this unasked, from replicas that may have accepted the commit.
            ReplicaResponse::NeedSnap {
                ballot,
                accepted: Some(last),
                ..
            } if ballot == self.ballot && last.ballot < ballot && !last.is_provisional() => {
                self.refuted(from, out);
            }
            ReplicaResponse::Busy { ballot, .. } if ballot == self.ballot => self.refuted(from, out),
            ReplicaResponse::Nack { ballot, refusal, .. } if ballot == self.ballot => {
                match refusal {
                    NackReason::Promised(by) | NackReason::BelowFloor(by) => self.seen = self.seen.max(by.counter),
                    NackReason::Sealed(n) if n > self.set.n => out.push(Output::Behind(n)),
                    _ => {}
                }
                self.refuted(from, out);
            }
            _ => {}
        }
    }

    pub(super) fn retry_speculating(&mut self, now: Time, out: &mut Vec<Output>) {
        let Phase::Speculating(speculating) = &mut self.phase else {
            return;
        };
        let is_late = now >= Time(speculating.stamp).plus_nanos(self.limits.lease_nanos);
        let is_stuck = speculating.refused.is_some() || speculating.next_set.is_some();
        let is_in_transit = self.set.hosts.iter().any(|host| self.window.is_receiving(*host, now));
        match speculating.sent {
            Sent::Nothing => self.verify(now, out),
            Sent::Prepare if is_late => self.abort(out),
            Sent::Prepare => {
                self.attempts += 1;
                self.ask_others(now, out);
            }
            _ if is_in_transit => self.await_responses(now),
            // The silent replica may be gone for good, and the next activation can do without it.
            _ if is_late && is_stuck => self.give_up(out),
            Sent::FirstCommit | Sent::Repeats => {
                speculating.sent = Sent::Repeats;
                self.offer_first_commit(now, out);
            }
        }
    }

    fn promised_nothing(&mut self, now: Time, from: HostId, out: &mut Vec<Output>) {
        self.note_promise(from, None);
        let Phase::Speculating(speculating) = &mut self.phase else {
            return;
        };
        if *speculating.promised.get_or_insert(from) == from {
            self.send_first_commit(now, out);
        } else {
            self.end_speculation(now, from, out);
        }
    }

    /// Sends the first commit as soon as there is one, and this host's promise is durable.
    fn send_first_commit(&mut self, now: Time, out: &mut Vec<Output>) {
        let (Phase::Speculating(speculating), Some(first)) = (&mut self.phase, self.window.from(Seq(1), 1).next())
        else {
            return;
        };
        if speculating.sent != Sent::Nothing || speculating.promised != Some(self.me) {
            return;
        }
        // A replica would take a whole state in the place of whatever it has.
        if !matches!(first.payload, Payload::Delta(_)) {
            return self.verify(now, out);
        }
        speculating.sent = Sent::FirstCommit;
        self.offer_first_commit(now, out);
    }

    fn offer_first_commit(&mut self, now: Time, out: &mut Vec<Output>) {
        let first = self.window.from(Seq(1), 1).next().cloned();
        let first = first.expect("the window keeps what no replica has acknowledged");
        for at in 0..self.set.hosts.len() {
            let to = self.set.hosts[at];
            if to != self.me || self.rules.breaks(Mutation::EarlyOwnAccept) {
                self.send_accept(now, to, first.clone(), out);
            }
        }
        self.await_responses(now);
    }

    /// Waits far longer than for other retries, because a repeat turns a refusal into an unknown outcome.
    fn await_responses(&mut self, now: Time) {
        self.retry_at = now.plus_nanos(self.limits.renewal_nanos);
    }

    fn ask_others(&mut self, now: Time, out: &mut Vec<Output>) {
        for to in self.set.hosts.iter().filter(|host| **host != self.me) {
            self.send(*to, self.empty_prepare(), out);
        }
        self.put_off(now);
    }

    fn empty_prepare(&self) -> ReplicaRequest {
        ReplicaRequest::Prepare {
            grain: self.grain,
            ballot: self.ballot,
            have: None,
            wants_state: false,
            preempts: false,
        }
    }

    /// Speculating -> Active: `second` completes a quorum of replicas that had nothing of the grain (**invariant 6**).
    fn end_speculation(&mut self, now: Time, second: HostId, out: &mut Vec<Output>) {
        let Phase::Speculating(speculating) = std::mem::replace(&mut self.phase, Phase::Active) else {
            unreachable!("only a speculating proposer gets here");
        };
        for host in speculating.promised.into_iter().chain([second]) {
            *self.confirmed.or_default(host) = speculating.stamp;
        }
        self.activate(now, None, None, out);
        if self.window.len() == 0 {
            out.push(Output::Committed(Seq(0)));
        }
        let has_sent_commit = speculating.has_sent_commit();
        if let Some(set) = speculating.next_set {
            return self.assigned(now, set, out);
        }
        for at in 0..self.set.hosts.len() {
            let to = self.set.hosts[at];
            let is_first_sent = has_sent_commit && to != self.me && speculating.refused != Some(to);
            self.send_from(now, to, Seq(1 + u64::from(is_first_sent)), out);
        }
        self.put_off(now);
    }

    /// Notes that a replica has a state of the grain, or will not take this ballot.
    fn refuted(&mut self, from: HostId, out: &mut Vec<Output>) {
        let Phase::Speculating(speculating) = &mut self.phase else {
            return;
        };
        if !speculating.has_sent_commit() {
            return self.abort(out);
        }
        let is_last = *speculating.refused.get_or_insert(from) != from || self.rules.breaks(Mutation::EarlyAbort);
        match speculating.sent {
            Sent::FirstCommit if is_last => self.abort(out),
            _ if is_last => self.give_up(out),
            _ => {}
        }
    }

    /// This host's replica is not released. It keeps its promise, so the next activation here is an ordinary one.
    fn abort(&mut self, out: &mut Vec<Output>) {
        let (grain, ballot) = (self.grain, self.ballot);
        for host in self.set.hosts.iter().filter(|host| **host != self.me) {
            let to = None;
            self.send(*host, ReplicaRequest::Release { grain, ballot, to }, out);
        }
        self.end(Phase::Fenced, out);
        out.push(Output::Aborted);
    }
}
