//! Slots and the hosts that hold them, while they are being assigned.
//!
//! Hosts are places in the list of members here, slots their numbers. See [`super`] for the rules.
//!
//! **Not here:** which of a slot's hosts is its primary ([`super::primaries`]).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::configuration::config::Member;
use crate::slot::SLOTS;

/// The slots that a host should hold: `fair`, at least `low`, at most `high`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) fair: u64,
    pub(super) low: u64,
    pub(super) high: u64,
}

impl Share {
    /// Shares of `total` by weight, none above `most`: the others share the part that a heavy host can't take.
    pub(super) fn divide(members: &[Member], total: u64, most: u64) -> Vec<Share> {
        let weights: Vec<u64> = members.iter().map(|member| u64::from(member.weight.max(1))).collect();
        Share::by_weights(&weights, total, |_| most)
    }

    /// Shares of all replicas when each slot's `r` replicas span as many of `count` zones as possible. Each zone gets a
    /// share, which its hosts divide.
    fn divide_by_zones(members: &[Member], zones: &[usize], count: usize, r: usize) -> Vec<Share> {
        let slots = u64::from(SLOTS);
        let weight = |member: &Member| u64::from(member.weight.max(1));
        let in_zone = |zone: usize| (0..members.len()).filter(move |at| zones[*at] == zone);
        let of_zones: Vec<u64> = (0..count)
            .map(|zone| in_zone(zone).map(|at| weight(&members[at])).sum())
            .collect();
        let mut shares: Vec<Option<Share>> = vec![None; members.len()];
        // A zone holds one replica of a slot for each of its hosts at most, and must leave one to every other zone.
        let most = |zone: usize| in_zone(zone).count().min(r - count.min(r) + 1) as u64 * slots;
        for (zone, share) in Share::by_weights(&of_zones, r as u64 * slots, most)
            .into_iter()
            .enumerate()
        {
            let weights: Vec<u64> = in_zone(zone).map(|at| weight(&members[at])).collect();
            let within = Share::by_weights(&weights, share.fair, |_| slots);
            in_zone(zone)
                .zip(within)
                .for_each(|(at, share)| shares[at] = Some(share));
        }
        shares.into_iter().flatten().collect()
    }

    /// Shares of `total` by the weights `all`, each capped by `most` of its index.
    fn by_weights(all: &[u64], total: u64, most: impl Fn(usize) -> u64) -> Vec<Share> {
        let mut full = vec![false; all.len()];
        loop {
            let with = |is_full: bool| (0..all.len()).filter(|at| full[*at] == is_full).collect::<Vec<_>>();
            let weights: u64 = with(false).into_iter().map(|at| all[at]).sum();
            let left = total.saturating_sub(with(true).into_iter().map(&most).sum());
            let fair = |at: usize| match full[at] {
                true => most(at),
                false => left * all[at] / weights.max(1),
            };
            let next: Vec<bool> = (0..all.len()).map(|at| fair(at) >= most(at)).collect();
            if next == full {
                let share = |at: usize| Share {
                    fair: fair(at).max(1),
                    low: fair(at) * 95 / 100,
                    high: (fair(at) * 105).div_ceil(100).max(1).min(most(at)),
                };
                return (0..all.len()).map(share).collect();
            }
            full = next;
        }
    }
}

#[derive(Debug)]
pub(super) struct Table {
    r: usize,
    prices: Vec<u64>,
    zones: Vec<usize>,
    shares: Vec<Share>,
    held: Vec<Vec<usize>>,
    loads: Vec<u64>,
}

impl Table {
    pub(super) fn new(members: &[Member], r: usize, prices: Vec<u64>) -> Table {
        let mut names = BTreeMap::new();
        let zones = members.iter().map(|member| {
            let next = names.len();
            *names.entry(&member.zone).or_insert(next)
        });
        let zones: Vec<usize> = zones.collect();
        Table {
            r,
            prices,
            shares: Share::divide_by_zones(members, &zones, names.len(), r),
            zones,
            held: vec![Vec::new(); usize::from(SLOTS)],
            loads: vec![0; members.len()],
        }
    }

    /// Lets hosts keep a slot.
    pub(super) fn keep(&mut self, slot: usize, hosts: impl Iterator<Item = usize>) {
        for host in hosts.take(self.r) {
            self.held[slot].push(host);
            self.loads[host] += 1;
        }
    }

    /// Gives each slot as many hosts as it needs.
    pub(super) fn fill(&mut self) {
        for slot in 0..self.held.len() {
            while self.held[slot].len() < self.r {
                let rank = |host: &usize| {
                    let (load, share) = (self.loads[*host], self.shares[*host]);
                    let doubled = self.held[slot]
                        .iter()
                        .any(|other| self.zones[*other] == self.zones[*host]);
                    let is_full = load >= share.high;
                    (doubled, is_full, load >= share.fair, self.price(slot, *host))
                };
                let others = (0..self.loads.len()).filter(|host| !self.held[slot].contains(host));
                let host = others.min_by_key(rank).expect("there are as many hosts as replicas");
                self.held[slot].push(host);
                self.loads[host] += 1;
            }
        }
    }

