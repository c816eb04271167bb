//! The requests by which a slot's activations have their ballots confirmed, and the responses about a whole group.
//!
//! **Not here:** when slots ask, and when their groups are named again ([`renewal`](crate::replication::renewal)).

use std::collections::BTreeSet;

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use super::{Entry, Proposers};
use crate::configuration::config::ConfigNumber;
use crate::replication::messages::{Message, ReplicaRequest, ReplicaResponse};
use crate::replication::proposer::{Input, Output, Proposer};
use crate::replication::renewal::Renewal;
use crate::slot::Slot;

/// Grains in one request about ballots, and so in a group. A replica reads no more of one.
const GRAINS_PER_REQUEST: usize = 512;

impl Entry {
    /// Tells the proposer of the slot's requests and responses since its last input. This must precede every input, so
    /// that a read never takes the response to an earlier request for its own.
    pub(super) fn catch_up(&mut self, now: Time, renewal: &Renewal, out: &mut Vec<Output>) {
        self.proposer.catch_up(renewal.asked);
        let group = renewal.group.as_ref().filter(|group| group.first_number == self.group);
        let Some(group) = group.filter(|group| group.version != self.version) else {
            return;
        };
        self.version = group.version;
        for &(from, stamp) in group.responses.iter().filter(|(_, stamp)| *stamp >= self.named) {
            let response = ReplicaResponse::Renewed {
                slot: Slot::of(self.proposer.grain()),
                stamp,
                group: group.number,
                is_good: true,
            };
            // A group ends with its configuration.
            let n = self.proposer.configuration();
            self.proposer.handle(now, Input::Received { from, n, response }, out);
        }
    }
}

impl Proposers {
    /// Asks the slot's replicas whether the ballots of its activations are still good.
    pub(super) fn renew(
        &mut self,
        now: Time,
        slot: Slot,
        out: &mut Vec<(GrainId, Output)>,
        sends: &mut Vec<(HostId, Message)>,
    ) {
        if self.active(slot).next().is_none() {
            return self.renewals.remove(slot);
        }
        let next_turn = self.renewals.get(slot).map(|renewal| renewal.due);
        let lease_nanos = self.limits.lease_nanos;
        let is_ending = |from: &mut u64| Some(Time(*from).plus_nanos(lease_nanos)) < next_turn;
        let group = self.renewals.group(slot);
        if group.is_some_and(|group| group.lease_from.take_if(is_ending).is_some()) {
            // The lease may end before the next turn, so each member watches its own again.
            self.update_members(now, slot, out);
        }
        let is_due = self.active(slot).any(|proposer| proposer.is_renewal_due(now));
        let Some(set) = self.sets.get(&slot).filter(|_| is_due).cloned() else {
            return;
        };
        let needs_group = self.renewals.needs_group(now, slot);
        let stamp = self.next_stamp(now, slot);
        if needs_group {
            self.name_group(slot, stamp);
        }
        let Some(group) = self.renewals.group(slot) else { return };
        let (group, newcomers) = (group.number, Vec::from_iter(group.newcomers.iter().copied()));
        let mut requests = vec![match needs_group {
            true => {
                let members = self.members(slot);
                self.confirm(slot, stamp, &members, Some(group))
            }
            false => ReplicaRequest::Renew { slot, stamp, group },
        }];
        let pages = newcomers.chunks(GRAINS_PER_REQUEST);
        requests.extend(pages.map(|grains| self.confirm(slot, stamp, grains, None)));
        for to in &set.hosts {
            let asks = requests.iter().cloned();
            sends.extend(asks.map(|ask| (*to, Message::Ask { n: set.n, ask })));
        }
    }

