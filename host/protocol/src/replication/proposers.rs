//! All proposers of a host: one for each activation, and the renewal of their ballots.
//!
//! Every activation, idle and `volatile` ones included, has a quorum confirm its ballot once a second. Else an isolated
//! host would serve for ever grains that others have long taken over. The activations of a slot ask together. The first
//! request names them all, and from then on a number stands for them (`proposers/renewing.rs`).
//!
//! Ballots: a counter that an ended activation has used or met isn't used again. One number for the host stands for all
//! its grains.
//!
//! **Not here:** one grain's rules ([`proposer`](super::proposer)).

mod renewing;

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

use super::messages::{Message, ReplicaResponse};
use super::mutation::Rules;
use super::proposer::{Input, Limits, Output, Proposer};
use super::renewal::Renewals;
use super::replica_set::ReplicaSet;
use crate::configuration::config::ConfigNumber;
use crate::slot::{GrainMap, Slot};

/// Group numbers begin at 1.
const NO_GROUP: u64 = 0;

/// All proposers of one host, by grain, with the renewal of their ballots.
#[derive(Debug)]
pub struct Proposers {
    me: HostId,
    incarnation: u32,
    limits: Limits,
    rules: Rules,
    sets: BTreeMap<Slot, ReplicaSet>,
    grains: GrainMap<Box<Entry>>,
    deadlines: BTreeSet<(Time, Slot, GrainId)>,
    renewals: Renewals,
    /// The highest counter that an activation had used or met when it ended.
    used: u64,
    isolated: usize,
    /// The highest stamp of any request so far.
    last_stamp: u64,
    /// Empty between steps; kept to save allocations.
    outputs: Vec<Output>,
}

#[derive(Debug)]
struct Entry {
    proposer: Proposer,
    /// When the grain is looked at. Its deadline may be later: most are put off again and again, and it would cost more
    /// to follow each time.
    due: Option<Time>,
    /// The first number of the group that the activation belongs to, and the stamp with which it was named there.
    group: u64,
    named: u64,
    /// The version of the group that the proposer has heard.
    version: u64,
}

impl Proposers {
    /// A host without activations. `incarnation` is its n-th start, never used twice.
    pub fn new(me: HostId, incarnation: u32, limits: Limits, rules: Rules) -> Proposers {
        Proposers {
            me,
            incarnation,
            limits,
            rules,
            sets: BTreeMap::new(),
            grains: GrainMap::default(),
            deadlines: BTreeSet::new(),
            renewals: Renewals::new(incarnation, limits.renewal_nanos),
            used: 0,
            isolated: 0,
            last_stamp: 0,
            outputs: Vec::new(),
        }
    }

    /// Replicas have forgotten grains with ballots up to `floor`, and refuse such ballots for grains that they don't
    /// know. This host's next ballots are above it, so that it isn't refused for each grain that it's the first to ask
    /// for.
    pub fn skip(&mut self, floor: Option<Ballot>) {
        self.used = self.used.max(floor.map_or(0, |floor| floor.counter));
    }

    /// Takes in a slot's new replicas.
    pub fn assign(&mut self, now: Time, slot: Slot, set: &ReplicaSet, out: &mut Vec<(GrainId, Output)>) {
        if self.sets.get(&slot).is_some_and(|known| known.n >= set.n) {
            return;
        }
        self.sets.insert(slot, set.clone());
        // The members read their group's last responses, and then watch their own leases.
        if let Some(group) = self.renewals.group(slot) {
            group.lease_from = None;
        }
        for grain in self.grains_of(slot) {
            self.handle(now, grain, Input::Assigned(set.clone()), out);
        }
        if let Some(renewal) = self.renewals.get(slot) {
            renewal.group = None;
        }
    }

    /// Takes one input of a grain. An input that begins an activation makes a proposer if there is none. A proposer that has ended, or
    /// has found the grain held, is dropped; later inputs for it have no effect.
    pub fn handle(&mut self, now: Time, grain: GrainId, input: Input, out: &mut Vec<(GrainId, Output)>) {
        let slot = Slot::of(grain);
        if matches!(input, Input::Activate { .. } | Input::Speculate) && self.grains.get(grain).is_none() {
            let mut proposer = Proposer::new(self.me, self.incarnation, grain, self.used, self.limits, self.rules);
            if let Some(set) = self.sets.get(&slot) {
                proposer.handle(now, Input::Assigned(set.clone()), &mut Vec::new());
            }
            let entry = Entry {
                proposer,
                due: None,
                group: NO_GROUP,
                named: 0,
                version: 0,
            };
            self.grains.insert(grain, Box::new(entry));
        }
        self.step(now, grain, Some(input), out);
    }

