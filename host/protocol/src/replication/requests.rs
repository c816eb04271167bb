//! The listings and states that one slot's replica still needs from its peers, during a handover or a repair.
//!
//! **Not here:** when requests are sent and retried ([`transfers`](super::transfers)), what the responses mean.

use std::collections::BTreeMap;

use granary_core::id::{GrainId, HostId};

use super::messages::{GrainHead, Handover};
use crate::configuration::config::ConfigNumber;
use crate::slot::Slot;

/// Something that a replica requests from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Request {
    /// The next page of the slot's registers.
    Listing,
    /// A grain's whole state.
    State(GrainId),
}

/// The order in which slots are transferred, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Priority {
    /// Like `Staying`, and a call is waiting for the slot.
    StayingCalled,
    /// This host already held the slot. It needs little, and the slot usually has no quorum without it.
    Staying,
    /// Like `Joining`, and a call is waiting for the slot.
    JoiningCalled,
    /// This host is new to the slot and needs all of it.
    Joining,
    /// Anti-entropy, which is rate-limited.
    Repair,
}

/// One slot's outstanding requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Requests {
    /// The configuration that is being installed or repaired.
    pub(super) n: ConfigNumber,
    /// Peers list nothing that they hold from before this configuration.
    oldest: ConfigNumber,
    priority: Priority,
    listings: BTreeMap<HostId, Listing>,
    /// Whether listings are still wanted.
    is_listing: bool,
    /// States that are not in flight, with the peers that can send them.
    unsent: BTreeMap<GrainId, Vec<HostId>>,
    /// States in flight: the peer that was asked, and all that can send them.
    sent: BTreeMap<GrainId, (HostId, Vec<HostId>)>,
    /// Whether the scheduler has yet to learn of new requests or a new priority.
    is_changed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Listing {
    after: Option<GrainId>,
    is_sent: bool,
    is_done: bool,
}

impl Requests {
    /// Begins by requesting a listing from each of `peers`.
    pub(super) fn new(
        n: ConfigNumber,
        oldest: ConfigNumber,
        priority: Priority,
        peers: impl Iterator<Item = HostId>,
    ) -> Requests {
        Requests {
            n,
            oldest,
            priority,
            listings: peers.map(|peer| (peer, Listing::default())).collect(),
            is_listing: true,
            unsent: BTreeMap::new(),
            sent: BTreeMap::new(),
            is_changed: true,
        }
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = HostId> {
        self.listings.keys().copied()
    }

    pub(super) fn is_listing(&self) -> bool {
        self.is_listing
    }

    /// Whether the peer's listing is complete.
    pub(super) fn has_listed(&self, peer: HostId) -> bool {
        self.listings.get(&peer).is_some_and(|listing| listing.is_done)
    }

    /// Whether listing has ended and no state is outstanding.
    pub(super) fn is_done(&self) -> bool {
        !self.is_listing && self.unsent.is_empty() && self.sent.is_empty()
    }

    /// Advances a peer's listing. Returns false for a page that is not the expected one, which must be ignored.
    pub(super) fn take_page(&mut self, from: HostId, after: Option<GrainId>, heads: &[GrainHead], more: bool) -> bool {
        let is_expected = |listing: &&mut Listing| self.is_listing && !listing.is_done && listing.after == after;
        let Some(listing) = self.listings.get_mut(&from).filter(is_expected) else {
            return false;
        };
        // An empty page that is not the last would repeat for ever.
        if more && heads.is_empty() {
            return false;
        }
        *listing = Listing {
            after: heads.last().map(|head| head.grain).or(after),
            is_sent: false,
            is_done: !more,
        };
        self.is_changed |= more;
        true
    }

    /// Stops listing, and requests each of these states from one of the peers given with it.
    pub(super) fn pull(&mut self, states: BTreeMap<GrainId, Vec<HostId>>) {
        self.is_listing = false;
        self.is_changed |= !states.is_empty();
        self.unsent = states;
    }

    /// Stops requesting a state. Returns whether it was outstanding.
    pub(super) fn take_state(&mut self, grain: GrainId) -> bool {
        self.sent.remove(&grain).is_some() || self.unsent.remove(&grain).is_some()
    }

    /// Moves the slot ahead of those that no call is waiting for.
    pub(super) fn promote(&mut self) {
        self.priority = match self.priority {
            Priority::Staying => Priority::StayingCalled,
            Priority::Joining => Priority::JoiningCalled,
            _ => return,
        };
        self.is_changed = true;
    }

    /// Returns the priority if the slot has to be scheduled again.
    pub(super) fn take_change(&mut self) -> Option<Priority> {
        std::mem::take(&mut self.is_changed).then_some(self.priority)
    }

    /// Returns the next request that `peer` can serve, and marks it as in flight.
    pub(super) fn next(&mut self, slot: Slot, peer: HostId) -> Option<(Request, Handover)> {
        let (n, oldest) = (self.n, self.oldest);
        if self.is_listing {
            let listing = self.listings.get_mut(&peer);
            let listing = listing.filter(|listing| !listing.is_done && !listing.is_sent)?;
            listing.is_sent = true;
            let after = listing.after;
            return Some((Request::Listing, Handover::Seal { slot, n, oldest, after }));
        }
        let (&grain, _) = self.unsent.iter().find(|(_, holders)| holders.contains(&peer))?;
        let holders = self.unsent.remove(&grain)?;
        self.sent.insert(grain, (peer, holders));
        Some((Request::State(grain), Handover::Pull { slot, n, grain }))
    }

    /// Whether a request is in flight to `peer` and its response is still needed.
    pub(super) fn awaits(&self, peer: HostId, request: Request) -> bool {
        match request {
            Request::Listing => self.is_listing && self.listings.get(&peer).is_some_and(|listing| listing.is_sent),
            Request::State(grain) => self.sent.get(&grain).is_some_and(|(asked, _)| *asked == peer),
        }
    }

    /// Makes a request that timed out available again, a state to any peer that has it.
    pub(super) fn retry(&mut self, peer: HostId, request: Request) {
        if !self.awaits(peer, request) {
            return;
        }
        match request {
            Request::Listing => self.listings.entry(peer).or_default().is_sent = false,
            Request::State(grain) => {
                let holders = self.sent.remove(&grain).map(|(_, holders)| (grain, holders));
                self.unsent.extend(holders);
            }
        }
        self.is_changed = true;
    }
}
