//! From nothing to the grain's activation: Preparing, WritingBack, Active.
//!
//! The choice of a quorum is known when `q` replicas report the same commit *accepted under the same ballot*. The same
//! commit under different ballots isn't enough: a third replica may hold another one with a ballot between. Then the
//! highest commit is accepted again, under this activation's own ballot, before anything is served from it
//! (**invariant 6**).

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{Ballot, HostId, Seq};
use granary_core::time::Time;

use super::sending::{full, same};
use super::window::Window;
use super::{Output, Phase, Proposer};
use crate::replication::messages::{Accepted, CommitHash, GrainState, NackReason, ReplicaRequest};
use crate::replication::mutation::Mutation;

/// How far above the highest known counter a proposer asks at most, as a power of two.
const LEAP_MOST: u32 = 10;

/// Promises as they come in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Preparing {
    promises: BTreeMap<HostId, Option<Accepted>>,
    /// Replicas that know of another holder.
    busy: BTreeSet<HostId>,
    /// A state that came with a promise, or was fetched.
    state: Option<GrainState>,
    /// Set once a quorum has promised: its highest commit, and whether all have exactly that. Now the state is fetched.
    chosen: Option<(Option<Accepted>, bool)>,
    /// Whether a higher ballot is known: prepare again with one above it.
    outbid: bool,
    /// The stamp of the first request.
    stamp: u64,
}

impl Proposer {
    /// Cold -> Preparing, or once more with a higher ballot.
    pub(super) fn prepare(&mut self, now: Time, out: &mut Vec<Output>) {
        self.seen = self.seen.max(self.ballot.counter);
        // The highest known counter is as old as the last pause. Where others take the grain in turn, the next number
        // is theirs by now: each attempt in vain asks further above.
        self.ballot.counter = self.seen + (1 << (2 * self.outbids).min(LEAP_MOST));
        self.absences = Default::default();
        let stamp = self.next_stamp(now);
        self.phase = Phase::Preparing(Preparing {
            stamp,
            ..Preparing::default()
        });
        self.ask_promises(out);
        self.put_off(now);
    }

    /// Asks the replicas that haven't promised yet.
    fn ask_promises(&self, out: &mut Vec<Output>) {
        let Phase::Preparing(preparing) = &self.phase else {
            return;
        };
        // One copy of the state is enough; the nearest replica has it cheapest.
        let nearest = self
            .set
            .hosts
            .iter()
            .copied()
            .find(|host| *host == self.me)
            .or(self.set.hosts.first().copied());
        for to in self
            .set
            .hosts
            .iter()
            .filter(|host| !preparing.promises.contains_key(host))
        {
            let ask = ReplicaRequest::Prepare {
                grain: self.grain,
                ballot: self.ballot,
                have: self.have,
                wants_state: Some(*to) == nearest,
                preempts: self.preempts,
            };
            self.send(*to, ask, out);
        }
    }

    pub(super) fn promised(
        &mut self,
        now: Time,
        from: HostId,
        accepted: Option<Accepted>,
        state: Option<GrainState>,
        out: &mut Vec<Output>,
    ) {
        let (set, no_write_back) = (&self.set, self.rules.breaks(Mutation::NoWriteBack));
        let Phase::Preparing(preparing) = &mut self.phase else {
            return;
        };
        if preparing.chosen.is_some() || !set.holds(from) {
            return;
        }
        preparing.promises.insert(from, accepted);
        preparing.busy.remove(&from);
        preparing.state = preparing.state.take().or(state);
        if preparing.promises.len() < set.quorum() {
            return;
        }
        let highest = preparing.promises.values().max().copied().flatten();
        // No state could replace a provisional first commit here, so the activation has to begin with that.
        if self.awaits_own && highest.is_none() && set.holds(self.me) && !preparing.promises.contains_key(&self.me) {
            return;
        }
        let same = preparing
            .promises
            .values()
            .filter(|accepted| **accepted == highest)
            .count();
        // Provisional commits never equal each other, but a single replica is a quorum by itself.
        let is_agreed = same >= set.quorum() && !highest.is_some_and(|it| it.is_provisional());
        preparing.chosen = Some((highest, is_agreed || no_write_back));
        self.take_choice(now, out);
    }

    /// Notes that a replica knows of another holder. Returns true when so many do that no quorum is left. One alone may
    /// have heard of a contender that gets no quorum either: two that gave way to each other would do so for ever.
    pub(super) fn is_refused_by_a_quorum(&mut self, from: HostId) -> bool {
        let (size, quorum) = (self.set.hosts.len(), self.set.quorum());
        let Phase::Preparing(preparing) = &mut self.phase else {
            return false;
        };
        if preparing.chosen.is_none() && !preparing.promises.contains_key(&from) {
            preparing.busy.insert(from);
        }
        preparing.chosen.is_none() && preparing.busy.len() > size - quorum
    }

    /// Gives way, and says so to replicas that take this host for the holder by now.
    pub(super) fn yield_to(&mut self, holder: HostId, left_ms: u32, out: &mut Vec<Output>) {
        self.send_releases(None, out);
        self.phase = Phase::Cold;
        out.push(Output::Held { holder, left_ms });
    }

    pub(super) fn fetched(&mut self, now: Time, state: GrainState, out: &mut Vec<Output>) {
        if let Phase::Preparing(preparing) = &mut self.phase {
            preparing.state = Some(state);
            self.take_choice(now, out);
        } else {
            self.image(now, &state, out);
        }
    }

