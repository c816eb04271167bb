//! An operator removes a host that is down, or gives up its disk.
//!
//! Removing only hurries what the roster would do. Giving up breaks **invariant 3** on purpose: a slot is taken over
//! from fewer replicas than a quorum, and loses the commits that only the lost hosts had. Neither is stored, because the
//! next settled configuration no longer names the host. Until then the operator's command repeats it.

use granary_core::id::HostId;
use granary_core::time::Time;

use super::{Output, Protocols};
use crate::configuration::config::{SlotReplicas, Source};
use crate::configuration::event as chain;
use crate::replication::replica;
use crate::replication::replica_set::{Assignment, ReplicaSet};
use crate::slot::Slot;

impl Protocols {
    pub(super) fn leave(&mut self, now: Time, out: &mut Vec<Output>) {
        let (host, presence) = (self.me, chain::Presence::Leaving);
        self.chain(now, chain::Input::Seen { host, presence }, out);
    }

    pub(super) fn evict(&mut self, now: Time, host: HostId, is_lost: bool, out: &mut Vec<Output>) {
        let Some(config) = self
            .config
            .clone()
            .filter(|_| host != self.me && !self.chain.is_alive(host))
        else {
            return;
        };
        let is_newly_lost = is_lost && config.holders().contains(&host) && self.lost.insert(host);
        let presence = chain::Presence::Evicted {
            is_lost: self.lost.contains(&host),
        };
        self.chain(now, chain::Input::Seen { host, presence }, out);
        for slot in Slot::all().filter(|slot| is_newly_lost && !config.slot(*slot).is_settled()) {
            if config.replicas(slot).contains(&self.me) {
                let input = replica::Input::Assigned(self.assignment(config.slot(slot)));
                self.replica(now, None, slot, input, out);
            }
        }
    }

    /// A slot of a configuration as its replicas read it.
    pub(super) fn assignment(&self, slot: &SlotReplicas) -> Assignment {
        let source = |(at, Source { n, replicas }): (usize, &Source)| {
            let mut left = replicas.hosts().to_vec();
            left.retain(|host| !self.lost.contains(host));
            let hosts = match left.len() {
                // A later source may never have served. Without the first one, the slot would start empty.
                0 if at > 0 => return None,
                count if count > 0 && count < replicas.read_quorum() => left,
                _ => replicas.hosts().to_vec(),
            };
            Some(ReplicaSet {
                n: *n,
                hosts: hosts.into(),
            })
        };
        Assignment {
            set: ReplicaSet {
                n: slot.since,
                hosts: slot.replicas.hosts().into(),
            },
            sources: slot.sources.iter().enumerate().filter_map(source).collect(),
        }
    }
}
