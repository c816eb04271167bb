//! All replicas of a host: one for each slot that it holds, held, or was asked about.
//!
//! This file finds the slot's machine, and sends its requests when flow control allows (`transfers.rs`). Every rule is
//! in [`replica`](super::replica).

use std::collections::BTreeSet;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use super::epochs::Takeovers;
use super::messages::{Handover, Message, ReplicaRequest};
use super::mutation::{Mutation, Rules};
use super::record::ReplicaRecord;
use super::replica::{Input, Limits, Output, Replica};
use super::transfers::{self, Transfers};
use crate::slot::{SLOTS, Slot, SlotMap};

/// All replicas of one host, by slot.
#[derive(Debug)]
pub struct Replicas {
    me: HostId,
    limits: Limits,
    rules: Rules,
    slots: SlotMap<Replica>,
    deadlines: BTreeSet<(Time, Slot)>,
    transfers: Transfers,
    /// Each slot's digest, in one array because anti-entropy reads all of them several times a second.
    digests: Vec<u64>,
    takeovers: Takeovers,
    /// Empty between steps; kept to save allocations.
    outputs: Vec<Output>,
}

impl Replicas {
    /// A host without replicas.
    pub fn new(me: HostId, limits: Limits, rules: Rules) -> Replicas {
        Replicas {
            me,
            limits,
            rules,
            slots: SlotMap::default(),
            deadlines: BTreeSet::new(),
            transfers: Transfers::new(limits.retry_nanos, rules),
            digests: vec![0; usize::from(SLOTS)],
            takeovers: Takeovers::default(),
            outputs: Vec::new(),
        }
    }

    /// Takes in a durable record of a slot at a start, in the slot's order.
    pub fn replay(&mut self, now: Time, slot: Slot, record: &ReplicaRecord) {
        let replica = self.slot(slot);
        replica.replay(now, record);
        self.digests[slot.index()] = replica.digest;
    }

    /// See [`Replica::presume_released`].
    pub fn presume_released(&mut self, grain: GrainId) {
        self.slot(Slot::of(grain)).presume_released(grain);
    }

    /// Takes one input of a slot and appends what is to be done for it.
    pub fn handle(&mut self, now: Time, slot: Slot, input: Input, out: &mut Vec<(Slot, Output)>) {
        let (response, is_unblocked) = match &input {
            Input::Received {
                from,
                message: Message::Handover(message),
            } => (transfers::response(message).map(|response| (*from, response)), false),
            Input::Persisted(ticket) => (None, self.transfers.persisted(slot, *ticket)),
            _ => (None, false),
        };
        let mut outputs = std::mem::take(&mut self.outputs);
        let replica = self.slot(slot);
        let (before, last_ticket) = (replica.deadline(), replica.ticket);
        let displaced = replica.handle(now, input, &mut outputs);
        let (after, ticket, digest) = (replica.deadline(), replica.ticket, replica.digest);
        let has_requests = replica.requests().is_some();
        // A response that the replica has rejected stays in flight. It is requested again after a timeout, not at once.
        let response = response.filter(|(from, (request, _))| {
            !replica
                .requests()
                .is_some_and(|requests| requests.awaits(*from, *request))
        });
        out.extend(outputs.drain(..).map(|output| (slot, output)));
        self.outputs = outputs;
        if !self.rules.breaks(Mutation::StaleEpoch) {
            self.takeovers.count(displaced);
        }
        self.digests[slot.index()] = digest;
        if let Some(before) = before {
            self.deadlines.remove(&(before, slot));
        }
        self.deadlines.extend(after.map(|at| (at, slot)));
        let mut peers = if has_requests { self.schedule(slot) } else { Vec::new() };
        if let Some((from, (request, bytes))) = response {
            self.transfers.handle_response(now, from, slot, request, bytes);
            if ticket > last_ticket {
                self.transfers.written(slot, ticket, bytes);
            }
            peers.push(from);
        }
        if is_unblocked {
            peers = self.transfers.peers();
        }
        self.send_requests(now, peers, out);
    }

