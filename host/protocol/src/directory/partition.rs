//! A primary's side: where the grains of its slots are.
//!
//! The map is soft: it's lost with the process, and empty after a change of primary until the hosts have registered
//! again. Nothing that is committed depends on the map: ballots tell two activations of a grain apart. The map saves a
//! quorum's round trip, and activations that fence each other for nothing.

use std::collections::BTreeMap;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::rng::Rng;
use granary_core::time::Time;

use super::event::{LocateRequest, Located};
use super::host_view::HostView;
use super::settings::Settings;
use crate::placement::{Candidates, Loads, place};
use crate::slot::Slot;

/// A host that was told to activate a grain and may be about to.
#[derive(Clone, Copy, Debug)]
struct Grant {
    host: HostId,
    above: u64,
    until: Time,
}

/// The activations and grants that a primary knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Partition {
    slots: BTreeMap<Slot, BTreeMap<GrainId, Ballot>>,
    places: usize,
    grants: BTreeMap<GrainId, Grant>,
}

impl Partition {
    /// How many activations are known.
    pub(super) fn places(&self) -> usize {
        self.places
    }

    /// Forgets the slots that this host no longer holds.
    pub(super) fn configure(&mut self, host_view: &HostView) {
        self.slots.retain(|slot, _| host_view.holds(*slot));
        self.places = self.slots.values().map(BTreeMap::len).sum();
    }

    /// Notes an activation. Returns the highest ballot known for the grain, which wins.
    pub(super) fn register(
        &mut self,
        grain: GrainId,
        ballot: Ballot,
        host_view: &HostView,
        settings: &Settings,
    ) -> Ballot {
        let known = self.find(grain, host_view);
        if let Some(known) = known.filter(|known| *known >= ballot) {
            return known;
        }
        if self.grants.get(&grain).is_some_and(|grant| grant.host == ballot.host) {
            self.grants.remove(&grain);
        }
        if self.places >= settings.places_most && known.is_none() {
            self.sweep(host_view);
        }
        if self.places < settings.places_most || known.is_some() {
            let replaced = self.slots.entry(Slot::of(grain)).or_default().insert(grain, ballot);
            self.places += usize::from(replaced.is_none());
        }
        ballot
    }

    /// Forgets an activation, if it has this ballot.
    pub(super) fn unregister(&mut self, grain: GrainId, ballot: Ballot) {
        if self.slots.get(&Slot::of(grain)).and_then(|slot| slot.get(&grain)) == Some(&ballot) {
            self.remove(grain);
        }
    }

    /// Locates a grain without asking the replica: by a known activation, or a host that was just told to make one.
    pub(super) fn locate(&mut self, now: Time, request: &LocateRequest, host_view: &HostView) -> Option<Located> {
        let not_here = |host| request.not_here == Some(host);
        match self.find(request.grain, host_view) {
            // No ballot is needed: the asker has been to that host, and knows of no activation.
            Some(known) if not_here(known.host) => self.remove(request.grain),
            Some(known) => return Some(Located::At(known)),
            None => {}
        }
        let grant = self.grants.get(&request.grain)?;
        let holds = grant.until > now && host_view.is_up(grant.host) && !not_here(grant.host);
        holds.then_some(Located::Granted(grant.host, grant.above))
    }

    /// Decides where a grain goes that isn't in the map. `holder` is the promise that the replica here has given.
    pub(super) fn settle(
        &mut self,
        now: Time,
        request: &LocateRequest,
        holder: Option<Ballot>,
        (host_view, loads, rng): (&HostView, &Loads, &mut Rng),
        settings: &Settings,
    ) -> Located {
        let above = holder.map_or(0, |ballot| ballot.counter);
        let host = match holder.filter(|ballot| !host_view.is_gone(*ballot)) {
            // The holder lives but has no activation to be found. Any other host would pre-empt it, so it's the
            // holder's turn again.
            Some(ballot) if request.not_here == Some(ballot.host) => ballot.host,
            Some(ballot) => return Located::At(ballot),
            None => {
                let candidates = Candidates {
                    primary: host_view.me,
                    asker: request.asker,
                    hosts: &host_view.replicas(Slot::of(request.grain)),
                };
                place(now, request.policy, &candidates, loads, rng)
            }
        };
        if self.grants.len() >= settings.asks_most {
            self.grants.retain(|_, grant| grant.until > now);
        }
        if self.grants.len() < settings.asks_most {
            let until = now.plus_nanos(settings.grant_nanos);
            self.grants.insert(request.grain, Grant { host, above, until });
        }
        Located::Granted(host, above)
    }

    /// The activation in the map, unless its process is gone.
    fn find(&mut self, grain: GrainId, host_view: &HostView) -> Option<Ballot> {
        let known = *self.slots.get(&Slot::of(grain))?.get(&grain)?;
        if host_view.is_gone(known) {
            self.remove(grain);
            return None;
        }
        Some(known)
    }

    fn remove(&mut self, grain: GrainId) {
        let slot = self.slots.get_mut(&Slot::of(grain));
        if slot.and_then(|slot| slot.remove(&grain)).is_some() {
            self.places -= 1;
        }
    }

    /// Drops activations whose process is gone, to make room. Otherwise they are only dropped when somebody asks.
    fn sweep(&mut self, host_view: &HostView) {
        for slot in self.slots.values_mut() {
            slot.retain(|_, ballot| !host_view.is_gone(*ballot));
        }
        self.places = self.slots.values().map(BTreeMap::len).sum();
    }
}
