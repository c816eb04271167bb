//! How a serving replica finds and fetches the commits that it has missed.
//!
//! The replica lists its peers with the messages of a handover, which seal nothing at a peer that serves the same
//! configuration. A committed state is on a quorum, so a replica can lack one only if *every* peer is ahead of it. A
//! single peer that is ahead may just hold a commit that was never acknowledged.
//!
//! A copied state is handled exactly like a delayed Accept from the activation whose ballot it has, so repair adds no
//! rule to the protocol: **invariants 1 and 2** are checked as for any Accept, and the slot's floor keeps a forgotten
//! grain from coming back. If the replica has promised a higher ballot, the copy is refused and only a newer ballot can
//! deliver the state; see [`RepairEvent::Blocked`].
//!
//! **Not here:** which slots are repaired ([`anti_entropy`](crate::replication::anti_entropy)), and how fast
//! (`transfers.rs`).

use std::collections::BTreeMap;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use super::{Output, Replica};
use crate::configuration::config::ConfigNumber;
use crate::replication::body::Body;
use crate::replication::messages::{
    Accepted, CommitHash, GrainHead, Message, NackReason, Payload, Proposal, ReplicaResponse,
};
use crate::replication::register::Step;
use crate::replication::requests::{Priority, Request, Requests};

/// How long commits that the peers have listed may take to arrive here by themselves. Without this, every slot under
/// steady writes would seem to lag.
const GRACE_NANOS: u64 = 1_000_000_000;
/// How long to wait for the remaining listings after the first. A peer may be down.
const LISTING_NANOS: u64 = 2_000_000_000;

/// The progress of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairEvent {
    /// The replica may lack committed states.
    Lagging,
    /// The replica has promised a higher ballot than its peers' states of these grains have, so it cannot copy them. The
    /// grain's activation must send its state ([`Replica::request_state`]), or a new activation must if there is none.
    Blocked(Vec<GrainId>),
    /// These grains are provisional here, and only a new activation can end that.
    Provisional(Vec<GrainId>),
    /// The replica has everything that was committed when its peers were listed.
    Current,
}

/// A repair in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Repair {
    pub(super) requests: Requests,
    ahead: BTreeMap<GrainId, Ahead>,
    grace_nanos: u64,
    /// When the listings are compared with the registers here.
    pub(super) compare_at: Option<Time>,
    /// Whether a grain could not be repaired.
    has_failed: bool,
}

/// The peers that were ahead on a grain when their listings arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Ahead {
    peers: Vec<(HostId, Accepted)>,
    /// Whether one of them knows of a live activation.
    is_held: bool,
}

impl Replica {
    /// The message that makes a grain's live activation send its state to this replica; `None` if none is known.
    pub fn request_state(&self, now: Time, grain: GrainId) -> Option<(HostId, Message)> {
        let (n, ballot) = (self.serves()?, self.holder(now, grain)?);
        let (_, accepted) = self.register(grain);
        let answer = ReplicaResponse::NeedSnap {
            grain,
            ballot,
            accepted,
        };
        Some((ballot.host, Message::Answer { n, answer }))
    }

    pub(super) fn begin_repair(&mut self, has_grace: bool) {
        let set = self.assigned.as_ref().map(|assigned| &assigned.set);
        let Some(set) = set.filter(|set| self.serves() == Some(set.n) && self.repair.is_none()) else {
            return;
        };
        let peers = set.hosts.iter().copied().filter(|host| *host != self.me);
        self.repair = Some(Box::new(Repair {
            requests: Requests::new(set.n, set.n, Priority::Repair, peers),
            ahead: BTreeMap::new(),
            grace_nanos: if has_grace { GRACE_NANOS } else { 0 },
            compare_at: None,
            has_failed: false,
        }));
    }

    /// Takes the next page of a peer's listing.
    pub(super) fn repair_listed(&mut self, now: Time, from: HostId, heads: &[GrainHead], out: &mut Vec<Output>) {
        let Some(repair) = &mut self.repair else { return };
        for head in heads {
            let own = self.grains.get(head.grain).and_then(|register| register.accepted);
            if let Some(theirs) = head.accepted.filter(|theirs| is_behind(own, *theirs)) {
                let ahead = repair.ahead.entry(head.grain).or_default();
                ahead.peers.push((from, theirs));
                ahead.is_held |= head.holder.is_some();
            }
        }
        if !repair.requests.has_listed(from) {
            return;
        }
        repair
            .ahead
            .retain(|_, ahead| ahead.peers.iter().any(|(peer, _)| *peer == from));
        let has_all = repair.requests.peers().all(|peer| repair.requests.has_listed(peer));
        let wait = match has_all {
            _ if repair.ahead.is_empty() => 0,
            true => repair.grace_nanos,
            false => LISTING_NANOS,
        };
        repair.compare_at = Some(now.plus_nanos(wait));
        self.compare(now, out);
    }

