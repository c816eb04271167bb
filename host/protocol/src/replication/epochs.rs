//! Confirms all the reads of a round with one request per peer, however many grains they are about.
//!
//! A replica host keeps an **epoch** for each other host. It changes whenever one of that host's activations is displaced as
//! the holder of a grain, other than by its own release, and whenever a slot is sealed or the replica host restarts. It never
//! returns to an earlier value. So a replica still finds a ballot good if, in this order:
//!
//! 1. the activation's host has seen an epoch,
//! 2. the replica has found the ballot good, in response to any later request: a commit, a renewal or a read's own,
//! 3. the read has arrived,
//! 4. the replica has responded to a later request with the same epoch.
//!
//! Step 4 is the response that **invariant 9** asks for. A read that lacks a quorum of such replicas, at first or later, takes
//! the proposer's own path, which names its grain.
//!
//! **Not here:** that path (`proposer/reads.rs`), and when a holder is displaced (`replica/groups.rs`).

mod takeovers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use granary_core::id::{Ballot, GrainId, HostId, Seq};
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

pub use self::takeovers::Displaced;
pub(super) use self::takeovers::Takeovers;
use super::mutation::{Mutation, Rules};
use super::replica_set::PerReplica;

/// Reads that may wait here. Further ones take the proposer's path, which has a limit for each grain.
const MAX_READS: usize = 1 << 16;

/// A message about epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Asks for the sender's epoch at the receiver.
    Request(Counter),
    /// Responds to a request.
    Response {
        /// As in the request.
        request: Counter,
        /// The epoch.
        epoch: Counter,
    },
}

/// A number that a host never uses twice, even across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter {
    /// The number of the host's start.
    pub incarnation: u32,
    /// Rises within one start.
    pub count: u64,
}

/// A read that waits for confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Read {
    pub(crate) grain: GrainId,
    pub(crate) ballot: Ballot,
    pub(crate) ticket: u64,
    pub(crate) sees: Seq,
}

/// The stamp of the last request for which each replica has found a ballot good.
#[derive(Clone, Debug)]
pub(crate) struct Confirmations {
    pub(super) quorum: usize,
    pub(super) stamps: PerReplica<(HostId, u64)>,
}

/// An action for the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Send a message; also to this host itself.
    Send(HostId, Message),
    Confirmed(Read),
    /// Give the read to its proposer.
    Unconfirmed(Read),
}

/// The epochs that this host has seen, and the reads that rely on them.
#[derive(Debug)]
pub(crate) struct Epochs {
    incarnation: u32,
    timeout_nanos: u64,
    rules: Rules,
    peers: BTreeMap<HostId, Peer>,
    /// In the order of their arrival. Decided ones are `None` until they reach the front, which has the index `first`.
    reads: VecDeque<Option<Waiting>>,
    first: u64,
    /// The number of the next round of requests, the peers that it goes to, and since when it is due.
    round: u64,
    wanted: Vec<HostId>,
    due: Option<Time>,
    /// Requests with their timeouts, oldest first.
    sent: VecDeque<(Time, HostId, u64)>,
}

#[derive(Debug, Default)]
struct Peer {
    /// The epoch, and the last stamp before it was first seen.
    epoch: Option<(Counter, u64)>,
    /// The last round that the peer is part of, and the last one that has got a response or has timed out.
    requested: u64,
    settled: u64,
    /// The round and index of each read that counts on the peer.
    reads: VecDeque<(u64, u64)>,
}

#[derive(Debug)]
struct Waiting {
    read: Read,
    /// How many more replicas have to respond, and how many may fail to.
    missing: usize,
    spare: usize,
}

impl Epochs {
    pub(crate) fn new(incarnation: u32, timeout_nanos: u64, rules: Rules) -> Epochs {
        Epochs {
            incarnation,
            timeout_nanos,
            rules,
            peers: BTreeMap::new(),
            reads: VecDeque::new(),
            first: 0,
            round: 1,
            wanted: Vec::new(),
            due: None,
            sent: VecDeque::new(),
        }
    }

    /// Takes a read that has just arrived. Returns false if it needs the proposer's path.
    pub(crate) fn read(&mut self, now: Time, read: Read, confirmations: &Confirmations) -> bool {
        let mut covering = PerReplica::new();
        for &(host, stamp) in &confirmations.stamps {
            let peer = self.peers.entry(host).or_default();
            match peer.epoch {
                Some((_, since)) if stamp > since || self.rules.breaks(Mutation::EarlyEpoch) => covering.push(host),
                None if peer.requested <= peer.settled => self.request(now, host, None),
                Some(_) | None => {}
            }
        }
        let missing = confirmations.quorum;
        let spare = covering.len().checked_sub(missing);
        let Some(spare) = spare.filter(|_| self.reads.len() < MAX_READS) else {
            return false;
        };
        let index = self.first + self.reads.len() as u64;
        self.reads.push_back(Some(Waiting { read, missing, spare }));
        for host in covering {
            self.request(now, host, Some(index));
        }
        true
    }

