//! Flow control for the listings and states that a host requests from its peers.
//!
//! A reconfiguration starts thousands of handovers at once. If each retried by itself, a slow peer would receive
//! duplicates faster than it could respond, and never finish. All slots therefore share one window of bytes for each
//! peer, and responses clock out further requests. Slots are served in order of priority and then number, so that few
//! are half done at any time. An unreachable peer holds up only the requests that no other peer can serve.
//!
//! The retransmission timer follows RFC 6298: it runs for the oldest request only, restarts whenever an earlier one is
//! served, and backs off while the peer is silent.
//!
//! **Not here:** what a slot needs ([`requests`](super::requests)).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use granary_core::id::HostId;
use granary_core::time::Time;

use super::messages::Handover;
use super::mutation::{Mutation, Rules};
use super::requests::{Priority, Request};
use crate::slot::Slot;

/// Expected bytes of responses in flight from one peer. Keeps the peer's read and send queues short.
const WINDOW_BYTES: usize = 2 << 20;
/// The assumed size of a response before any has arrived, and after a timeout: 16 requests fill the window.
const INITIAL_BYTES: usize = WINDOW_BYTES / 16;
/// The least that a request counts for: at most 512 are in flight, however small the responses.
const MIN_BYTES: usize = WINDOW_BYTES / 512;
/// Timeouts allow for a link as slow as 4 MB/s, so that a large state is not requested again while it arrives.
const TIMEOUT_NANOS_PER_BYTE: u64 = 250;
/// How often the timeout doubles. Bounds the delay after a partition heals.
const MAX_DOUBLINGS: u32 = 3;
/// Anti-entropy requests about 16 MB/s from all peers together, so that it cannot crowd out calls.
const REPAIR_NANOS_PER_BYTE: u64 = 60;
/// Anti-entropy sends this much of its rate at once, so that requests share frames.
const REPAIR_BURST_NANOS: u64 = 50_000_000;
/// Received states that may wait for the disk. Stops a network that is faster than the disk from filling the memory.
const MAX_UNSYNCED_BYTES: usize = 16 << 20;

/// Schedules the requests of all slots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Transfers {
    timeout_nanos: u64,
    rules: Rules,
    /// Only peers with queued or outstanding requests.
    peers: BTreeMap<HostId, Peer>,
    /// The time up to which anti-entropy has used its rate.
    repair_until: Time,
    /// When to continue the repairs that the rate limit has stopped.
    resume_at: Option<Time>,
    /// Sizes of received states that are not durable yet, by slot and ticket.
    unsynced: BTreeMap<(Slot, u64), usize>,
    unsynced_bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Peer {
    /// Slots that may have a request for this peer.
    queue: BTreeSet<(Priority, Slot)>,
    /// How many requests were sent.
    sent: u64,
    /// The queue entry of the last request.
    last: Option<(Priority, Slot)>,
    /// While the peer is silent, requests resume after this entry. Otherwise a few requests that the peer never
    /// responds to, such as for unreadable states, would starve all others.
    probe_after: Option<(Priority, Slot)>,
    /// Listings and states are tracked apart because they differ in size and latency.
    lanes: [Lane; 2],
}

/// Requests of one kind to one peer, which normally responds to them in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Lane {
    /// Each with its number among all requests to the peer.
    in_flight: VecDeque<(u64, Slot, Request)>,
    /// How many of the oldest requests were sent before one that has got its response.
    overtaken: usize,
    /// When the retransmission timer was started.
    since: Time,
    doublings: u32,
    /// The expected size of a response: a decaying maximum.
    response_bytes: usize,
}

impl Transfers {
    pub(super) fn new(timeout_nanos: u64, rules: Rules) -> Transfers {
        Transfers {
            timeout_nanos,
            rules,
            peers: BTreeMap::new(),
            repair_until: Time(0),
            resume_at: None,
            unsynced: BTreeMap::new(),
            unsynced_bytes: 0,
        }
    }

    /// Notes that `slot` may have requests for `peer`.
    pub(super) fn schedule(&mut self, peer: HostId, priority: Priority, slot: Slot) {
        self.peers.entry(peer).or_default().queue.insert((priority, slot));
    }

    /// Fills a peer's window. `send` sends a slot's next request to that peer and returns it, if there is one.
    pub(super) fn fill(&mut self, now: Time, host: HostId, mut send: impl FnMut(Slot) -> Option<Request>) {
        let Some(peer) = self.peers.get_mut(&host) else { return };
        while self.unsynced_bytes < MAX_UNSYNCED_BYTES
            && (peer.lanes.iter().map(Lane::bytes).sum::<usize>() < WINDOW_BYTES
                || self.rules.breaks(Mutation::NoWindow))
            && let Some(entry @ (priority, slot)) = peer.front()
        {
            let is_repair = priority == Priority::Repair;
            if is_repair && self.repair_until > now.plus_nanos(REPAIR_BURST_NANOS) {
                self.resume_at = Some(self.repair_until);
                break;
            }
            let Some(request) = send(slot) else {
                peer.queue.remove(&entry);
                continue;
            };
            (peer.last, peer.sent) = (Some(entry), peer.sent + 1);
            let number = peer.sent;
            let lane = peer.lane(request);
            if lane.in_flight.is_empty() {
                lane.since = now;
            }
            lane.in_flight.push_back((number, slot, request));
            if is_repair {
                let cost = lane.response_bytes as u64 * REPAIR_NANOS_PER_BYTE;
                self.repair_until = self.repair_until.max(now).plus_nanos(cost);
            }
        }
        if peer.queue.is_empty() && peer.lanes.iter().all(|lane| lane.in_flight.is_empty()) {
            self.peers.remove(&host);
        }
    }