    /// Brings a proposer up to date with its slot's renewals, gives it the input if there is one, and notes its deadline.
    fn step(&mut self, now: Time, grain: GrainId, input: Option<Input>, out: &mut Vec<(GrainId, Output)>) {
        let slot = Slot::of(grain);
        let Some(entry) = self.grains.get_mut(grain) else {
            return;
        };
        let (was_active, was_isolated) = (entry.proposer.is_active(), entry.proposer.is_isolated());
        let (outputs, renewal) = (&mut self.outputs, self.renewals.get(slot));
        if let Some(renewal) = &renewal {
            entry.catch_up(now, renewal, outputs);
        }
        let Entry {
            proposer,
            due,
            group,
            named,
            ..
        } = &mut **entry;
        if let Some(input) = input {
            proposer.handle(now, input, outputs);
        }
        out.extend(outputs.drain(..).map(|output| (grain, output)));
        self.last_stamp = self.last_stamp.max(proposer.stamp());
        let mut is_lease_watched = false;
        if let Some(renewal) = renewal {
            renewal.stamp = renewal.stamp.max(proposer.stamp());
            let own = renewal.group.as_ref().filter(|it| it.first_number == *group);
            is_lease_watched = own.is_some_and(|group| group.lease_from >= Some(*named));
        }
        if proposer.is_active() != was_active {
            *group = NO_GROUP;
            self.renewals.changed(now, grain, !was_active, proposer.stamp());
        }
        let is_over = proposer.is_over() || proposer.is_cold();
        self.isolated = self.isolated + usize::from(proposer.is_isolated() && !is_over) - usize::from(was_isolated);
        let deadline = match is_lease_watched {
            true => proposer.retry_deadline(),
            false => proposer.deadline(),
        };
        let deadline = deadline.filter(|_| !is_over);
        let is_earlier = deadline.is_some_and(|at| due.is_none_or(|due| at < due));
        if is_over || is_earlier {
            let before = std::mem::replace(due, deadline);
            before.map(|at| self.deadlines.remove(&(at, slot, grain)));
            self.deadlines.extend(deadline.map(|at| (at, slot, grain)));
        }
        if is_over {
            self.used = self.used.max(proposer.highest_counter());
            self.grains.remove(grain);
        }
    }

    /// Takes a replica's response.
    pub fn receive(
        &mut self,
        now: Time,
        from: HostId,
        n: ConfigNumber,
        response: ReplicaResponse,
        out: &mut Vec<(GrainId, Output)>,
    ) {
        match self.as_renewal(response) {
            // One response for each grain, so that no proposer has to search the list.
            ReplicaResponse::Confirmed {
                slot,
                stamp,
                good,
                refused,
            } => {
                for (grain, ballot) in good {
                    let response = ReplicaResponse::Confirmed {
                        slot,
                        stamp,
                        good: vec![(grain, ballot)],
                        refused: Vec::new(),
                    };
                    self.handle(now, grain, Input::Received { from, n, response }, out);
                }
                for (grain, ballot, refusal) in refused {
                    let response = ReplicaResponse::Nack { grain, ballot, refusal };
                    self.handle(now, grain, Input::Received { from, n, response }, out);
                }
            }
            response @ ReplicaResponse::Renewed { .. } => self.renewed(now, (from, n), &response, out),
            response => {
                if let Some(grain) = response.grain() {
                    self.handle(now, grain, Input::Received { from, n, response }, out);
                }
            }
        }
    }

    /// Wakes the grains whose deadline has passed, and renews the ballots of the slots whose turn it is.
    pub fn wake(&mut self, now: Time, out: &mut Vec<(GrainId, Output)>, sends: &mut Vec<(HostId, Message)>) {
        let mut woken = BTreeSet::new();
        while let Some(due @ (_, _, grain)) = self.deadlines.first().copied().filter(|(at, ..)| *at <= now) {
            self.deadlines.remove(&due);
            if let Some(entry) = self.grains.get_mut(grain) {
                entry.due = None;
                // A machine whose deadline stays in the past would be woken for ever.
                if woken.insert(grain) {
                    self.handle(now, grain, Input::Wake, out);
                }
            }
        }
        while let Some(slot) = self.renewals.next(now) {
            self.renew(now, slot, out, sends);
        }
    }

