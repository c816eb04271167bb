//! Merges the replicas' tapes into each grain's chosen commits.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use granary_core::commit::NOTHING;
use granary_core::id::{Ballot, GrainName, HostId};

use super::Rank;
use super::rules::Rule;
use crate::configuration::config::SlotReplicas;
use crate::replication::messages::CommitHash;

/// One record of a host's tape. `B` is whatever the caller wants back for a commit.
#[derive(Clone, Debug)]
pub struct Report<B> {
    /// Whether the record precedes a mark that counts.
    pub is_before_mark: bool,
    /// Whether it responds to a request to restate that was made after the marks.
    pub is_answer: bool,
    /// What the host has accepted; `None` if it has nothing of the grain.
    pub state: Option<Reported<B>>,
}

/// An accepted commit or image.
#[derive(Clone, Debug)]
pub struct Reported<B> {
    /// Its number, and the ballot under which this host accepted it.
    pub rank: Rank,
    /// The commit's hash.
    pub hash: CommitHash,
    /// The previous commit's hash; `None` for an image.
    pub prev: Option<CommitHash>,
    /// Whether it deletes the grain.
    pub deletes: bool,
    /// Its contents.
    pub body: B,
}

/// Where the previous point cut the grains that it changed. It only saves work: without it, a commit whose second
/// acceptance came just after that point would be in doubt.
#[derive(Clone, Debug, Default)]
pub struct Floors(BTreeMap<GrainName, (Rank, CommitHash)>);

/// A grain's part of a point.
#[derive(Debug)]
pub struct Chosen<B> {
    /// The grain.
    pub grain: GrainName,
    /// Commits and images, oldest first. Each has the rank of the last one of its unbroken chain.
    pub entries: Vec<(Rank, B)>,
    /// Whether the last entry can be rebuilt without earlier points.
    pub is_complete: bool,
}

/// The tapes of one recovery point.
#[derive(Debug)]
pub struct Cut<B> {
    grains: BTreeMap<GrainName, History<B>>,
    floors: Floors,
}

#[derive(Debug)]
struct History<B> {
    commits: BTreeMap<CommitHash, Node<B>>,
    replicas: BTreeMap<HostId, Replica>,
}

#[derive(Debug)]
struct Node<B> {
    /// The commit with its predecessor's hash.
    delta: Option<(CommitHash, B)>,
    image: Option<B>,
    deletes: bool,
    votes: Vec<(Ballot, HostId)>,
    /// Its highest rank before a mark.
    early: Option<Rank>,
}

/// What one host has reported about a grain.
#[derive(Debug, Default)]
struct Replica {
    highest: Option<Rank>,
    has_responded: bool,
    /// Whether its last response was that it has nothing.
    is_empty: bool,
}

impl<B> Cut<B> {
    /// Starts a point.
    pub fn new(floors: Floors) -> Cut<B> {
        let grains = BTreeMap::new();
        Cut { grains, floors }
    }

    /// Adds a record of a host's tape.
    pub fn report(&mut self, host: HostId, grain: GrainName, report: Report<B>) {
        let history = self.grains.entry(grain).or_insert_with(|| History {
            commits: BTreeMap::new(),
            replicas: BTreeMap::new(),
        });
        let replica = history.replicas.entry(host).or_default();
        replica.has_responded |= report.is_answer;
        replica.is_empty = report.is_answer && report.state.is_none();
        let Some(state) = report.state else { return };
        replica.highest = replica.highest.max(Some(state.rank));
        let node = history.commits.entry(state.hash).or_insert_with(|| Node {
            delta: None,
            image: None,
            deletes: state.deletes,
            votes: Vec::new(),
            early: None,
        });
        match state.prev {
            Some(prev) => _ = node.delta.get_or_insert((prev, state.body)),
            None => _ = node.image.get_or_insert(state.body),
        }
        if !node.votes.contains(&(state.rank.ballot, host)) {
            node.votes.push((state.rank.ballot, host));
        }
        if report.is_before_mark || !Rule::BeforeMark.holds() {
            node.early = node.early.max(Some(state.rank));
        }
    }