    /// Retransmits the requests that have timed out, and wakes the slots whose deadline has passed.
    pub fn wake(&mut self, now: Time, out: &mut Vec<(Slot, Output)>) {
        if self.transfers.deadline().is_some_and(|at| at <= now) {
            self.retransmit(now, out);
        }
        while let Some((at, slot)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.handle(now, slot, Input::Wake, out);
            if self
                .replica(slot)
                .and_then(Replica::deadline)
                .is_some_and(|next| next <= now)
            {
                // A machine whose deadline stays in the past would be woken for ever.
                self.deadlines.remove(&(at, slot));
            }
        }
    }

    /// When [`Replicas::wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let slot = self.deadlines.first().map(|(at, _)| *at);
        slot.into_iter().chain(self.transfers.deadline()).min()
    }

    /// A digest of the states that are accepted in a slot; 0 for none.
    pub fn digest(&self, slot: Slot) -> u64 {
        self.digests[slot.index()]
    }

    /// A number that rises whenever a ballot of `host` that was good here may have stopped being so.
    pub(crate) fn takeovers_from(&self, host: HostId) -> u64 {
        self.takeovers.of(host)
    }

    /// A slot's replica, if there has ever been one.
    pub fn replica(&self, slot: Slot) -> Option<&Replica> {
        self.slots.get(slot)
    }

    /// All replicas, with their slots.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, &Replica)> {
        self.slots.iter()
    }

    /// Schedules a slot if it has new requests. Returns the peers that they may go to.
    fn schedule(&mut self, slot: Slot) -> Vec<HostId> {
        let Some(requests) = self.slots.get_mut(slot).and_then(Replica::requests) else {
            return Vec::new();
        };
        let Some(priority) = requests.take_change() else {
            return Vec::new();
        };
        let peers: Vec<HostId> = requests.peers().collect();
        peers
            .iter()
            .for_each(|peer| self.transfers.schedule(*peer, priority, slot));
        peers
    }

    /// Sends each of these peers as many requests as its window allows.
    fn send_requests(&mut self, now: Time, peers: Vec<HostId>, out: &mut Vec<(Slot, Output)>) {
        for to in peers {
            self.transfers.fill(now, to, |slot| {
                let (request, message) = self.slots.get_mut(slot)?.requests()?.next(slot, to)?;
                let message = Message::Handover(message);
                out.push((slot, Output::Send { to, message }));
                Some(request)
            });
        }
    }

    fn retransmit(&mut self, now: Time, out: &mut Vec<(Slot, Output)>) {
        let mut failed = BTreeSet::new();
        for (peer, slot, request) in self.transfers.expire(now) {
            failed.insert(peer);
            self.slot(slot).timed_out(peer, request);
            self.schedule(slot);
        }
        // The other peers get the first chance at the states that timed out.
        let mut peers = self.transfers.peers();
        peers.sort_by_key(|peer| failed.contains(peer));
        self.send_requests(now, peers, out);
    }

    fn slot(&mut self, slot: Slot) -> &mut Replica {
        let (me, limits, rules) = (self.me, self.limits, self.rules);
        self.slots
            .get_or_insert_with(slot, || Replica::new(me, slot, limits, rules))
    }
}

impl Message {
    /// The slot that a message is about.
    pub fn slot(&self) -> Slot {
        match self {
            Message::Ask { ask, .. } => match ask {
                ReplicaRequest::Confirm { slot, .. } | ReplicaRequest::Renew { slot, .. } => *slot,
                ReplicaRequest::Prepare { grain, .. }
                | ReplicaRequest::Accept { grain, .. }
                | ReplicaRequest::Fetch { grain, .. }
                | ReplicaRequest::Release { grain, .. }
                | ReplicaRequest::Forget { grain, .. } => Slot::of(*grain),
            },
            Message::Answer { answer, .. } => answer.slot(),
            Message::Handover(handover) => match handover {
                Handover::Seal { slot, .. }
                | Handover::Sealed { slot, .. }
                | Handover::Pull { slot, .. }
                | Handover::Pulled { slot, .. } => *slot,
            },
        }
    }
}
