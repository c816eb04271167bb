//! Decides from the answers of some hosts which version of a row a quorum has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::id::{GrainName, HostId};
use serde::{Deserialize, Serialize};

use super::record::Stamp;
use super::rules::Rule;
use crate::configuration::config::{Config, ConfigNumber, Replicas, SlotReplicas, Source};
use crate::slot::Slot;

/// What lookups need to know about a configuration, without going through all its slots each time.
#[derive(Debug)]
pub struct Topology {
    /// `None` where one host answers for all grains: on a standalone host, and with a shared store.
    config: Option<Arc<Config>>,
    /// The hosts that may have records.
    pub holders: BTreeSet<HostId>,
    /// The last configuration that moved a slot.
    pub moved: ConfigNumber,
    /// One slot for each combination of hosts.
    samples: Vec<Slot>,
}

/// What a host says about itself with each answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Its configuration, and the last one that moved a slot, both read after its records.
    pub config: Option<(ConfigNumber, ConfigNumber)>,
    /// The slots that it was still taking over as of this configuration, read before its records.
    pub installing: (ConfigNumber, BTreeSet<Slot>),
}

/// What one host has of a grain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// No entry at the place in question. The host may have the grain elsewhere in the index.
    NoEntry,
    /// No record at all.
    NoRecord,
    /// A record, and whether that is empty.
    Has(Stamp, bool),
}

/// What follows from the votes on a grain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The version with this ID was the grain's last durable one at some moment of the lookup.
    Confirmed([u8; 8]),
    /// The grain had no such entry, or no row.
    Absent,
    /// It takes more hosts, or the grain itself, to tell.
    Open,
}

impl Topology {
    /// The topology of a cluster with replicas.
    pub fn new(config: Arc<Config>) -> Topology {
        let sorted = |replicas: &Replicas| BTreeSet::from_iter(replicas.hosts().iter().copied());
        let mut samples = BTreeMap::new();
        for slot in Slot::all() {
            let here = config.slot(slot);
            let sources = Vec::from_iter(here.sources.iter().map(|source| sorted(&source.replicas)));
            samples.insert((sorted(&here.replicas), is_at_rest(here), sources), slot);
        }
        Topology {
            holders: config.holders(),
            moved: config.slots.iter().map(|slot| slot.since).max().unwrap_or(config.n),
            samples: samples.into_values().collect(),
            config: Some(config),
        }
    }

    /// The topology in which `host` answers for all grains.
    pub fn single(host: HostId) -> Topology {
        Topology {
            config: None,
            holders: BTreeSet::from([host]),
            moved: ConfigNumber(0),
            samples: Vec::new(),
        }
    }

    /// The configuration, in a cluster with replicas.
    pub fn config(&self) -> Option<&Arc<Config>> {
        self.config.as_ref()
    }

    /// Whether every holder has every grain, and no slot is changing hands.
    pub fn is_uniform(&self) -> bool {
        let has_all = |slot: &SlotReplicas| is_at_rest(slot) && slot.replicas.hosts().len() == self.holders.len();
        let config = self.config.iter();
        config
            .flat_map(|it| self.samples.iter().map(|slot| it.slot(*slot)))
            .all(has_all)
    }

    /// Whether a slot is changing hands.
    pub fn is_moving(&self) -> bool {
        self.config
            .iter()
            .any(|config| self.samples.iter().any(|slot| !is_at_rest(config.slot(*slot))))
    }

    /// Whether a host may have given up or taken over slots that this topology does not know of. The lookup has to
    /// start again then.
    pub fn is_outdated(&self, standing: &Standing) -> bool {
        match (&self.config, standing.config) {
            (Some(config), Some((n, moved))) => moved > config.n || (n > config.n && self.is_moving()),
            (None, Some(_)) => true,
            (_, None) => false,
        }
    }
}

/// Whether only the slot's own replicas can have its commits.
fn is_at_rest(slot: &SlotReplicas) -> bool {
    slot.is_settled() || slot.sources.is_empty()
}

/// The hosts that have answered one round of a lookup.
#[derive(Debug)]
pub struct Quorums<'a> {
    topology: &'a Topology,
    hosts: Vec<(HostId, &'a Standing)>,
    /// Whether no host is taking over a slot that counts as served.
    is_ready: bool,
}

