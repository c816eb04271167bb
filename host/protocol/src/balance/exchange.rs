//! Exchanges grains between two hosts, so that grains that call each other are on one host.
//!
//! ```text
//! a host, every 10 s                                another
//!   chooses a host that its grains call
//!   ---- Offer: grains that would be better there --->  adds those of its own that would be better here,
//!                                                       and chooses among both
//!   <--- Accept: these of yours ---------------------
//!   these migrate                                       its own migrate
//! ```
//!
//! The grain that saves the most calls between the hosts is chosen first. Then all grains that it has calls with are
//! evaluated again: a session whose players come to it has no reason to follow them. No host takes more work than it
//! has room for, so a full host gets only as much as it gives.
//!
//! The scheme is that of ActOp (Newell and others, *Optimizing Distributed Actor Systems for Dynamic Interactive
//! Services*, 2016).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use granary_core::id::{GrainId, HostId};
use granary_core::rng::Rng;
use serde::{Deserialize, Serialize};

use super::call_graph::{Edge, Edges};
use super::load::{Amount, Resource};
use super::work::{GrainLoad, GrainWork, loads};

/// The most partners of a grain that are looked at: those with the most calls.
const EDGES_MOST: usize = 64;
/// A grain migrates when this saves so many calls between the hosts a minute. A migration costs as much as some calls.
const LEAST_GAIN: i64 = 4;

/// An amount of each resource, in the order of [`Resource::ALL`].
pub type Amounts = [Amount; Resource::ALL.len()];

/// A grain that could migrate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The grain.
    pub grain: GrainId,
    /// What it takes of its host.
    pub amounts: Amounts,
    /// How many calls between the hosts its migration would save. Calls with grains elsewhere make no difference.
    pub gain: i64,
    /// Its calls with others, those with the most if there are very many.
    pub edges: Vec<Edge>,
}

/// One host's side of an exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// How much more work the host has room for.
    pub room: Amounts,
    /// Grains that would be better on the other host.
    pub candidates: Vec<Candidate>,
}

/// Another host where grains of `me` would save calls: the more, the likelier. The one with the most might have no room
/// for long.
pub(super) fn partner(me: HostId, edges: &Edges, rng: &mut Rng) -> Option<HostId> {
    let mut gains: BTreeMap<HostId, i64> = BTreeMap::new();
    for edges in edges.values() {
        let mut calls: BTreeMap<HostId, i64> = BTreeMap::new();
        for edge in edges {
            *calls.entry(edge.at).or_default() += i64::from(edge.calls);
        }
        let here = calls.remove(&me).unwrap_or(0);
        for (host, there) in calls {
            if there - here >= LEAST_GAIN {
                *gains.entry(host).or_default() += there - here;
            }
        }
    }
    let mut left = rng.below(gains.values().sum::<i64>() as u64) as i64;
    let chosen = gains.into_iter().find(|(_, gain)| {
        left -= gain;
        left < 0
    });
    chosen.map(|(host, _)| host)
}

/// The `most` grains that would save the most calls if they migrated, with what they take of a host that uses
/// `cpu_micros` a second. Grains that nobody called lately are left out.
pub(super) fn candidates(
    (from, to): (HostId, HostId),
    work: &[GrainWork],
    cpu_micros: Amount,
    mut edges: Edges,
    most: usize,
) -> Vec<Candidate> {
    let [cpu, memory] = Resource::ALL.map(|resource| loads(resource, work, cpu_micros));
    let candidate = |(cpu, memory): (GrainLoad, GrainLoad)| {
        let edges = edges.remove(&cpu.grain)?;
        Some(Candidate {
            grain: cpu.grain,
            amounts: [cpu.amount, memory.amount],
            gain: gain(from, to, &edges),
            edges,
        })
    };
    let candidates = cpu.into_iter().zip(memory).filter_map(candidate);
    let mut candidates: Vec<Candidate> = candidates.filter(|candidate| candidate.gain >= LEAST_GAIN).collect();
    candidates.sort_unstable_by_key(|candidate| (Reverse(candidate.gain), candidate.grain));
    candidates.truncate(most);
    for candidate in &mut candidates {
        candidate.edges.sort_unstable_by_key(|edge| Reverse(edge.calls));
        candidate.edges.truncate(EDGES_MOST);
    }
    candidates
}

fn gain(from: HostId, to: HostId, edges: &[Edge]) -> i64 {
    let calls = |at: HostId| {
        edges
            .iter()
            .filter(|edge| edge.at == at)
            .map(|edge| i64::from(edge.calls))
            .sum::<i64>()
    };
    calls(to) - calls(from)
}

/// Chooses the grains that migrate, for each of the hosts those that leave it.
pub(super) fn choose(offers: [Offer; 2]) -> [Vec<Candidate>; 2] {
    let mut room = [offers[0].room, offers[1].room];
    let mut leaving = [Vec::new(), Vec::new()];
    // Each candidate with the side where it is.
    let mut left: BTreeMap<GrainId, (usize, Candidate)> = BTreeMap::new();
    for (side, offer) in offers.into_iter().enumerate() {
        left.extend(offer.candidates.into_iter().map(|grain| (grain.grain, (side, grain))));
    }
    loop {
        let fits =
            |side: usize, amounts: &Amounts| amounts.iter().zip(room[1 - side]).all(|(some, room)| *some <= room);
        let possible = left
            .values()
            .filter(|(side, grain)| grain.gain >= LEAST_GAIN && fits(*side, &grain.amounts));
        let best = possible.max_by_key(|(_, grain)| (grain.gain, Reverse(grain.grain)));
        let Some(best) = best.map(|(_, grain)| grain.grain) else {
            return leaving;
        };
        let (side, chosen) = left.remove(&best).expect("it was found there");
        for (at, amount) in chosen.amounts.iter().enumerate() {
            room[1 - side][at] -= amount;
            room[side][at] += amount;
        }
        for edge in &chosen.edges {
            if let Some((its, partner)) = left.get_mut(&edge.partner) {
                // A partner that it leaves has a reason more to follow; one that it comes to has one to stay.
                let change = 2 * i64::from(edge.calls);
                partner.gain += if *its == side { change } else { -change };
            }
        }
        leaving[side].push(chosen);
    }
}