    /// Moves replicas out of zones that have two of a slot, while another zone has none.
    pub(super) fn spread(&mut self) {
        for slot in 0..self.held.len() {
            while let Some((giver, taker)) = self.doubled(slot) {
                self.replace(slot, giver, taker);
            }
        }
    }

    /// A host that holds a slot together with another host of its zone, and the host in a new zone that takes over.
    fn doubled(&self, slot: usize) -> Option<(usize, usize)> {
        let held = &self.held[slot];
        let in_zone = |zone: usize| held.iter().filter(|host| self.zones[**host] == zone).count();
        let level = |host: &usize| self.loads[*host] * 1000 / self.shares[*host].fair;
        let givers = held.iter().copied().filter(|host| in_zone(self.zones[*host]) > 1);
        let giver = givers.max_by_key(level)?;
        let takers = (0..self.loads.len()).filter(|host| in_zone(self.zones[*host]) == 0);
        let taker = takers.min_by_key(|host| (level(host), self.price(slot, *host)))?;
        Some((giver, taker))
    }

    /// Hosts below their lower bound take slots from hosts above their share, up to their own share.
    pub(super) fn pull(&mut self) {
        let mut takers: Vec<usize> = (0..self.loads.len())
            .filter(|host| self.loads[*host] < self.shares[*host].low)
            .collect();
        takers.sort_by_key(|host| self.loads[*host] * 1000 / self.shares[*host].fair);
        for taker in takers {
            let mut slots: Vec<usize> = (0..self.held.len())
                .filter(|slot| !self.held[*slot].contains(&taker))
                .collect();
            slots.sort_by_key(|slot| self.price(*slot, taker));
            for slot in slots {
                if self.loads[taker] >= self.shares[taker].fair {
                    break;
                }
                self.take(slot, taker);
            }
        }
    }

    /// Moves a slot to `taker` from the slot's host that's furthest above its share.
    fn take(&mut self, slot: usize, taker: usize) {
        let above =
            |giver: &usize| self.loads[*giver] > self.shares[*giver].fair && self.keeps_zones(slot, *giver, taker);
        let givers = self.held[slot].iter().copied().filter(above);
        if let Some(giver) = givers.max_by_key(|giver| self.loads[*giver] * 1000 / self.shares[*giver].fair) {
            self.replace(slot, giver, taker);
        }
    }

    /// Hosts above the cap give to hosts below their share, or else below the cap.
    pub(super) fn push(&mut self) {
        for giver in 0..self.loads.len() {
            if self.loads[giver] <= self.shares[giver].high {
                continue;
            }
            let mut slots: Vec<usize> = (0..self.held.len())
                .filter(|slot| self.held[*slot].contains(&giver))
                .collect();
            slots.sort_by_key(|slot| Reverse(self.price(*slot, giver)));
            for to_cap in [false, true] {
                for slot in &slots {
                    if self.loads[giver] <= self.shares[giver].high {
                        break;
                    }
                    if self.held[*slot].contains(&giver) {
                        self.give(*slot, giver, to_cap);
                    }
                }
            }
        }
    }

    fn give(&mut self, slot: usize, giver: usize, to_cap: bool) {
        let room = |host: &usize| {
            let share = self.shares[*host];
            let limit = if to_cap { share.high } else { share.fair };
            self.loads[*host] < limit && !self.held[slot].contains(host) && self.keeps_zones(slot, giver, *host)
        };
        let takers = (0..self.loads.len()).filter(room);
        if let Some(taker) = takers.min_by_key(|host| self.price(slot, *host)) {
            self.replace(slot, giver, taker);
        }
    }

    fn replace(&mut self, slot: usize, giver: usize, taker: usize) {
        let at = self.held[slot]
            .iter()
            .position(|host| *host == giver)
            .expect("a giver holds what it gives");
        self.held[slot][at] = taker;
        self.loads[giver] -= 1;
        self.loads[taker] += 1;
    }

    /// Whether a slot spans as many zones with `taker` in place of `giver`.
    fn keeps_zones(&self, slot: usize, giver: usize, taker: usize) -> bool {
        let others = || self.held[slot].iter().filter(|host| **host != giver);
        let adds = |host: usize| others().all(|other| self.zones[*other] != self.zones[host]);
        adds(taker) || !adds(giver)
    }

    pub(super) fn price(&self, slot: usize, host: usize) -> u64 {
        self.prices[host * usize::from(SLOTS) + slot]
    }

    pub(super) fn held(&self, slot: usize) -> &[usize] {
        &self.held[slot]
    }
}