    /// Fetches the chosen state, unless it's here; then goes on.
    fn take_choice(&mut self, now: Time, out: &mut Vec<Output>) {
        let Phase::Preparing(preparing) = &mut self.phase else {
            return;
        };
        let Some((head, agreed)) = preparing.chosen else { return };
        let is_wanted = |hash: CommitHash| head.is_some_and(|head| !head.deleted && head.hash == hash);
        preparing.state = preparing.state.take().filter(|state| is_wanted(state.hash));
        let is_here = head.is_none_or(|head| head.deleted || self.have == Some(head.hash)) || preparing.state.is_some();
        if !is_here {
            let holders: Vec<HostId> = preparing
                .promises
                .iter()
                .filter(|(_, accepted)| accepted.zip(head).is_some_and(|(it, head)| it.same_state(&head)))
                .map(|(host, _)| *host)
                .collect();
            if let (Some(head), false) = (head, holders.is_empty()) {
                let to = holders[self.attempts as usize % holders.len()];
                let ask = ReplicaRequest::Fetch {
                    grain: self.grain,
                    ballot: self.ballot,
                    hash: Some(head.hash),
                };
                self.send(to, ask, out);
            }
            self.put_off(now);
            return;
        }
        for host in preparing.promises.keys() {
            *self.confirmed.or_default(*host) = preparing.stamp;
        }
        let state = preparing.state.take();
        self.window = Window::new(head);
        self.committed = head.map_or(Seq(0), |head| head.seq);
        match head {
            Some(head) if !agreed => {
                self.phase = Phase::WritingBack { head, state };
                self.write_back(now, out);
            }
            _ => self.activate(now, head, state, out),
        }
    }

    /// Has the chosen commit accepted under this activation's own ballot. Sent again until a quorum has.
    pub(super) fn write_back(&mut self, now: Time, out: &mut Vec<Output>) {
        let proposal = same(self.window.base());
        for to in self.set.hosts.clone() {
            if self.window.progress(to).acked.is_none() {
                self.send_accept(now, to, proposal.clone(), out);
            }
        }
        self.put_off(now);
    }

    /// WritingBack -> Active, once a quorum has the commit.
    pub(super) fn wrote_back(&mut self, now: Time, out: &mut Vec<Output>) {
        let held = self.window.held_by(&self.set.hosts, self.set.quorum());
        if held < Some(self.window.base().seq) {
            return;
        }
        if let Phase::WritingBack { head, state } = std::mem::replace(&mut self.phase, Phase::Active) {
            let head = Accepted {
                ballot: self.ballot,
                ..head
            };
            self.activate(now, Some(head), state, out);
        }
    }

    /// **Invariant 6**: only after `q` identical promises or a write-back to `q`.
    pub(super) fn activate(
        &mut self,
        now: Time,
        head: Option<Accepted>,
        state: Option<GrainState>,
        out: &mut Vec<Output>,
    ) {
        self.phase = Phase::Active;
        self.attempts = 0;
        self.lease_from = self.quorum_stamp().unwrap_or(0).max(self.lease_from);
        // This host's own replica lacks a state that came from another one. Left behind, it would count for no quorum,
        // and others that are behind couldn't be given the state from here.
        let is_behind = self.set.holds(self.me) && !self.is_up_to_base(self.me);
        if let Some(state) = state
            .as_ref()
            .filter(|_| is_behind && !self.rules.breaks(Mutation::NoWriteBack))
        {
            self.send_accept(now, self.me, full(state), out);
        }
        out.push(Output::Active {
            ballot: self.ballot,
            head,
            state,
        });
    }

    /// Notes that a replica has promised more, or may have: a higher ballot is needed. The first one follows at once, as
    /// this host may just not have known the last activation's. Later ones follow after a pause that differs between
    /// hosts, so that contenders don't outbid each other for ever.
    pub(super) fn outbid(&mut self, now: Time, by: Ballot) {
        self.seen = self.seen.max(by.counter);
        if let Phase::Preparing(preparing) = &mut self.phase
            && preparing.chosen.is_none()
        {
            preparing.outbid = true;
            if self.outbids == 0 {
                self.retry_at = now;
                return;
            }
            self.attempts += 1;
            let place = self
                .set
                .hosts
                .iter()
                .position(|host| *host == self.me)
                .unwrap_or(self.set.hosts.len());
            let pause = self.limits.retry_nanos / 8 * (place as u64 + 1);
            self.back_off(now, pause);
        }
    }

    /// Retries when the responses have timed out.
    pub(super) fn retry_preparing(&mut self, now: Time, out: &mut Vec<Output>) {
        let Phase::Preparing(preparing) = &self.phase else {
            return;
        };
        self.attempts += 1;
        match preparing {
            Preparing { chosen: Some(_), .. } => self.take_choice(now, out),
            Preparing { outbid: true, .. } => {
                self.prepare(now, out);
                self.outbids += 1;
            }
            Preparing { .. } if self.awaits_own => {
                self.awaits_own = false;
                self.prepare_elsewhere(now, out);
            }
            Preparing { .. } => {
                self.ask_promises(out);
                self.put_off(now);
            }
        }
    }

    /// Asks the slot's new replicas for promises: those of the old ones don't count among them.
    pub(super) fn prepare_elsewhere(&mut self, now: Time, out: &mut Vec<Output>) {
        let stamp = self.next_stamp(now);
        self.phase = Phase::Preparing(Preparing {
            stamp,
            ..Preparing::default()
        });
        self.ask_promises(out);
        self.put_off(now);
    }

    /// Takes a refusal while this host isn't the activation yet.
    pub(super) fn refused_preparing(&mut self, now: Time, refusal: NackReason) {
        if let NackReason::Promised(by) | NackReason::BelowFloor(by) = refusal {
            self.outbid(now, by);
        }
    }
}