    /// When it is time, finds the grains on which all listed peers are still ahead, and begins to copy them.
    pub(super) fn compare(&mut self, now: Time, out: &mut Vec<Output>) {
        let is_due = |repair: &mut Box<Repair>| repair.compare_at.is_some_and(|at| at <= now);
        let Some(mut repair) = self.repair.take_if(is_due) else {
            return;
        };
        let requests = &repair.requests;
        let listed: Vec<HostId> = requests.peers().filter(|peer| requests.has_listed(*peer)).collect();
        let (mut wanted, mut blocked) = (BTreeMap::new(), Vec::new());
        for (grain, Ahead { mut peers, is_held }) in std::mem::take(&mut repair.ahead) {
            let register = self.read(grain).unwrap_or_default();
            peers.retain(|(peer, theirs)| listed.contains(peer) && is_behind(register.accepted, *theirs));
            if peers.len() < listed.len() {
                continue;
            }
            peers.retain(|(_, theirs)| register.confirms(self.floor, theirs.ballot).is_ok());
            match peers.iter().map(|(_, theirs)| *theirs).max() {
                Some(last) if last.deleted => {
                    repair.has_failed |= self.copy(grain, last, Body::default(), out).is_err()
                }
                Some(_) => drop(wanted.insert(grain, peers.into_iter().map(|(peer, _)| peer).collect())),
                None => {
                    repair.has_failed = true;
                    // A new activation would fence a live one that only the peers know of. It renews here soon.
                    if !is_held || self.holder(now, grain).is_some() {
                        blocked.push(grain);
                    }
                }
            }
        }
        if repair.has_failed || !wanted.is_empty() {
            out.push(Output::Repair(RepairEvent::Lagging));
        }
        if !blocked.is_empty() {
            out.push(Output::Repair(RepairEvent::Blocked(blocked)));
        }
        repair.compare_at = None;
        repair.requests.pull(wanted);
        self.repair = Some(repair);
        self.end_repair(out);
    }

    /// Takes a state that a peer has sent.
    pub(super) fn repair_pulled(&mut self, grain: GrainId, accepted: Accepted, body: Body, out: &mut Vec<Output>) {
        if !self
            .repair
            .as_mut()
            .is_some_and(|repair| repair.requests.take_state(grain))
        {
            return;
        }
        let is_refused = self.copy(grain, accepted, body, out).is_err();
        if let Some(repair) = &mut self.repair {
            repair.has_failed |= is_refused;
        }
        self.end_repair(out);
    }

    /// Takes a request of a handover or repair that has timed out.
    pub(in crate::replication) fn timed_out(&mut self, peer: HostId, request: Request) {
        match (&mut self.repair, request) {
            // The grain may be gone by now, so the next repair lists it again.
            (Some(repair), Request::State(grain)) if repair.requests.awaits(peer, request) => {
                repair.requests.take_state(grain);
                repair.has_failed = true;
                self.repair.take_if(|repair| repair.requests.is_done());
            }
            _ => self
                .requests()
                .into_iter()
                .for_each(|requests| requests.retry(peer, request)),
        }
    }

    fn end_repair(&mut self, out: &mut Vec<Output>) {
        let repair = self.repair.take_if(|repair| repair.requests.is_done());
        if repair.is_some_and(|repair| !repair.has_failed) {
            out.push(Output::Repair(RepairEvent::Current));
        }
    }

    /// Accepts a peer's state under the ballot that the peer accepted it with.
    fn copy(&mut self, grain: GrainId, last: Accepted, body: Body, out: &mut Vec<Output>) -> Result<(), NackReason> {
        let proposal = Proposal {
            seq: last.seq,
            prev_hash: [0; 16],
            hash: last.hash,
            deletes: last.deleted,
            payload: Payload::Full(body),
        };
        let (step, register) = self.accept_into_register(grain, last.ballot, proposal, out)?;
        if step == Step::Taken {
            self.write(grain, register);
        }
        Ok(())
    }

    /// Whether a repair of configuration `n` is in progress.
    pub(super) fn repairs(&self, n: ConfigNumber) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.requests.n == n)
    }
}

/// A grain's contribution to its slot's digest.
pub(super) fn digest(grain: GrainId, accepted: Option<Accepted>) -> u64 {
    // Both are cryptographic hashes already.
    content(accepted).map_or(0, |hash| {
        (u128::from_le_bytes(hash) ^ u128::from_le_bytes(grain.0)) as u64
    })
}

fn is_behind(own: Option<Accepted>, theirs: Accepted) -> bool {
    own < Some(theirs) && content(own) != content(Some(theirs))
}

/// What replicas must agree on. Ballots may differ, and a tombstone is as good as nothing: replicas forget tombstones at
/// different times, and one that has no state cannot bring the grain back.
fn content(accepted: Option<Accepted>) -> Option<CommitHash> {
    accepted.filter(|last| !last.deleted).map(|last| last.hash)
}