impl<'a> Quorums<'a> {
    /// Votes are passed in the order of `hosts`.
    pub fn new(topology: &'a Topology, hosts: Vec<(HostId, &'a Standing)>) -> Quorums<'a> {
        let is_ready = |it: &Standing| it.installing.0 >= topology.moved && it.installing.1.is_empty();
        Quorums {
            is_ready: hosts.iter().all(|(_, standing)| is_ready(standing)),
            topology,
            hosts,
        }
    }

    /// The number of hosts.
    pub(super) fn hosts(&self) -> usize {
        self.hosts.len()
    }

    /// Whether every acknowledged row of any grain is on one of the hosts.
    pub fn covers_all(&self) -> bool {
        match &self.topology.config {
            None => !self.hosts.is_empty(),
            Some(config) if self.is_ready => self.topology.samples.iter().all(|slot| self.covers(config, *slot)),
            Some(config) => Slot::all().all(|slot| self.covers(config, slot)),
        }
    }

    /// Whether that is so for one grain.
    pub fn covers_grain(&self, grain: &GrainName) -> bool {
        let covers = |config: &Arc<Config>| self.covers(config, Slot::of(grain.id()));
        self.topology.config.as_ref().map_or(!self.hosts.is_empty(), covers)
    }

    /// Whether a quorum serves the grain's slot without provisional commits. Otherwise a quorum may already have a commit
    /// that the grain's activation lacks, which could win later without a change of any record for the feed to list.
    pub fn serves_grain(&self, grain: &GrainName) -> bool {
        let slot = Slot::of(grain.id());
        let here = self.topology.config.as_ref().map(|config| config.slot(slot));
        here.is_none_or(|here| self.serving(here, slot).count() >= here.replicas.quorum())
    }

    fn covers(&self, config: &Config, slot: Slot) -> bool {
        let here = config.slot(slot);
        // One of two replicas has every commit, but the other one alone can hand the slot over without its knowing.
        let needed = match Rule::Majority.holds() {
            true => here.replicas.quorum(),
            false => here.replicas.read_quorum(),
        };
        // Until enough new replicas serve, it takes all old ones: any of them may have been late, and never had the rows.
        let is_whole = |Source { replicas, .. }: &Source| match Rule::WholeSource.holds() {
            true => self.among(replicas).count() == replicas.hosts().len(),
            false => self.among(replicas).count() >= replicas.read_quorum(),
        };
        let has_sources = || !is_at_rest(here) && here.sources.iter().all(is_whole);
        self.serving(here, slot).count() >= needed || (has_sources() && self.among(&here.replicas).count() >= needed)
    }

    /// The positions of the hosts of `set`.
    fn among<'s>(&'s self, set: &'s Replicas) -> impl Iterator<Item = usize> + Clone {
        (0..self.hosts.len()).filter(|at| set.position(self.hosts[*at].0).is_some())
    }

    /// The positions of the replicas that have taken a slot over. Any other may lack its rows, still have those of an
    /// earlier time, or drop its copies and start again.
    fn serving<'s>(&'s self, here: &'s SlotReplicas, slot: Slot) -> impl Iterator<Item = usize> + Clone {
        let serves = move |it: &Standing| it.installing.0 >= here.since && !it.installing.1.contains(&slot);
        let rule = if is_at_rest(here) { Rule::Late } else { Rule::Serving };
        let counts = move |at: &usize| self.is_ready || serves(self.hosts[*at].1) || !rule.holds();
        self.among(&here.replicas).filter(counts)
    }

    /// Decides about one grain. Its name is made only if its slot matters.
    pub fn verdict(&self, grain: impl FnOnce() -> GrainName, votes: &[Vote]) -> Verdict {
        let Some(config) = &self.topology.config else {
            return match votes.first() {
                Some(Vote::Has(stamp, _)) => Verdict::Confirmed(stamp.id),
                Some(Vote::NoEntry | Vote::NoRecord) => Verdict::Absent,
                None => Verdict::Open,
            };
        };
        let slot = match self.topology.samples[..] {
            [only] if self.is_ready => only,
            _ => Slot::of(grain().id()),
        };
        let here = config.slot(slot);
        let verdict = of_serving(self.serving(here, slot).map(|at| votes[at]), &here.replicas);
        // Sources confirm no version: they do not see later commits, and copies make quorums among them that the new
        // replicas have not heard of. They can only show that nobody has an entry.
        let mut all = sets(here).flat_map(|set| self.among(set));
        match verdict {
            Verdict::Open if self.covers(config, slot) && all.all(|at| is_absent(votes[at])) => Verdict::Absent,
            verdict => verdict,
        }
    }
}

/// The sets of replicas that may have a slot's last commits.
fn sets(slot: &SlotReplicas) -> impl Iterator<Item = &Replicas> {
    slot.sources.iter().map(|it| &it.replicas).chain([&slot.replicas])
}

fn of_serving(votes: impl Iterator<Item = Vote> + Clone, set: &Replicas) -> Verdict {
    // Even all replicas confirm nothing under different ballots. They answer at different moments, and write-backs
    // may meanwhile spread a rival version that wins.
    match of_quorum(votes.clone(), set) {
        Some(id) => Verdict::Confirmed(id),
        None if votes.filter(|vote| is_absent(*vote)).count() >= set.quorum() => Verdict::Absent,
        None => Verdict::Open,
    }
}

/// The version that a quorum has accepted under one ballot.
fn of_quorum(votes: impl Iterator<Item = Vote> + Clone, set: &Replicas) -> Option<[u8; 8]> {
    let stamps = votes.filter_map(|vote| match vote {
        Vote::Has(stamp, _) => Some(stamp),
        Vote::NoEntry | Vote::NoRecord => None,
    });
    let has_quorum = |stamp: &Stamp| {
        stamps
            .clone()
            .filter(|other| other == stamp || (other.id == stamp.id && !Rule::SameBallot.holds()))
            .count()
            >= set.quorum()
    };
    stamps.clone().find(has_quorum).map(|stamp| stamp.id)
}

fn is_absent(vote: Vote) -> bool {
    !matches!(vote, Vote::Has(_, false))
}