    /// Takes a response of `bytes`, which frees its request's part of the window.
    pub(super) fn handle_response(&mut self, now: Time, from: HostId, slot: Slot, request: Request, bytes: usize) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.probe_after = None;
        let lane = peer.lane(request);
        lane.response_bytes = (lane.response_bytes / 8 * 7).max(bytes).max(MIN_BYTES);
        let Some(at) = lane
            .in_flight
            .iter()
            .position(|sent| (sent.1, sent.2) == (slot, request))
        else {
            return;
        };
        let completed = lane.in_flight.remove(at).map_or(0, |(number, ..)| number);
        lane.overtaken = lane.overtaken.saturating_sub(1).max(at);
        lane.doublings = 0;
        // Both kinds of responses share a connection, so either may be queued behind the other.
        for lane in &mut peer.lanes {
            if lane.in_flight.front().is_some_and(|(number, ..)| *number > completed) {
                lane.since = now;
            }
        }
    }

    /// Removes and returns the requests that have timed out.
    pub(super) fn expire(&mut self, now: Time) -> Vec<(HostId, Slot, Request)> {
        self.resume_at.take_if(|at| *at <= now);
        let mut lost = Vec::new();
        for (host, peer) in &mut self.peers {
            let bytes = peer.response_bytes();
            for lane in &mut peer.lanes {
                if lane.deadline(self.timeout_nanos, bytes).is_none_or(|at| now < at) {
                    continue;
                }
                // If later requests got responses, the peer is healthy and only the overtaken ones are lost.
                if lane.overtaken == 0 {
                    lane.overtaken = lane.in_flight.len();
                    lane.doublings = (lane.doublings + 1).min(MAX_DOUBLINGS);
                    lane.response_bytes = lane.response_bytes.max(INITIAL_BYTES);
                    peer.probe_after = peer.last;
                }
                let expired = lane.in_flight.drain(..std::mem::take(&mut lane.overtaken));
                lost.extend(expired.map(|(_, slot, request)| (*host, slot, request)));
                lane.since = now;
            }
        }
        lost
    }

    /// Counts a received state against the disk's backlog until the record with `ticket` is durable.
    pub(super) fn written(&mut self, slot: Slot, ticket: u64, bytes: usize) {
        *self.unsynced.entry((slot, ticket)).or_default() += bytes;
        self.unsynced_bytes += bytes;
    }

    /// A slot's records up to `ticket` are durable. Returns whether that lets requests continue.
    pub(super) fn persisted(&mut self, slot: Slot, ticket: u64) -> bool {
        let was_full = self.unsynced_bytes >= MAX_UNSYNCED_BYTES;
        while let Some((&key, &bytes)) = self.unsynced.range((slot, 0)..=(slot, ticket)).next() {
            self.unsynced.remove(&key);
            self.unsynced_bytes -= bytes;
        }
        was_full && self.unsynced_bytes < MAX_UNSYNCED_BYTES
    }

    /// Peers with queued or outstanding requests.
    pub(super) fn peers(&self) -> Vec<HostId> {
        self.peers.keys().copied().collect()
    }

    /// When to call [`Transfers::expire`] and fill all windows.
    pub(super) fn deadline(&self) -> Option<Time> {
        let timeouts = self.peers.values().flat_map(|peer| {
            let lanes = peer.lanes.iter();
            lanes.filter_map(|lane| lane.deadline(self.timeout_nanos, peer.response_bytes()))
        });
        timeouts.chain(self.resume_at).min()
    }
}

/// The request that a message responds to, and the message's approximate size.
pub(super) fn response(message: &Handover) -> Option<(Request, usize)> {
    match message {
        Handover::Sealed { heads, .. } => Some((Request::Listing, size_of_val(&heads[..]))),
        Handover::Pulled { grain, body, .. } => Some((Request::State(*grain), body.len())),
        Handover::Seal { .. } | Handover::Pull { .. } => None,
    }
}

impl Peer {
    fn front(&self) -> Option<(Priority, Slot)> {
        let start = self.probe_after.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.queue.range((start, Bound::Unbounded)).next();
        next.or(self.queue.first()).copied()
    }

    fn response_bytes(&self) -> usize {
        self.lanes[0].response_bytes.max(self.lanes[1].response_bytes)
    }

    fn lane(&mut self, request: Request) -> &mut Lane {
        &mut self.lanes[usize::from(request != Request::Listing)]
    }
}

impl Default for Lane {
    fn default() -> Lane {
        Lane {
            in_flight: VecDeque::new(),
            overtaken: 0,
            since: Time(0),
            doublings: 0,
            response_bytes: INITIAL_BYTES,
        }
    }
}

impl Lane {
    fn bytes(&self) -> usize {
        self.in_flight.len() * self.response_bytes
    }

    fn deadline(&self, timeout_nanos: u64, response_bytes: usize) -> Option<Time> {
        let timeout = (timeout_nanos << self.doublings) + response_bytes as u64 * TIMEOUT_NANOS_PER_BYTE;
        (!self.in_flight.is_empty()).then(|| self.since.plus_nanos(timeout))
    }
}
