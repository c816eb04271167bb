//! Counts which grains call each other: for each grain of a host the grains that it has calls with, in either
//! direction, and where those are.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{GrainId, HostId};
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

/// All counts are halved so often. Migrations pay off within minutes, so calls of the last ones are what counts.
const HALVING_NANOS: u64 = 30_000_000_000;
/// The most pairs that are counted. Others wait until rare ones are forgotten.
const PAIRS_MOST: usize = 65_536;

/// One grain's calls with another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edge {
    /// The other grain.
    pub partner: GrainId,
    /// The host where it was at the last call.
    pub at: HostId,
    /// Calls of about the last minute.
    pub calls: u32,
}

/// The calls of a host's grains.
pub type Edges = BTreeMap<GrainId, Vec<Edge>>;

/// The calls between a host's grains and all others.
#[derive(Clone, Debug)]
pub struct CallGraph {
    /// By a grain of this host and its partner.
    calls: BTreeMap<(GrainId, GrainId), u32>,
    /// Where the partners are.
    places: BTreeMap<GrainId, HostId>,
    halved: Time,
}

impl CallGraph {
    /// Begins to count.
    pub fn new(now: Time) -> CallGraph {
        CallGraph {
            calls: BTreeMap::new(),
            places: BTreeMap::new(),
            halved: now,
        }
    }

    /// Counts a call between a grain of this host and its partner.
    pub fn count(&mut self, grain: GrainId, partner: GrainId, at: HostId) {
        let has_room = self.calls.len() < PAIRS_MOST;
        match self.calls.get_mut(&(grain, partner)) {
            Some(calls) => *calls = calls.saturating_add(1),
            None if has_room => _ = self.calls.insert((grain, partner), 1),
            None => return,
        }
        self.places.insert(partner, at);
    }

    /// Notes that a grain has migrated. Its partners here would seem to be better off where it was.
    pub fn note_migration(&mut self, grain: GrainId, to: HostId) {
        if let Some(at) = self.places.get_mut(&grain) {
            *at = to;
        }
    }

    /// The calls of each grain of this host. Some grains may have left it since.
    pub fn edges(&mut self, now: Time) -> Edges {
        self.halve(now);
        let mut edges = Edges::new();
        for ((grain, partner), calls) in &self.calls {
            edges.entry(*grain).or_default().push(Edge {
                partner: *partner,
                at: self.places[partner],
                calls: *calls,
            });
        }
        edges
    }

    fn halve(&mut self, now: Time) {
        let halvings = now.nanos_since(self.halved) / HALVING_NANOS;
        if halvings == 0 {
            return;
        }
        self.halved = self.halved.plus_nanos(halvings * HALVING_NANOS);
        self.calls.retain(|_, calls| {
            *calls = calls
                .checked_shr(u32::try_from(halvings).unwrap_or(u32::MAX))
                .unwrap_or(0);
            *calls > 0
        });
        let partners: BTreeSet<GrainId> = self.calls.keys().map(|(_, partner)| *partner).collect();
        self.places.retain(|grain, _| partners.contains(grain));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: GrainId = GrainId([1; 16]);
    const OTHER: GrainId = GrainId([2; 16]);

    #[test]
    fn calls_are_counted_by_pair_and_forgotten_in_time() {
        let (here, there) = (HostId([1; 16]), HostId([2; 16]));
        let mut graph = CallGraph::new(Time(0));
        (0..5).for_each(|_| graph.count(ONE, OTHER, here));
        graph.count(ONE, OTHER, there);
        graph.count(OTHER, ONE, here);
        let edges = graph.edges(Time(HALVING_NANOS - 1));
        let expected = Edge {
            partner: OTHER,
            at: there,
            calls: 6,
        };
        assert_eq!(edges[&ONE], [expected]);
        assert_eq!(edges.len(), 2);
        let edges = graph.edges(Time(HALVING_NANOS));
        assert_eq!((edges.len(), edges[&ONE][0].calls), (1, 3));
        graph.note_migration(OTHER, here);
        assert_eq!(graph.edges(Time(HALVING_NANOS))[&ONE][0].at, here);
        assert!(graph.edges(Time(u64::MAX)).is_empty());
    }

    #[test]
    fn pairs_that_find_no_room_wait_until_rare_ones_are_forgotten() {
        let here = HostId([1; 16]);
        let grain = |number: usize| GrainId((number as u128).to_le_bytes());
        let mut graph = CallGraph::new(Time(0));
        (0..=PAIRS_MOST).for_each(|number| graph.count(ONE, grain(number), here));
        assert_eq!(graph.edges(Time(0))[&ONE].len(), PAIRS_MOST);
        assert!(graph.edges(Time(HALVING_NANOS)).is_empty());
        graph.count(ONE, grain(PAIRS_MOST), here);
        assert_eq!(graph.edges(Time(HALVING_NANOS))[&ONE].len(), 1);
    }
}
