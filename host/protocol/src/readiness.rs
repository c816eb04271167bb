//! Whether a cluster member can serve calls, as `/readyz` reports to load balancers.
//!
//! A host is ready if it sees a quorum of replicas for at least half of the slots. Requiring all slots would take every
//! host out of service when two of five fail. Requiring only one would keep clients on the minority side of a
//! partition, where most calls fail. Each slot has its quorum on at most one side, so a split in two leaves the side
//! that serves more grains ready.
//!
//! The rule has no state, so a host becomes ready again as soon as it sees its peers. Membership's suspicion timeout
//! keeps the result stable: a suspected host still counts as reachable.
//!
//! **Not here:** the local checks of the commit log, the memory budget and the cluster task.

use std::collections::BTreeSet;

use granary_core::id::HostId;

use crate::configuration::config::{Config, SlotReplicas};

/// Why a cluster member cannot serve calls. Both states end without operator action once peers are reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReady {
    /// The host has not learned any configuration, so it cannot route calls.
    NoConfiguration,
    /// Too few replicas are reachable.
    NoQuorum,
}

impl NotReady {
    /// The explanation for operators.
    pub fn reason(self) -> &'static str {
        match self {
            NotReady::NoConfiguration => "no cluster configuration: this host has not received one from its peers yet",
            NotReady::NoQuorum => {
                "no quorum: this host cannot reach a majority of the replicas of most grains; see `granary status`"
            }
        }
    }
}

/// Checks host `me`, given its current configuration and the peers that membership considers alive or only suspected.
pub fn check(me: HostId, config: Option<&Config>, peers: &BTreeSet<HostId>) -> Result<(), NotReady> {
    let config = config.ok_or(NotReady::NoConfiguration)?;
    let unavailable = slots_without_quorum(config, |host| host == me || peers.contains(&host));
    match 2 * unavailable <= config.slots.len() {
        true => Ok(()),
        false => Err(NotReady::NoQuorum),
    }
}

/// Counts the slots whose grains cannot be served, because too few of their replicas are reachable.
fn slots_without_quorum(config: &Config, is_reachable: impl Fn(HostId) -> bool) -> usize {
    // Probes are frequent and unauthenticated, so a healthy cluster answers them without looking at the slots.
    if config.members.iter().all(|member| is_reachable(member.host)) {
        return 0;
    }
    let lacks_quorum = |slot: &&SlotReplicas| {
        let reachable = slot.replicas.hosts().iter().filter(|host| is_reachable(**host));
        reachable.count() < slot.replicas.quorum()
    };
    config.slots.iter().filter(lacks_quorum).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::assign;
    use crate::configuration::config::{ClusterId, ConfigNumber, Member};

    fn host(n: u8) -> HostId {
        HostId([n; 16])
    }

    /// Hosts 1 to `count`, with the slots that the real assignment gives them.
    fn cluster(count: u8) -> Config {
        let member = |n| Member {
            host: host(n),
            weight: 100,
            zone: String::new(),
        };
        let mut config = Config::first(ClusterId([9; 16]), member(1));
        config.members = (1..=count).map(member).collect();
        let slot = |replicas| SlotReplicas {
            replicas,
            since: ConfigNumber::FIRST,
            sources: Vec::new(),
        };
        config.slots = assign(&config.members, None).into_iter().map(slot).collect();
        config
    }

    fn is_ready(config: &Config, me: u8, peers: &[u8]) -> bool {
        check(host(me), Some(config), &peers.iter().copied().map(host).collect()).is_ok()
    }

    #[test]
    fn a_host_of_three_needs_one_peer() {
        let config = cluster(3);
        let ready = [&[2, 3][..], &[2], &[3], &[]].map(|peers| is_ready(&config, 1, peers));
        assert_eq!(ready, [true, true, true, false]);
        assert!(!is_ready(&config, 1, &[7, 8]), "hosts without replicas do not help");
    }

    #[test]
    fn a_single_host_needs_nobody_and_two_need_each_other() {
        assert!(is_ready(&cluster(1), 1, &[]));
        assert!(is_ready(&cluster(2), 1, &[2]));
        assert!(!is_ready(&cluster(2), 1, &[]));
    }

    #[test]
    fn only_the_larger_side_of_a_partition_is_ready() {
        let config = cluster(5);
        assert!(is_ready(&config, 1, &[2, 3]));
        assert!(!is_ready(&config, 4, &[5]));
    }

    #[test]
    fn only_slots_with_two_missing_replicas_lack_a_quorum() {
        let config = cluster(5);
        assert_eq!(slots_without_quorum(&config, |of| of != host(5)), 0);
        let on_both = |slot: &&SlotReplicas| [4, 5].iter().all(|n| slot.replicas.hosts().contains(&host(*n)));
        let expected = config.slots.iter().filter(on_both).count();
        assert!(expected > 0);
        assert_eq!(slots_without_quorum(&config, |of| of < host(4)), expected);
    }

    #[test]
    fn an_even_split_leaves_a_side_ready() {
        let config = cluster(4);
        assert!(is_ready(&config, 1, &[2]) || is_ready(&config, 3, &[4]));
    }

    #[test]
    fn a_host_without_replicas_is_ready_if_it_can_forward_calls() {
        let config = cluster(3);
        assert!(is_ready(&config, 4, &[1, 2]));
        assert!(!is_ready(&config, 4, &[1]));
    }

    #[test]
    fn a_host_without_a_configuration_is_not_ready() {
        assert_eq!(check(host(1), None, &[host(2)].into()), Err(NotReady::NoConfiguration));
    }
}