    /// When [`Proposers::wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let grain = self.deadlines.first().map(|(at, ..)| *at);
        grain.into_iter().chain(self.renewals.deadline()).min()
    }

    /// A grain's proposer, while it lives.
    pub fn proposer(&self, grain: GrainId) -> Option<&Proposer> {
        self.grains.get(grain).map(|entry| &entry.proposer)
    }

    /// A request with a higher stamp is sent after this call.
    pub(crate) fn last_stamp(&self) -> u64 {
        self.last_stamp
    }

    /// How many activations have not heard from a quorum for too long.
    pub fn isolated(&self) -> usize {
        self.isolated
    }

    /// All grains that have a proposer.
    pub fn grains(&self) -> impl Iterator<Item = GrainId> {
        self.grains.iter().map(|(grain, _)| *grain)
    }

    fn grains_of(&self, slot: Slot) -> Vec<GrainId> {
        self.grains.slot(slot).keys().copied().collect()
    }
}

impl ReplicaResponse {
    /// The grain that a response is about; `None` for a response about many.
    pub fn grain(&self) -> Option<GrainId> {
        match self {
            ReplicaResponse::Promise { grain, .. }
            | ReplicaResponse::Busy { grain, .. }
            | ReplicaResponse::Acked { grain, .. }
            | ReplicaResponse::NeedSnap { grain, .. }
            | ReplicaResponse::Fetched { grain, .. }
            | ReplicaResponse::Nack { grain, .. } => Some(*grain),
            ReplicaResponse::Confirmed { .. } | ReplicaResponse::Renewed { .. } => None,
        }
    }

    /// The slot that a response is about.
    pub(super) fn slot(&self) -> Slot {
        match self {
            ReplicaResponse::Confirmed { slot, .. } | ReplicaResponse::Renewed { slot, .. } => *slot,
            response => response.grain().map_or(Slot::default(), Slot::of),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::messages::{NackReason, ReplicaRequest};
    use crate::replication::tests::{GRAIN, ballot_of, host, set};

    fn activate() -> Input {
        Input::Activate {
            have: None,
            preempts: false,
        }
    }

    /// The proposers of host 1, with an activation of `GRAIN` that two other replicas have promised; and its ballot.
    fn active() -> (Proposers, Ballot) {
        let mut proposers = Proposers::new(host(1), 1, Limits::default(), Rules::default());
        let mut out = Vec::new();
        proposers.assign(Time(0), Slot::of(GRAIN), &set(1, &[1, 2, 3]), &mut out);
        proposers.handle(Time(0), GRAIN, activate(), &mut out);
        let ballot = proposers.proposer(GRAIN).unwrap().ballot();
        for from in [2, 3] {
            let promise = ReplicaResponse::Promise {
                grain: GRAIN,
                ballot,
                accepted: None,
                state: None,
            };
            proposers.receive(Time(0), host(from), ConfigNumber(1), promise, &mut out);
        }
        assert!(proposers.proposer(GRAIN).unwrap().is_active());
        (proposers, ballot)
    }

    /// One replica has promised a contender that gave up, and the others don't know of it. Without memory of that
    /// promise, each activation would be rejected by it in turn.
    #[test]
    fn the_next_activation_asks_above_what_ended_the_last_one() {
        let (mut proposers, ballot) = active();
        let mut out = Vec::new();
        let refusal = NackReason::Promised(ballot_of(290, 2));
        let nack = ReplicaResponse::Nack {
            grain: GRAIN,
            ballot,
            refusal,
        };
        proposers.receive(Time(0), host(1), ConfigNumber(1), nack, &mut out);
        proposers.handle(Time(0), GRAIN, Input::Release { to: None }, &mut out);
        assert!(proposers.proposer(GRAIN).is_none(), "released");
        proposers.handle(Time(0), GRAIN, activate(), &mut out);
        assert_eq!(proposers.proposer(GRAIN).unwrap().ballot().counter, 291);
    }

    #[test]
    fn a_response_that_comes_twice_counts_once() {
        let (mut proposers, _) = active();
        let (n, mut out) = (ConfigNumber(1), Vec::new());
        // The first request names the activation, the second one says its group's number.
        let (now, request) = loop {
            let now = proposers.deadline().unwrap();
            let mut sends = Vec::new();
            proposers.wake(now, &mut out, &mut sends);
            if let Some((_, Message::Ask { ask, .. })) = sends.pop()
                && matches!(ask, ReplicaRequest::Renew { .. })
            {
                break (now, ask);
            }
        };
        let ReplicaRequest::Renew { slot, stamp, group } = request else {
            unreachable!("seen above");
        };
        let mut respond = |from| {
            let response = ReplicaResponse::Renewed {
                slot,
                stamp,
                group,
                is_good: true,
            };
            proposers.receive(now, host(from), n, response, &mut out);
            proposers.proposer(GRAIN).unwrap().is_confirmed_at(stamp)
        };
        assert_eq!([2, 2, 2, 3].map(&mut respond), [false, false, false, true]);
    }
}
