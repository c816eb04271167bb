//! Fetches good states for the grains whose stored state is damaged on this host.
//!
//! A damaged replica still knows which commit it has accepted, so it keeps voting. Only the bytes must be replaced. They
//! come by the request of a handover, which hosts of every release answer, and storage takes them only if they belong to
//! its own history. So a repair changes no register, and needs no rule of replication.
//!
//! **Not here:** finding the damage and writing the state (the driver).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;

use crate::configuration::config::Config;
use crate::replication::messages::{Handover, Message};
use crate::slot::Slot;

/// States that are requested at a time. One may be as large as a grain's memory.
const IN_FLIGHT: usize = 4;

/// The time from a request to the next one for the same grain. It doubles with every attempt, up to [`DOUBLINGS`] times.
const RETRY_NANOS: u64 = 1_000_000_000;
const DOUBLINGS: u32 = 4;

/// The damaged grains of a host, and the requests for their states.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// Each damaged grain, with the number of requests so far.
    damaged: BTreeMap<(Slot, GrainId), u32>,
    /// Grains that wait for their request. Those that were repaired meanwhile are skipped.
    waiting: VecDeque<GrainId>,
    /// When each request times out.
    in_flight: BTreeMap<GrainId, Time>,
}

impl Repairs {
    pub(super) fn is_damaged(&self, grain: GrainId) -> bool {
        self.damaged.contains_key(&(Slot::of(grain), grain))
    }

    /// Takes note of a change. Returns whether the grain's slot has any damage now.
    pub(super) fn set(&mut self, grain: GrainId, is_damaged: bool) -> bool {
        let slot = Slot::of(grain);
        if !is_damaged {
            self.damaged.remove(&(slot, grain));
            self.in_flight.remove(&grain);
        } else if !self.is_damaged(grain) {
            self.damaged.insert((slot, grain), 0);
            self.waiting.push_back(grain);
        }
        let mut from_slot = self.damaged.range((slot, GrainId([0; 16]))..);
        from_slot.next().is_some_and(|((next, _), _)| *next == slot)
    }

    /// When [`Repairs::requests`] has more to return.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.in_flight.values().min().copied()
    }

    /// The requests that are due. Each attempt for a grain goes to another of the hosts that may have it.
    pub(super) fn requests(&mut self, now: Time, me: HostId, config: &Config) -> Vec<(HostId, Message)> {
        if self.in_flight.is_empty() && self.waiting.is_empty() {
            return Vec::new();
        }
        let timed_out = self.in_flight.extract_if(.., |_, until| *until <= now);
        self.waiting.extend(timed_out.map(|(grain, _)| grain));
        let mut requests = Vec::new();
        while self.in_flight.len() < IN_FLIGHT
            && let Some(grain) = self.waiting.pop_front()
        {
            let slot = Slot::of(grain);
            let attempts = self.damaged.get_mut(&(slot, grain));
            let Some(attempts) = attempts.filter(|_| !self.in_flight.contains_key(&grain)) else {
                continue;
            };
            let here = config.slot(slot);
            let sources = here.sources.iter().flat_map(|source| source.replicas.hosts());
            let peers: BTreeSet<HostId> = here.replicas.hosts().iter().chain(sources).copied().collect();
            let peers: Vec<HostId> = peers.into_iter().filter(|host| *host != me).collect();
            if let Some(to) = peers.get(*attempts as usize % peers.len().max(1)) {
                let n = here.since;
                requests.push((*to, Message::Handover(Handover::Pull { slot, n, grain })));
            }
            // Every peer is asked once before the pause grows.
            let rounds = *attempts / peers.len().max(1) as u32;
            self.in_flight
                .insert(grain, now.plus_nanos(RETRY_NANOS << rounds.min(DOUBLINGS)));
            *attempts = attempts.wrapping_add(1);
        }
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::config::{ClusterId, Member, Replicas};

    fn host(n: u8) -> HostId {
        HostId([n; 16])
    }

    fn three_hosts() -> Config {
        let (weight, zone) = (1, String::new());
        let mut config = Config::first(
            ClusterId([0; 16]),
            Member {
                host: host(1),
                weight,
                zone,
            },
        );
        let mut slots = config.slots.to_vec();
        slots
            .iter_mut()
            .for_each(|slot| slot.replicas = Replicas::new(&[host(1), host(2), host(3)]).unwrap());
        config.slots = slots.into();
        config
    }

    #[test]
    fn a_peer_that_does_not_respond_is_followed_by_the_other() {
        let (mut repairs, config, grain) = (Repairs::default(), three_hosts(), GrainId([7; 16]));
        assert!(repairs.set(grain, true));
        let (mut now, mut asked) = (Time(0), Vec::new());
        for _ in 0..4 {
            asked.extend(repairs.requests(now, host(1), &config).into_iter().map(|(to, _)| to));
            assert!(repairs.requests(now, host(1), &config).is_empty());
            now = repairs.deadline().unwrap();
        }
        assert_eq!(asked, [host(2), host(3), host(2), host(3)]);
        assert!(!repairs.set(grain, false));
        assert_eq!(repairs.deadline(), None);
    }

    #[test]
    fn grains_that_cannot_be_repaired_do_not_hold_up_the_others() {
        let (mut repairs, config) = (Repairs::default(), three_hosts());
        (0..10).for_each(|n| _ = repairs.set(GrainId([n; 16]), true));
        let mut asked = BTreeSet::new();
        for second in 0..3 {
            let requests = repairs.requests(Time(second * RETRY_NANOS), host(1), &config);
            assert_eq!(requests.len(), IN_FLIGHT);
            asked.extend(requests.into_iter().map(|(_, message)| message));
        }
        assert_eq!(asked.len(), 10);
    }
}
