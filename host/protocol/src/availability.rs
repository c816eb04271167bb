//! Which slots can be served with the hosts that are reachable, and whose disks the others are waiting for.
//!
//! A slot needs a quorum of its replicas. Until those have taken it over, it also needs a read quorum of each set of
//! hosts that held it before, and these need not be members any more.

use std::collections::BTreeMap;

use granary_core::id::HostId;

use crate::configuration::config::{Config, Replicas, SlotReplicas};
use crate::slot::{Slot, SlotSet};

/// The state of all slots, as one host sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Slots whose grains cannot be served.
    pub without_quorum: usize,
    /// For each host, the slots that have no quorum without it: now if it is down, or once it stops.
    pub needed: BTreeMap<HostId, usize>,
    /// For each host, the slots that it no longer holds, but whose handover is not known to be complete.
    pub handing_over: BTreeMap<HostId, usize>,
}

impl Availability {
    /// `served` are the slots whose new replicas are known to have taken over since `config` was decided.
    pub fn of(config: &Config, served: &SlotSet, is_reachable: impl Fn(HostId) -> bool) -> Availability {
        let mut all = Availability::default();
        let (mut needed, mut leaving) = (Vec::new(), Vec::new());
        for slot in Slot::all() {
            let (here, mut has_quorum) = (config.slot(slot), true);
            let sources = if here.is_settled() { &[][..] } else { &here.sources };
            let awaited = sources.iter().filter(|_| !served.contains(slot));
            let awaited = awaited.map(|source| (&source.replicas, source.replicas.read_quorum()));
            for (replicas, quorum) in awaited.chain([(&here.replicas, here.replicas.quorum())]) {
                let reachable = count(replicas, &is_reachable);
                has_quorum &= reachable >= quorum;
                let is_needed = |host: &&HostId| reachable - usize::from(is_reachable(**host)) < quorum;
                needed.extend(replicas.hosts().iter().filter(is_needed));
            }
            let former = sources.iter().flat_map(|source| source.replicas.hosts());
            leaving.extend(former.filter(|host| here.replicas.position(**host).is_none()));
            all.without_quorum += usize::from(!has_quorum);
            count_each(&mut all.needed, &mut needed);
            count_each(&mut all.handing_over, &mut leaving);
        }
        all
    }
}

/// Counts the slots of which none of the hosts that `is_left` has a replica that was ever served.
pub fn slots_without_replica(config: &Config, served: &SlotSet, is_left: impl Fn(HostId) -> bool) -> usize {
    let is_gone = |(slot, here): &(Slot, &SlotReplicas)| {
        let source = here.sources.first().filter(|_| !served.contains(*slot));
        count(source.map_or(&here.replicas, |source| &source.replicas), &is_left) == 0
    };
    Slot::all().zip(config.slots.iter()).filter(is_gone).count()
}

fn count(replicas: &Replicas, is_one: &impl Fn(HostId) -> bool) -> usize {
    replicas.hosts().iter().filter(|host| is_one(**host)).count()
}

/// Adds one for each of `hosts`, however often it is listed, and empties the list.
fn count_each(counts: &mut BTreeMap<HostId, usize>, hosts: &mut Vec<HostId>) {
    hosts.sort_unstable();
    hosts.dedup();
    hosts.drain(..).for_each(|host| *counts.entry(host).or_default() += 1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::config::{ClusterId, ConfigNumber, Member};

    fn host(n: u8) -> HostId {
        HostId([n; 16])
    }

    /// One slot has moved from hosts 1, 4 and 5 to hosts 1, 2 and 3, where all others are settled.
    fn after_a_removal() -> Config {
        let set = |hosts: [u8; 3]| Replicas::new(&hosts.map(host)).unwrap();
        let (weight, zone) = (1, String::new());
        let mut config = Config::first(
            ClusterId([0; 16]),
            Member {
                host: host(1),
                weight,
                zone,
            },
        );
        let on = |hosts| SlotReplicas {
            replicas: set(hosts),
            ..config.slots[0].clone()
        };
        let mut slots = vec![on([1, 2, 3]).then(ConfigNumber(2), set([1, 2, 3]), true); config.slots.len()];
        slots[0] = on([1, 4, 5]).then(ConfigNumber(2), set([1, 2, 3]), true);
        config.slots = slots.into();
        config
    }

    #[test]
    fn a_handover_needs_the_disks_of_removed_hosts() {
        let (config, none) = (after_a_removal(), SlotSet::new());
        let found = Availability::of(&config, &none, |it| it <= host(3));
        assert_eq!(found.without_quorum, 1);
        assert_eq!(found.needed, [1, 4, 5].map(|n| (host(n), 1)).into());
        assert_eq!(found.handing_over, [4, 5].map(|n| (host(n), 1)).into());

        let one_is_back = Availability::of(&config, &none, |it| it <= host(4));
        assert_eq!(one_is_back.without_quorum, 0);
        assert_eq!(one_is_back.needed, [1, 4].map(|n| (host(n), 1)).into());

        let served = Slot::all().take(1).collect();
        let taken_over = Availability::of(&config, &served, |it| it <= host(3));
        assert_eq!((taken_over.without_quorum, taken_over.needed.len()), (0, 0));
    }

    #[test]
    fn replicas_that_have_not_taken_over_are_no_way_back() {
        let (config, none) = (after_a_removal(), SlotSet::new());
        assert_eq!(slots_without_replica(&config, &none, |it| it == host(1)), 0);
        assert_eq!(slots_without_replica(&config, &none, |it| it == host(2)), 1);
    }
}