    /// The grains that all hosts have to restate before the point can be made.
    pub fn doubts<'a>(&self, slot_of: impl Fn(&GrainName) -> &'a SlotReplicas) -> Vec<GrainName> {
        let is_in_doubt = |(grain, history): &(&GrainName, &History<B>)| {
            history.tips(slot_of(grain), self.floors.0.get(*grain)).is_none()
        };
        let doubts = self.grains.iter().filter(is_in_doubt);
        doubts.map(|(grain, _)| grain.clone()).collect()
    }

    /// The point's commits in the order of their grains, and the next point's floors. `None` if a grain is in doubt.
    pub fn finish<'a>(self, slot_of: impl Fn(&GrainName) -> &'a SlotReplicas) -> Option<(Vec<Chosen<B>>, Floors)> {
        let (mut chosen, mut floors) = (Vec::new(), Floors::default());
        for (grain, history) in self.grains {
            let floor = self.floors.0.get(&grain);
            let tips = history.tips(slot_of(&grain), floor)?;
            floors
                .0
                .extend(tips.first().max(floor).map(|floor| (grain.clone(), *floor)));
            chosen.push(history.into_chosen(grain, &tips, floor.map(|(_, hash)| *hash)));
        }
        chosen.retain(|chosen| !chosen.entries.is_empty());
        Some((chosen, floors))
    }
}

impl<B> History<B> {
    /// The chosen commits before a mark, highest first. `None` if the grain is in doubt.
    fn tips(&self, slot: &SlotReplicas, floor: Option<&(Rank, CommitHash)>) -> Option<Vec<(Rank, CommitHash)>> {
        let chosen = self.chosen(slot, floor.map(|(_, hash)| *hash));
        let early = self
            .commits
            .iter()
            .filter_map(|(hash, node)| Some((node.early?, *hash)));
        let is_new = |tip: &(Rank, CommitHash)| floor.is_none_or(|floor| tip.0 > floor.0 || tip.1 == floor.1);
        let mut early: Vec<_> = early.filter(is_new).collect();
        early.sort_unstable_by_key(|tip| Reverse(*tip));
        let mut above = early.iter().take_while(|(_, hash)| !chosen.contains(hash));
        if !above.all(|(rank, _)| self.is_refuted(*rank, slot)) && Rule::Refute.holds() {
            return None;
        }
        early.retain(|(_, hash)| chosen.contains(hash));
        Some(early)
    }

    fn chosen(&self, slot: &SlotReplicas, floor: Option<CommitHash>) -> BTreeSet<CommitHash> {
        let mut chosen = BTreeSet::new();
        for (hash, node) in &self.commits {
            let votes = || {
                node.votes
                    .iter()
                    .filter(|(_, host)| slot.replicas.position(*host).is_some())
            };
            let has_quorum = |ballot| votes().filter(|(other, _)| other == ballot).count() >= slot.replicas.quorum();
            // Replicas forget a deletion only when all of them have it.
            let is_forgotten = node.deletes && votes().any(|(_, host)| self.replicas[host].is_empty);
            let is_chosen = votes().any(|(ballot, _)| has_quorum(ballot)) || is_forgotten || floor == Some(*hash);
            let mut next = (is_chosen || !Rule::Quorum.holds()).then_some(*hash);
            while let Some(hash) = next.filter(|hash| chosen.insert(*hash)) {
                next = self.commits.get(&hash).and_then(|node| Some(node.delta.as_ref()?.0));
            }
        }
        chosen
    }

    /// Whether no quorum of the slot's present or earlier replicas can have accepted `rank` before the marks.
    fn is_refuted(&self, rank: Rank, slot: &SlotReplicas) -> bool {
        let is_lower = |host: &&HostId| {
            let replica = self.replicas.get(*host);
            replica.is_some_and(|replica| replica.has_responded && replica.highest < Some(rank))
        };
        let mut sets = slot
            .sources
            .iter()
            .map(|source| &source.replicas)
            .chain([&slot.replicas]);
        sets.all(|set| set.hosts().iter().filter(is_lower).count() >= set.read_quorum())
    }

    /// Follows each tip back as far as the tapes go. There are several chains if the grain was deleted and created
    /// again, or if replicas skipped commits.
    fn into_chosen(mut self, grain: GrainName, tips: &[(Rank, CommitHash)], floor: Option<CommitHash>) -> Chosen<B> {
        let (mut entries, mut is_complete) = (Vec::new(), false);
        for (at, &(rank, mut hash)) in tips.iter().enumerate() {
            while let Some(node) = self.commits.remove(&hash) {
                let delta = node.delta.filter(|_| floor != Some(hash));
                let is_first = delta.as_ref().is_some_and(|(prev, _)| *prev == NOTHING);
                is_complete |= at == 0 && (node.image.is_some() || node.deletes || is_first);
                entries.extend(node.image.map(|image| (rank, image)));
                let Some((prev, delta)) = delta else { break };
                entries.push((rank, delta));
                hash = prev;
            }
        }
        entries.reverse();
        Chosen {
            grain,
            entries,
            is_complete,
        }
    }
}
