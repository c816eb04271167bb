//! The proposer: an activation's side of replication.
//!
//! ```text
//! Cold -> Preparing -> (WritingBack) -> Active -> Draining -> Released
//!   '---> Speculating --------------------^
//!   any of them -> Fenced, once higher promises keep it from a quorum, or it gives up
//! ```
//!
//! A proposer asks the slot's replicas for promises, and learns the grain's last state from them. From then on it has
//! commit after commit accepted under its ballot, without waiting in between. An Accept without a response is sent
//! again, the same one, to the end. A commit's outcome may be unknown for long, but a number is never used twice
//! (**invariant 8** rests on that).
//!
//! A ballot belongs to a grain, not to a configuration. When the slot gets other replicas, the activation goes on with
//! them. Acknowledgements of the old replicas don't count among the new.
//!
//! **Invariant 5**: everything that depends on a commit waits for [`Output::Committed`]; the driver keeps it back until
//! then. **Invariant 9**: a read gets [`Output::ReadReady`] from responses to requests that were sent after the read
//! arrived. Every request has a *stamp*, which only rises. A read remembers the last one at its arrival, and waits
//! until a quorum has responded to a later one.
//!
//! **Not here:** many grains at once and the renewal of ballots (`proposers.rs`), turns, what a commit holds.

mod event;
mod preparing;
mod reads;
mod sealing;
mod sending;
mod speculating;
#[cfg(test)]
mod tests;
mod vouching;
mod window;

use std::collections::{BTreeSet, VecDeque};

use granary_core::backoff::doubled;
use granary_core::id::{Ballot, GrainId, HostId, Seq};
use granary_core::time::Time;

pub use self::event::{Input, Limits, Output};
use self::preparing::Preparing;
use self::reads::Read;
use self::sealing::Absences;
pub use self::speculating::SPECULATION_REPLICAS;
use self::speculating::Speculating;
use self::window::Window;
use super::messages::{
    Accepted, CommitHash, GrainState, Message, NackReason, Proposal, ReplicaRequest, ReplicaResponse,
};
use super::mutation::Rules;
use super::replica_set::{ByHost, ReplicaSet};
use crate::configuration::config::ConfigNumber;
use crate::rows::rules::Rule;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Cold,
    Preparing(Preparing),
    Speculating(Speculating),
    WritingBack {
        head: Accepted,
        state: Option<GrainState>,
    },
    Active,
    /// Commits are on their way; then the grain goes to this host, if any.
    Draining(Option<HostId>),
    Released,
    Fenced,
}

/// One activation's side of replication: gets a ballot promised, then commits accepted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposer {
    me: HostId,
    grain: GrainId,
    limits: Limits,
    rules: Rules,
    set: ReplicaSet,
    phase: Phase,
    ballot: Ballot,
    /// The highest ballot counter heard of.
    seen: u64,
    have: Option<CommitHash>,
    preempts: bool,
    /// Whether empty promises wait for that of this host's replica, until the first timeout.
    awaits_own: bool,
    window: Window,
    committed: Seq,
    /// The last commit that was in flight when the slot got its present replicas, until a quorum of them has it.
    moved_with: Seq,
    stamp: u64,
    /// The stamp of the last request about the ballot.
    asked: u64,
    /// The last stamp that each replica has responded to.
    confirmed: ByHost<u64>,
    /// Replicas that accept nothing under this ballot: they promised a higher one, or forgot grains with higher ones.
    rejected_by: BTreeSet<HostId>,
    /// A higher ballot that a replica has promised.
    rival: Option<Ballot>,
    /// The last stamp that a quorum has responded to, in this configuration or an earlier one.
    lease_from: u64,
    isolated: bool,
    absences: Absences,
    image_asked: bool,
    reads: VecDeque<Read>,
    attempts: u32,
    /// How often promises were asked for with a higher ballot, since the first time.
    outbids: u32,
    retry_at: Time,
}

