//! Activations of one host whose ballots are confirmed together, and then renewed by one number.
//!
//! A host confirms the ballots of all its activations once a second, although hardly any of them change. So a replica
//! remembers that it has found a whole group good. From then on the group's number stands for its ballots, until one of
//! its grains is taken over: its ballot may be outdated, and the next request has to name them all again.
//!
//! The idea is that of the coalesced heartbeats by which databases keep many Raft groups alive.
//!
//! **Not here:** which activations are in a group ([`renewal`](crate::replication::renewal)).

use std::ops::Bound;

use granary_core::id::{Ballot, GrainId, HostId};
use granary_core::time::Time;

use super::repair::digest;
use super::{Output, Replica};
use crate::configuration::config::ConfigNumber;
use crate::replication::epochs::Displaced;
use crate::replication::messages::{NackReason, ReplicaRequest, ReplicaResponse};
use crate::replication::mutation::Mutation;
use crate::replication::register::{Holder, Register};

/// Superseded commits that are remembered for a read in progress. A read that misses more is requested again.
const MAX_SUPERSEDED: usize = 1024;

/// A group that was good as a whole, and is so still.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Group {
    /// The group's number, which its host gives once.
    number: u64,
    /// The configuration that was asked for.
    n: ConfigNumber,
    /// Its grains' holder was to be heard again by this time, or by a later one.
    first_until: Time,
    /// The same after the last renewal.
    until: Time,
}

impl Replica {
    /// Says which of a host's ballots are still good, up to a limit: the asker asks for less at a time.
    pub(super) fn confirm_all(
        &mut self,
        now: Time,
        from: HostId,
        n: ConfigNumber,
        admitted: Result<(), NackReason>,
        ask: ReplicaRequest,
        out: &mut Vec<Output>,
    ) -> Option<ReplicaResponse> {
        match ask {
            ReplicaRequest::Confirm {
                slot,
                stamp,
                grains,
                group,
            } => {
                let (asked, mut good, mut refused) = (grains.len(), Vec::new(), Vec::new());
                for (grain, ballot) in grains.into_iter().take(self.limits.page) {
                    match admitted.and_then(|()| self.confirm(now, grain, ballot, out)) {
                        Ok(()) => good.push((grain, ballot)),
                        Err(refusal) => refused.push((grain, ballot, refusal)),
                    }
                }
                let is_held = |(grain, ballot): &(GrainId, Ballot)| {
                    let holder = self.grains.get(*grain).and_then(|register| register.holder);
                    holder.is_some_and(|holder| (holder.host, holder.ballot) == (from, *ballot))
                };
                if let Some(number) = group.filter(|_| good.len() == asked && good.iter().all(is_held)) {
                    self.begin_group(now, from, n, number);
                }
                Some(ReplicaResponse::Confirmed {
                    slot,
                    stamp,
                    good,
                    refused,
                })
            }
            // A refusal would make the host name all its grains again, every second until the handover ends.
            ReplicaRequest::Renew { .. } if admitted == Err(NackReason::Installing) => None,
            ReplicaRequest::Renew { slot, stamp, group } => Some(ReplicaResponse::Renewed {
                slot,
                stamp,
                group,
                is_good: admitted.is_ok() && self.renew_group(now, from, n, group),
            }),
            _ => None,
        }
    }

    fn begin_group(&mut self, now: Time, from: HostId, n: ConfigNumber, number: u64) {
        let until = now.plus_nanos(self.limits.lease_nanos);
        let group = Group {
            number,
            n,
            first_until: until,
            until,
        };
        self.groups.insert(from, group);
    }

    /// Returns `false` when the replica has to be told the group's ballots again.
    fn renew_group(&mut self, now: Time, from: HostId, n: ConfigNumber, number: u64) -> bool {
        let until = now.plus_nanos(self.limits.lease_nanos);
        let group = self.groups.get_mut(&from);
        let group = group.filter(|group| (group.number, group.n) == (number, n));
        group.map(|group| group.until = until).is_some()
    }

    /// Runs `end` for an activation that its host has given up. The host no longer counts it among its group, which
    /// therefore stays good. So does its epoch.
    pub(super) fn keeping_group(&mut self, grain: GrainId, ballot: Ballot, end: impl FnOnce(&mut Replica)) {
        // A late request may remove the holder of a later activation, which the host does count on.
        let holder = self.grains.get(grain).and_then(|register| register.holder);
        if holder.is_some_and(|holder| holder.ballot != ballot) {
            return end(self);
        }
        let group = self.groups.get(&ballot.host).copied();
        end(self);
        self.displaced = Displaced::Nobody;
        self.groups.extend(group.map(|group| (ballot.host, group)));
    }

    /// A grain's register. Its holder's time is what renewals have made of it.
    pub(super) fn read(&self, grain: GrainId) -> Option<Register> {
        self.grains.get(grain).map(|register| self.as_renewed(register))
    }

    /// The registers from this grain on, in order.
    pub(super) fn read_from(&self, first: Bound<GrainId>) -> impl Iterator<Item = (GrainId, Register)> {
        let registers = self.grains.iter_from(first);
        registers.map(|(grain, register)| (grain, self.as_renewed(register)))
    }

    pub(super) fn as_renewed(&self, register: Register) -> Register {
        Register {
            holder: register.holder.map(|holder| self.renewed(holder)),
            ..register
        }
    }

    fn renewed(&self, holder: Holder) -> Holder {
        let group = self.groups.get(&holder.host);
        // A grain that was heard of earlier isn't in the group: its activation has ended, and nobody has said so.
        let group = group.filter(|group| group.first_until <= holder.until);
        Holder {
            until: group.map_or(holder.until, |group| group.until.max(holder.until)),
            ..holder
        }
    }

    /// Puts a grain's register in its place. If the grain has another holder now, the former one's group isn't good any
    /// more.
    pub(super) fn write(&mut self, grain: GrainId, register: Register) {
        let before = self.grains.insert(grain, register).unwrap_or_default();
        self.changed(before.holder, register.holder);
        let rest = self.digest.wrapping_sub(digest(grain, before.accepted));
        self.digest = rest.wrapping_add(digest(grain, register.accepted));
        if let Some(load) = self
            .loads
            .get_mut(&grain)
            .filter(|_| before.accepted != register.accepted)
        {
            if load.superseded.len() >= MAX_SUPERSEDED {
                load.superseded.pop_front();
            }
            load.superseded.extend(before.accepted);
        }
    }

    /// Takes a grain's register away.
    pub(super) fn remove(&mut self, grain: GrainId) -> Option<Register> {
        let register = self.grains.remove(grain)?;
        self.changed(register.holder, None);
        self.digest = self.digest.wrapping_sub(digest(grain, register.accepted));
        Some(register)
    }

    fn changed(&mut self, before: Option<Holder>, now: Option<Holder>) {
        let ballot = |holder: Holder| (holder.host, holder.ballot);
        let former = before.filter(|before| now.map(ballot) != Some(ballot(*before)));
        // A host to which a grain is being handed has no ballot for it yet.
        if let Some(former) = former.filter(|former| former.host == former.ballot.host) {
            self.displaced.add(former.host);
        }
        if let Some(former) = former.filter(|_| !self.rules.breaks(Mutation::StaleGroup)) {
            self.groups.remove(&former.host);
        }
    }
}
