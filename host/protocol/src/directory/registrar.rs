//! A host's side of registering: the activations here, and which primary has confirmed them.
//!
//! A slot gets another primary when the configuration or the view changes. The new primary is told the slot's
//! activations after a random wait, so that a death doesn't have every host speak at once. Until then requests find the
//! grain by caches and by the promise that the new primary's replica has given: nothing stalls.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::backoff::doubled;
use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::rng::Rng;
use granary_core::time::Time;

use super::host_view::HostView;
use super::message::DirectoryMessage;
use super::settings::Settings;
use crate::slot::Slot;

/// How many activations are registered by one message, so that it fits a few datagrams.
pub(super) const BATCH: usize = 64;
/// The wait between repeats doubles up to this many times the first.
const SLOWEST: u64 = 10;

/// The activations of one slot.
#[derive(Clone, Debug, Default)]
struct Own {
    /// Each activation's ballot, and the host that confirmed it.
    grains: BTreeMap<GrainId, (Ballot, Option<HostId>)>,
    /// The primary that was told.
    primary: Option<HostId>,
    due: Option<Time>,
    repeats: u32,
}

/// All activations of a host.
#[derive(Clone, Debug, Default)]
pub(super) struct Registrar {
    slots: BTreeMap<Slot, Own>,
    due: BTreeSet<(Time, Slot)>,
}

impl Registrar {
    pub(super) fn activated(&mut self, now: Time, grain: GrainId, ballot: Ballot) {
        let slot = Slot::of(grain);
        let own = self.slots.entry(slot).or_default();
        own.grains.insert(grain, (ballot, None));
        own.repeats = 0;
        self.schedule(slot, now);
    }

    /// Forgets an activation. Returns the primary that has to be told.
    pub(super) fn deactivated(&mut self, grain: GrainId, ballot: Ballot) -> Option<HostId> {
        let slot = Slot::of(grain);
        let own = self.slots.get_mut(&slot)?;
        let (known, _) = own.grains.get(&grain)?;
        if *known != ballot {
            return None;
        }
        own.grains.remove(&grain);
        let primary = own.primary;
        if own.grains.is_empty() {
            if let Some(due) = own.due {
                self.due.remove(&(due, slot));
            }
            self.slots.remove(&slot);
        }
        primary
    }

    /// Finds the slots that have another primary now.
    pub(super) fn review(&mut self, now: Time, host_view: &HostView, rng: &mut Rng, settings: &Settings) {
        let moved: Vec<_> = self
            .slots
            .iter()
            .filter(|(slot, own)| own.primary != host_view.primary(**slot))
            .map(|(slot, _)| *slot)
            .collect();
        for slot in moved {
            if let Some(own) = self.slots.get_mut(&slot) {
                own.repeats = 0;
            }
            self.schedule(slot, now.plus_nanos(rng.below(settings.jitter_nanos)));
        }
    }

    /// Takes a primary's confirmation; returns the grains of which the primary knows a higher ballot.
    pub(super) fn confirmed(&mut self, from: HostId, entries: Vec<(GrainId, Ballot)>) -> Vec<(GrainId, Ballot)> {
        let mut outdated = Vec::new();
        for (grain, ballot) in entries {
            let own = self.slots.get_mut(&Slot::of(grain));
            let Some((known, confirmed)) = own.and_then(|own| own.grains.get_mut(&grain)) else {
                continue;
            };
            if ballot >= *known {
                *confirmed = Some(from);
            }
            if ballot > *known {
                outdated.push((grain, ballot));
            }
        }
        outdated
    }

    /// The registrations to send now, with their receivers.
    pub(super) fn due(
        &mut self,
        now: Time,
        host_view: &HostView,
        settings: &Settings,
    ) -> Vec<(HostId, DirectoryMessage)> {
        let mut messages = Vec::new();
        while let Some((at, slot)) = self.due.first().copied().filter(|(at, _)| *at <= now) {
            self.due.remove(&(at, slot));
            let Some(own) = self.slots.get_mut(&slot) else { continue };
            own.due = None;
            let primary = host_view.primary(slot);
            own.primary = primary;
            let untold: Vec<_> = own
                .grains
                .iter()
                .filter(|(_, (_, confirmed))| *confirmed != primary || primary.is_none())
                .map(|(grain, (ballot, _))| (*grain, *ballot))
                .collect();
            if untold.is_empty() {
                continue;
            }
            let wait = settings.register_again_nanos * doubled(1, own.repeats, SLOWEST);
            own.repeats += 1;
            self.schedule(slot, now.plus_nanos(wait));
            if let Some(primary) = primary {
                let n = host_view.n();
                messages.extend(untold.chunks(BATCH).map(|entries| {
                    let entries = entries.to_vec();
                    (primary, DirectoryMessage::Register { n, entries })
                }));
            }
        }
        messages
    }

    pub(super) fn own(&self, grain: GrainId) -> Option<Ballot> {
        let own = self.slots.get(&Slot::of(grain))?;
        own.grains.get(&grain).map(|(ballot, _)| *ballot)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    fn schedule(&mut self, slot: Slot, at: Time) {
        let Some(own) = self.slots.get_mut(&slot) else { return };
        if own.due.is_some_and(|due| due <= at) {
            return;
        }
        if let Some(due) = own.due.replace(at) {
            self.due.remove(&(due, slot));
        }
        self.due.insert((at, slot));
    }
}
