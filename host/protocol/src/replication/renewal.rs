//! When the activations of a slot have their ballots confirmed, and by which number.
//!
//! Slots take turns within a period. Requests that leave together cost much less than single ones, but all at once
//! would hold up commits.
//!
//! A host may have a million activations, so the work of a period must not grow with them. A large [`Group`] keeps the
//! replicas' responses and watches the lease for its members, which read the responses only when they have other work.
//! It also outlives changes for a few periods, while newcomers are confirmed by name.
//!
//! **Not here:** the requests ([`proposers`](super::proposers)), and what replicas know of a group
//! (`replica/groups.rs`).

use std::collections::BTreeSet;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use super::replica_set::{ByHost, ReplicaSet};
use crate::slot::{SLOTS, Slot, SlotMap};

/// In how many parts all slots ask within a period.
const PARTS: u64 = SLOTS as u64 / SLOTS_PER_PART;
/// Each part sends a frame to nearly every peer, so fewer slots ask in fewer parts.
const SLOTS_PER_PART: u64 = 256;
/// A group that has changed is named again after one period for so many members.
const MEMBERS_PER_PERIOD: usize = 4;
/// Until then, a replica that has missed a release takes the grain for held.
const MAX_STALE_PERIODS: usize = 10;

/// The slots of a host that have activations.
#[derive(Debug)]
pub(super) struct Renewals {
    period: u64,
    slots: SlotMap<Renewal>,
    due: BTreeSet<(Time, Slot)>,
    /// The last number given to a group.
    last: u64,
}

#[derive(Debug, Default)]
pub(super) struct Renewal {
    pub(super) due: Time,
    /// The highest stamp of the slot's activations and requests.
    pub(super) stamp: u64,
    /// The stamp of the slot's last request.
    pub(super) asked: u64,
    /// `None` if the next request has to name all activations.
    pub(super) group: Option<Group>,
}

/// Activations that replicas know by one number. When it is named again with its newcomers, it gets a new number and
/// keeps its responses. A response therefore counts for those members that had been named by its stamp.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) number: u64,
    /// Identifies the group through its changes of number.
    pub(super) first_number: u64,
    /// How many members were named under this number, and with which stamp.
    pub(super) size: usize,
    pub(super) named: u64,
    /// The slot's activations that are not members.
    pub(super) newcomers: BTreeSet<GrainId>,
    has_changed: bool,
    /// The latest stamp with which each replica has found the group good.
    pub(super) responses: ByHost<u64>,
    /// Rises with each response.
    pub(super) version: u64,
    /// The stamp from which the members' lease runs, while the group watches it for them.
    pub(super) lease_from: Option<u64>,
}

impl Group {
    pub(super) fn is_large(&self) -> bool {
        self.stale_periods() > 1
    }

    /// Takes a replica's response. Returns the highest stamp that a quorum has responded to.
    pub(super) fn hear(&mut self, from: HostId, stamp: u64, set: &ReplicaSet) -> Option<u64> {
        let last = self.responses.or_default(from);
        (*last, self.version) = (stamp.max(*last), self.version + 1);
        set.quorum_stamp(&self.responses)
    }

    fn stale_periods(&self) -> u64 {
        (self.size / MEMBERS_PER_PERIOD).clamp(1, MAX_STALE_PERIODS) as u64
    }
}

impl Renewals {
    /// The renewals of a host that has started for the `incarnation`-th time. No earlier start has given a number that
    /// this one gives.
    pub(super) fn new(incarnation: u32, period: u64) -> Renewals {
        Renewals {
            period: period.max(1),
            slots: SlotMap::default(),
            due: BTreeSet::new(),
            last: u64::from(incarnation) << 32,
        }
    }

    pub(super) fn get(&mut self, slot: Slot) -> Option<&mut Renewal> {
        self.slots.get_mut(slot)
    }

    pub(super) fn group(&mut self, slot: Slot) -> Option<&mut Group> {
        self.get(slot)?.group.as_mut()
    }

    /// An activation has begun or ended. `stamp` is that of its last request.
    pub(super) fn changed(&mut self, now: Time, grain: GrainId, is_active: bool, stamp: u64) {
        let slot = Slot::of(grain);
        if self.slots.get(slot).is_none() {
            self.put_off(now, slot);
        }
        let Some(renewal) = self.get(slot) else { return };
        renewal.stamp = renewal.stamp.max(stamp);
        // A group that has shrunk may still watch its members' lease.
        let outlives = |group: &&mut Group| group.is_large() || group.lease_from.is_some();
        let Some(group) = renewal.group.as_mut().filter(outlives) else {
            renewal.group = None;
            return;
        };
        group.has_changed = true;
        match is_active {
            true => group.newcomers.insert(grain),
            false => group.newcomers.remove(&grain),
        };
    }

    /// The slot has no activations any more.
    pub(super) fn remove(&mut self, slot: Slot) {
        if let Some(renewal) = self.slots.remove(slot) {
            self.due.remove(&(renewal.due, slot));
        }
    }

    /// Returns a slot whose turn it is, and puts its next turn off.
    pub(super) fn next(&mut self, now: Time) -> Option<Slot> {
        let (_, slot) = self.due.first().copied().filter(|(due, _)| *due <= now)?;
        self.put_off(now, slot);
        Some(slot)
    }

    /// When the next slot's turn is.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Whether the slot's activations are to be named in this turn. Slots with large groups take turns at that, too.
    pub(super) fn needs_group(&mut self, now: Time, slot: Slot) -> bool {
        let turn = now.0 / self.period + u64::from(slot.number()) / PARTS;
        let is_outdated = |group: &mut Group| group.has_changed && turn.is_multiple_of(group.stale_periods());
        self.group(slot).is_none_or(is_outdated)
    }

    /// Gives the slot's group a new number, under which its last request names `size` members. Returns its first
    /// number.
    pub(super) fn name_group(&mut self, slot: Slot, size: usize, newcomers: BTreeSet<GrainId>) -> u64 {
        self.last += 1;
        let number = self.last;
        let Some(renewal) = self.get(slot) else { return number };
        let group = renewal.group.get_or_insert_with(|| Group {
            first_number: number,
            ..Group::default()
        });
        (group.number, group.size, group.named) = (number, size, renewal.asked);
        (group.newcomers, group.has_changed) = (newcomers, false);
        group.first_number
    }

    /// A stamp above all earlier ones of the slot's activations.
    pub(super) fn next_stamp(&mut self, now: Time, slot: Slot) -> u64 {
        self.get(slot).map_or(now.0, |renewal| {
            renewal.stamp = now.0.max(renewal.stamp + 1);
            renewal.asked = renewal.stamp;
            renewal.stamp
        })
    }

    fn put_off(&mut self, now: Time, slot: Slot) {
        // A change of the parts moves a slot's turn, which still comes within a period.
        let parts = (self.due.len() as u64)
            .div_ceil(SLOTS_PER_PART)
            .max(1)
            .next_power_of_two();
        let offset = self.period / parts * (u64::from(slot.number()) % parts);
        let due = Time(now.0.saturating_sub(offset) / self.period * self.period).plus_nanos(offset + self.period);
        let renewal = self.slots.get_or_insert_with(slot, Renewal::default);
        self.due.remove(&(renewal.due, slot));
        renewal.due = due;
        self.due.insert((due, slot));
    }
}