    /// Takes a replica's response about a group.
    pub(super) fn renewed(
        &mut self,
        now: Time,
        (from, n): (HostId, ConfigNumber),
        response: &ReplicaResponse,
        out: &mut Vec<(GrainId, Output)>,
    ) {
        let ReplicaResponse::Renewed {
            slot,
            stamp,
            group: number,
            is_good,
        } = *response
        else {
            return;
        };
        let Some(Renewal { due, asked, group, .. }) = self.renewals.get(slot) else {
            return;
        };
        // If the activations are others by now, they are asked about again.
        let Some(group) = group.as_mut().filter(|group| group.number == number) else {
            return;
        };
        if !is_good {
            let (members, stamp) = (self.members(slot), self.next_stamp(now, slot));
            let ask = self.confirm(slot, stamp, &members, Some(number));
            let message = Message::Ask { n, ask };
            return out.extend(
                members
                    .first()
                    .map(|grain| (*grain, Output::Send { to: from, message })),
            );
        }
        let set = self.sets.get(&slot);
        let Some(set) = set.filter(|set| set.n == n && set.holds(from) && stamp <= *asked) else {
            return;
        };
        let confirmed = group.hear(from, stamp, set);
        let tells_members = if group.lease_from.is_some() {
            // A member's own lease may have ended before the first response that counts for it.
            std::mem::replace(&mut group.lease_from, confirmed) < confirmed && self.isolated > 0
        } else if group.is_large() {
            group.lease_from = confirmed.filter(|from| Time(*from).plus_nanos(self.limits.lease_nanos) >= *due);
            confirmed >= Some(stamp)
        } else {
            // Once a quorum has said so, the other replicas tell nothing new.
            !self.active(slot).all(|proposer| proposer.is_confirmed_at(stamp))
        };
        if tells_members {
            self.update_members(now, slot, out);
        }
    }

    /// Turns the confirmation of all that a large group has just named into a response about the group, which its
    /// members need not hear one by one.
    pub(super) fn as_renewal(&mut self, response: ReplicaResponse) -> ReplicaResponse {
        if let ReplicaResponse::Confirmed { slot, stamp, good, .. } = &response
            && let Some(group) = self.renewals.group(*slot).filter(|group| group.is_large())
            && (group.named, group.size) == (*stamp, good.len())
            // A full page of newcomers has the same stamp and length.
            && self.grains.get(good[0].0).is_some_and(|entry| entry.group == group.first_number)
        {
            return ReplicaResponse::Renewed {
                slot: *slot,
                stamp: *stamp,
                group: group.number,
                is_good: true,
            };
        }
        response
    }

    fn next_stamp(&mut self, now: Time, slot: Slot) -> u64 {
        let stamp = self.renewals.next_stamp(now, slot);
        self.last_stamp = self.last_stamp.max(stamp);
        stamp
    }

    fn update_members(&mut self, now: Time, slot: Slot, out: &mut Vec<(GrainId, Output)>) {
        for grain in self.members(slot) {
            self.step(now, grain, None, out);
        }
    }

    /// Adds as many of the slot's activations to its group as one request can name.
    fn name_group(&mut self, slot: Slot, stamp: u64) {
        let mut size = self.members(slot).len();
        let first = self.renewals.group(slot).map(|group| group.first_number);
        let (mut joining, mut newcomers) = (Vec::new(), BTreeSet::new());
        for (grain, entry) in self.grains.slot_mut(slot) {
            if !entry.proposer.is_active() || Some(entry.group) == first {
                continue;
            }
            if size < GRAINS_PER_REQUEST {
                size += 1;
                joining.push(entry);
            } else {
                newcomers.insert(*grain);
            }
        }
        let first = self.renewals.name_group(slot, size, newcomers);
        for entry in joining {
            (entry.group, entry.named, entry.version) = (first, stamp, 0);
        }
    }

    fn confirm(&self, slot: Slot, stamp: u64, grains: &[GrainId], group: Option<u64>) -> ReplicaRequest {
        let ballot = |grain: &GrainId| Some((*grain, self.grains.get(*grain)?.proposer.ballot()));
        ReplicaRequest::Confirm {
            slot,
            stamp,
            grains: grains.iter().filter_map(ballot).collect(),
            group,
        }
    }

    fn members(&mut self, slot: Slot) -> Vec<GrainId> {
        let group = self.renewals.group(slot).map(|group| group.first_number);
        let entries = self.grains.slot(slot).iter();
        let members = entries.filter(|(_, entry)| Some(entry.group) == group);
        members.map(|(grain, _)| *grain).collect()
    }

    fn active(&self, slot: Slot) -> impl Iterator<Item = &Proposer> {
        let proposers = self.grains.slot(slot).values().map(|entry| &entry.proposer);
        proposers.filter(|proposer| proposer.is_active())
    }
}