impl Proposer {
    /// A proposer that has asked for nothing yet. This host has used counters up to `above` for the grain since it
    /// started. A ballot is never used twice: `incarnation` makes those of an earlier start differ.
    pub fn new(me: HostId, incarnation: u32, grain: GrainId, above: u64, limits: Limits, rules: Rules) -> Proposer {
        Proposer {
            me,
            grain,
            limits,
            rules,
            set: ReplicaSet::default(),
            phase: Phase::Cold,
            ballot: Ballot {
                counter: above,
                host: me,
                incarnation,
            },
            seen: above,
            have: None,
            preempts: false,
            awaits_own: false,
            window: Window::new(None),
            committed: Seq(0),
            moved_with: Seq(0),
            stamp: 0,
            asked: 0,
            confirmed: ByHost::default(),
            rejected_by: BTreeSet::new(),
            rival: None,
            lease_from: 0,
            isolated: false,
            absences: Absences::default(),
            image_asked: false,
            reads: VecDeque::new(),
            attempts: 0,
            outbids: 0,
            retry_at: Time(0),
        }
    }

    /// Takes one input and appends what is to be done, in order. No message can make it panic.
    ///
    /// # Panics
    ///
    /// When a commit is proposed that doesn't follow the one before: a fault of this host.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Assigned(set) => self.assigned(now, set, out),
            Input::Activate { have, preempts } => {
                if matches!(self.phase, Phase::Cold) {
                    (self.have, self.preempts) = (have, preempts);
                    (self.attempts, self.outbids) = (0, 0);
                    self.prepare(now, out);
                }
            }
            Input::Speculate => {
                if matches!(self.phase, Phase::Cold) {
                    self.speculate(now, out);
                }
            }
            Input::Verify => self.verify(now, out),
            Input::Received { from, n, response } if self.is_speculating() => {
                self.received_speculating(now, (from, n), &response, out);
            }
            Input::Received { from, n, response } => self.received(now, from, n, response, out),
            Input::Propose(proposal) => match self.phase {
                Phase::Active => self.propose(now, proposal, out),
                Phase::Speculating(_) => self.propose_speculatively(now, proposal, out),
                _ => {}
            },
            Input::Image(state) => self.image(now, &state, out),
            Input::Read { ticket, sees } => self.read(now, ticket, sees, out),
            Input::Release { to } => match self.phase {
                Phase::Active => {
                    self.phase = Phase::Draining(to);
                    self.attempts = 0;
                    self.write_tombstone(now, out);
                    self.drain(out);
                }
                Phase::Cold | Phase::Preparing(_) | Phase::Speculating(_) | Phase::WritingBack { .. } => {
                    self.let_go(to, out)
                }
                // A second Release: somebody wants the grain, and doesn't wait for a replica that lacks its deletion.
                // Garbage collection sees to that.
                Phase::Draining(_) if self.committed >= self.window.last().seq => self.let_go(to, out),
                Phase::Draining(_) | Phase::Released | Phase::Fenced => {}
            },
            Input::GiveUp => self.give_up(out),
            Input::Seal => self.seal(now, out),
            Input::Vouch if self.is_preparing() => self.awaits_own = true,
            Input::Vouch => self.vouch(now, self.me, out),
            Input::Wake => self.wake(now, out),
        }
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let lease = (self.is_active() && !self.isolated).then(|| self.lease_end());
        self.retry_deadline().into_iter().chain(lease).min()
    }

    /// The same for a driver that knows that the lease goes on.
    pub(super) fn retry_deadline(&self) -> Option<Time> {
        self.is_outstanding().then_some(self.retry_at)
    }

    /// The configuration whose replicas are asked.
    pub(super) fn configuration(&self) -> ConfigNumber {
        self.set.n
    }

    /// The next request's stamp: higher than all before, and at least `at_least`.
    pub fn next_stamp(&mut self, at_least: Time) -> u64 {
        self.stamp = at_least.0.max(self.stamp + 1);
        self.stamp
    }

    /// Notes the stamp of a request about many grains.
    pub fn catch_up(&mut self, stamp: u64) {
        self.stamp = self.stamp.max(stamp);
    }

    /// The last request's stamp.
    pub fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The proposer's grain.
    pub fn grain(&self) -> GrainId {
        self.grain
    }

    /// The activation's ballot.
    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// The highest counter that the proposer has used or heard of. The host's next ballot for the grain is above it.
    /// Else a replica that has promised a contender which gave up would fence one activation after the other.
    pub fn highest_counter(&self) -> u64 {
        self.seen.max(self.ballot.counter)
    }

    /// Whether this host is the grain's activation, as far as it knows.
    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active | Phase::Draining(_))
    }

    /// Whether the proposer waits for promises.
    pub fn is_preparing(&self) -> bool {
        matches!(self.phase, Phase::Preparing(_))
    }

    /// Whether the proposer takes the grain for new, and no quorum has said so yet.
    pub fn is_speculating(&self) -> bool {
        matches!(self.phase, Phase::Speculating(_))
    }

    /// Whether the proposer has a quorum accept the state that it found, before it goes on from that.
    pub fn is_writing_back(&self) -> bool {
        matches!(self.phase, Phase::WritingBack { .. })
    }

    /// Whether the activation has ended.
    pub fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Released | Phase::Fenced)
    }

    /// Whether the proposer rests: it was never asked for anything, or somebody else holds the grain.
    pub fn is_cold(&self) -> bool {
        matches!(self.phase, Phase::Cold)
    }

    /// Whether no quorum was heard for too long.
    pub fn is_isolated(&self) -> bool {
        self.isolated
    }

    /// A quorum has all commits up to this one.
    pub fn committed(&self) -> Seq {
        self.committed
    }

    /// The commits that no quorum is known to have.
    pub fn in_flight(&self) -> impl Iterator<Item = &Proposal> {
        self.window.from(self.committed.next(), usize::MAX)
    }

    /// Commits that are kept for replicas that lack them.
    pub fn kept(&self) -> usize {
        self.window.len()
    }

    fn assigned(&mut self, now: Time, set: ReplicaSet, out: &mut Vec<Output>) {
        if set.n <= self.set.n {
            return;
        }
        if self.is_speculating() {
            return self.assigned_speculating(set, out);
        }
        self.set = set;
        self.moved_with = if self.window.last().seq > self.committed && self.is_active() {
            self.window.last().seq
        } else {
            Seq(0)
        };
        self.window.forget_replicas();
        self.absences = Absences::default();
        // Responses from two configurations make no quorum of either.
        self.confirmed.clear();
        self.rejected_by.clear();
        self.attempts = 0;
        match self.phase {
            Phase::Preparing(_) => self.prepare_elsewhere(now, out),
            Phase::WritingBack { .. } => self.write_back(now, out),
            Phase::Active | Phase::Draining(_) => self.resend(now, out),
            Phase::Cold | Phase::Speculating(_) | Phase::Released | Phase::Fenced => {}
        }
    }

    fn received(&mut self, now: Time, from: HostId, n: ConfigNumber, response: ReplicaResponse, out: &mut Vec<Output>) {
        let is_current = n == self.set.n && self.set.holds(from);
        match response {
            ReplicaResponse::Promise {
                ballot,
                accepted,
                state,
                ..
            } if is_current && ballot == self.ballot => {
                self.note_promise(from, accepted);
                self.promised(now, from, accepted, state, out);
            }
            ReplicaResponse::Busy {
                ballot,
                holder,
                left_ms,
                ..
            } if is_current && ballot == self.ballot && self.is_refused_by_a_quorum(from) => {
                self.yield_to(holder, left_ms, out);
            }
            ReplicaResponse::Acked { ballot, seq, hash, .. } if is_current && ballot == self.ballot => {
                self.acked(now, from, seq, hash, out);
            }
            ReplicaResponse::NeedSnap { ballot, accepted, .. } if is_current && ballot == self.ballot => {
                match accepted.filter(Accepted::is_provisional) {
                    Some(commit) => self.hear_provisional(now, from, commit, out),
                    None => self.need_snap(now, from, accepted, out),
                }
            }
            ReplicaResponse::Fetched { ballot, state, .. } if ballot == self.ballot => self.fetched(now, state, out),
            ReplicaResponse::Confirmed {
                stamp, good, refused, ..
            } => {
                if is_current && good.contains(&(self.grain, self.ballot)) {
                    self.confirmed_by(now, from, stamp, out);
                }
                let own = |(grain, ballot, _): &&(GrainId, Ballot, NackReason)| {
                    *grain == self.grain && *ballot == self.ballot
                };
                if let Some((_, _, refusal)) = refused.iter().find(own) {
                    self.refused(now, from, is_current, *refusal, out);
                }
            }
            ReplicaResponse::Renewed { stamp, is_good, .. } if is_current && is_good => {
                self.confirmed_by(now, from, stamp, out);
            }
            ReplicaResponse::Nack { ballot, refusal, .. } if ballot == self.ballot => {
                self.refused(now, from, is_current, refusal, out);
            }
            // Late: for an earlier ballot, or from replicas that the slot had before.
            _ => {}
        }
    }

    fn refused(&mut self, now: Time, from: HostId, is_current: bool, refusal: NackReason, out: &mut Vec<Output>) {
        let is_preparing = !self.is_active() && !self.is_writing_back();
        match refusal {
            NackReason::Promised(by) if by > self.ballot && !is_preparing => {
                if self.is_writing_back() || self.isolated {
                    self.fenced(by, out);
                } else if is_current {
                    // One promise may belong to a contender that got no quorum. Ending at once would leave the commits
                    // in flight in doubt, although the other replicas still accept them.
                    self.rival = self.rival.max(Some(by));
                    self.rejected(from, by, out);
                }
            }
            // The others form no quorum, and this replica would accept the next activation.
            NackReason::BelowFloor(_) if is_current && self.rejected_by.contains(&from) && self.is_stalled(now) => {
                self.give_up(out);
            }
            NackReason::BelowFloor(by) if is_current && !is_preparing => self.rejected(from, by, out),
            NackReason::Sealed(n) if n > self.set.n => out.push(Output::Behind(n)),
            // After other refusals the replica is asked again in time.
            _ => self.refused_preparing(now, refusal),
        }
    }

    /// Notes that a replica accepts nothing from this activation. While the others form a quorum, the activation ends
    /// gracefully, and the next one has all replicas again. Otherwise a later activation has taken over the grain, or
    /// has deleted it and all replicas have forgotten that.
    fn rejected(&mut self, from: HostId, by: Ballot, out: &mut Vec<Output>) {
        let is_news = self.rejected_by.insert(from);
        self.seen = self.seen.max(by.counter);
        if self.rejected_by.len() > self.set.hosts.len() - self.set.quorum() {
            self.fenced(by, out);
        } else if is_news {
            out.push(Output::Rejected);
        }
    }

    fn is_stalled(&self, now: Time) -> bool {
        let sent = self.window.first_sent(self.committed.next());
        sent.is_some_and(|at| now >= Time(at).plus_nanos(self.limits.lease_nanos)) && Rule::GiveUpStalled.holds()
    }

    fn give_up(&mut self, out: &mut Vec<Output>) {
        self.send_releases(None, out);
        self.fenced(self.ballot, out);
    }

    fn fenced(&mut self, by: Ballot, out: &mut Vec<Output>) {
        self.seen = self.seen.max(by.counter);
        self.end(Phase::Fenced, out);
        out.push(Output::Fenced { by });
    }

    fn end(&mut self, phase: Phase, out: &mut Vec<Output>) {
        self.phase = phase;
        self.window = Window::new(None);
        out.extend(self.reads.drain(..).map(|read| Output::ReadRefused(read.ticket)));
    }

    fn propose(&mut self, now: Time, proposal: Proposal, out: &mut Vec<Output>) {
        let stamp = self.next_stamp(now);
        if !self.is_outstanding() {
            self.attempts = 0;
            self.put_off(now);
        }
        for at in 0..self.set.hosts.len() {
            self.send_accept(now, self.set.hosts[at], proposal.clone(), out);
        }
        self.window.push(proposal, stamp);
    }

    /// Goes on after an acknowledgement or a confirmation.
    fn advance(&mut self, now: Time, out: &mut Vec<Output>) {
        if matches!(self.phase, Phase::WritingBack { .. }) {
            self.wrote_back(now, out);
        }
        if !self.is_active() {
            return;
        }
        let held = self.window.held_by(&self.set.hosts, self.set.quorum());
        // A new replica that has copied a later commit acknowledges the earlier ones without having indexed their rows.
        if let Some(seq) = held.filter(|seq| *seq > self.committed && *seq >= self.moved_with) {
            // Invariant 5: a quorum has it, durably, and not before.
            (self.committed, self.moved_with) = (seq, Seq(0));
            self.attempts = 0;
            out.push(Output::Committed(seq));
        }
        self.window.trim(
            &self.set.hosts,
            self.committed,
            self.limits.kept_commits,
            self.limits.kept_bytes,
        );
        self.extend_lease(now, out);
        self.release_reads(now, out);
        self.drain(out);
    }

    /// A tombstone goes to all replicas before it may be forgotten, not only to a quorum.
    fn write_tombstone(&mut self, now: Time, out: &mut Vec<Output>) {
        if self.window.last().deleted && self.window.len() == 0 {
            self.write_back(now, out);
        }
    }

    /// Draining -> Released, when all is committed; with a tombstone, when all replicas have it or can't be reached.
    fn drain(&mut self, out: &mut Vec<Output>) {
        let Phase::Draining(to) = self.phase else { return };
        let last = self.window.last();
        if self.committed < last.seq {
            return;
        }
        let in_all = self.window.held_by(&self.set.hosts, self.set.hosts.len()) >= Some(last.seq);
        if last.deleted && in_all {
            for to in &self.set.hosts {
                let ask = ReplicaRequest::Forget {
                    grain: self.grain,
                    ballot: self.ballot,
                    hash: last.hash,
                };
                self.send(*to, ask, out);
            }
        } else if last.deleted && self.attempts < self.limits.retries {
            return;
        }
        self.let_go(to, out);
    }

    fn let_go(&mut self, to: Option<HostId>, out: &mut Vec<Output>) {
        if !matches!(self.phase, Phase::Cold) {
            self.send_releases(to, out);
        }
        self.end(Phase::Released, out);
        out.push(Output::Released);
    }

    fn send_releases(&self, to: Option<HostId>, out: &mut Vec<Output>) {
        let (grain, ballot) = (self.grain, self.ballot);
        for host in &self.set.hosts {
            self.send(*host, ReplicaRequest::Release { grain, ballot, to }, out);
        }
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Output>) {
        if self.is_active() && !self.isolated && now >= self.lease_end() {
            // The rival may have its quorum after all, with a replica that this host cannot reach.
            if let Some(by) = self.rival {
                return self.fenced(by, out);
            }
            self.isolated = true;
            out.push(Output::Isolated);
        }
        if !self.is_outstanding() || now < self.retry_at {
            return;
        }
        match self.phase {
            Phase::Preparing(_) => self.retry_preparing(now, out),
            Phase::Speculating(_) => self.retry_speculating(now, out),
            Phase::WritingBack { .. } => {
                self.attempts += 1;
                self.image_asked = false;
                self.write_back(now, out);
            }
            Phase::Active | Phase::Draining(_) => {
                self.attempts += 1;
                self.image_asked = false;
                self.resend(now, out);
                self.drain(out);
            }
            Phase::Cold | Phase::Released | Phase::Fenced => {}
        }
    }

    /// Whether a response is outstanding, so that the request is retried at the deadline.
    fn is_outstanding(&self) -> bool {
        match self.phase {
            Phase::Preparing(_) | Phase::Speculating(_) | Phase::WritingBack { .. } | Phase::Draining(_) => true,
            Phase::Active => {
                let lags = self.window.len() > 0 && self.attempts < self.limits.retries;
                self.committed < self.window.last().seq || !self.reads.is_empty() || lags
            }
            Phase::Cold | Phase::Released | Phase::Fenced => false,
        }
    }

    fn put_off(&mut self, now: Time) {
        self.back_off(now, self.limits.retry_nanos);
    }

    fn back_off(&mut self, now: Time, first_nanos: u64) {
        self.retry_at = now.plus_nanos(doubled(first_nanos, self.attempts, 16 * first_nanos));
    }

    fn send(&self, to: HostId, ask: ReplicaRequest, out: &mut Vec<Output>) {
        let n = self.set.n;
        out.push(Output::Send {
            to,
            message: Message::Ask { n, ask },
        });
    }
}