    /// Takes a peer's response. `last_stamp` is the highest stamp that any proposer has used so far.
    pub(crate) fn respond(
        &mut self,
        from: HostId,
        (request, epoch): (Counter, Counter),
        last_stamp: u64,
        out: &mut Vec<Output>,
    ) {
        let is_sent = request.incarnation == self.incarnation && request.count < self.round;
        let peer = self.peers.get_mut(&from);
        let Some(peer) = peer.filter(|peer| is_sent && request.count > peer.settled) else {
            return;
        };
        peer.settled = request.count;
        if peer.epoch.is_some_and(|(known, _)| known == epoch) {
            while let Some((_, index)) = peer.reads.pop_front_if(|(round, _)| *round <= request.count) {
                let entry = entry(&mut self.reads, self.first, index);
                let done = entry.and_then(|entry| {
                    entry.take_if(|waiting| {
                        waiting.missing -= 1;
                        waiting.missing == 0
                    })
                });
                out.extend(done.map(|waiting| Output::Confirmed(waiting.read)));
            }
        } else {
            peer.epoch = Some((epoch, last_stamp));
            self.discount(from, out);
        }
        self.trim();
    }

    /// When [`Epochs::wake`] is due. After a read that is at once, and the driver decides how many inputs come first.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.or(self.sent.front().map(|(at, ..)| *at))
    }

    /// Gives up on peers that have not responded in time, and sends the next round of requests.
    pub(crate) fn wake(&mut self, now: Time, out: &mut Vec<Output>) {
        while let Some((_, host, round)) = self.sent.pop_front_if(|(at, ..)| *at <= now) {
            if let Some(peer) = self.peers.get_mut(&host).filter(|peer| peer.settled < round) {
                // A late response is ignored. Otherwise reads over a slow link would wait for this timeout again and again.
                (peer.epoch, peer.settled) = (None, round);
                self.discount(host, out);
            }
        }
        self.trim();
        if self.due.take().is_none() {
            return;
        }
        let (incarnation, count) = (self.incarnation, self.round);
        for host in self.wanted.drain(..) {
            self.sent.push_back((now.plus_nanos(self.timeout_nanos), host, count));
            out.push(Output::Send(host, Message::Request(Counter { incarnation, count })));
        }
        self.round += 1;
    }

    /// Forgets the hosts that have left the cluster and that no read counts on.
    pub(crate) fn retain(&mut self, is_member: impl Fn(HostId) -> bool) {
        self.peers
            .retain(|host, peer| is_member(*host) || !peer.reads.is_empty());
    }

    fn request(&mut self, now: Time, host: HostId, read: Option<u64>) {
        let peer = self.peers.entry(host).or_default();
        peer.reads.extend(read.map(|index| (self.round, index)));
        if std::mem::replace(&mut peer.requested, self.round) != self.round {
            self.wanted.push(host);
            self.due.get_or_insert(now);
        }
    }

    /// The reads that count on a peer no longer can.
    fn discount(&mut self, host: HostId, out: &mut Vec<Output>) {
        let Some(peer) = self.peers.get_mut(&host) else { return };
        for (_, index) in peer.reads.drain(..) {
            match entry(&mut self.reads, self.first, index) {
                Some(Some(waiting)) if waiting.spare > 0 => waiting.spare -= 1,
                entry => out.extend(entry.and_then(Option::take).map(|it| Output::Unconfirmed(it.read))),
            }
        }
    }

    fn trim(&mut self) {
        while self.reads.pop_front_if(|read| read.is_none()).is_some() {
            self.first += 1;
        }
        let is_settled = |host: &HostId, round| self.peers.get(host).is_none_or(|peer| peer.settled >= round);
        while let Some((_, host, round)) = self.sent.front()
            && is_settled(host, *round)
        {
            self.sent.pop_front();
        }
    }
}

fn entry(reads: &mut VecDeque<Option<Waiting>>, first: u64, index: u64) -> Option<&mut Option<Waiting>> {
    reads.get_mut(usize::try_from(index.checked_sub(first)?).ok()?)
}
