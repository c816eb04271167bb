//! A seeded model of recovery points. Three replicas accept, lose and reorder the commits of competing activations,
//! and restart or vanish, while points are collected. An oracle that knows which commits are chosen checks each point.

mod world;

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::HostId;

use self::world::{GRAINS, HOSTS, Id, World, hash, host, name};
use super::rules::{BROKEN, Rule};
use super::{Cut, Floors, Freeze, Mark, Progress, Rank, Report, Reported, Start};
use crate::configuration::config::{ConfigNumber, Replicas, SlotReplicas};

const SEEDS: u64 = 150;
const ROUNDS: usize = 30;

/// A grain as the archive's reader rebuilds it.
#[derive(Clone, Copy, Default)]
struct Archived {
    rank: Option<Rank>,
    last: Option<Id>,
    rebuilt: Option<Id>,
}

struct Archiver {
    world: World,
    slot: SlotReplicas,
    progress: Progress,
    floors: Floors,
    grains: [Archived; GRAINS],
    /// Whether a base has been completed since the last gap.
    is_restorable: bool,
    points: usize,
}

impl Archiver {
    fn new(seed: u64) -> Archiver {
        Archiver {
            world: World::new(seed),
            slot: SlotReplicas {
                replicas: Replicas::new(&[0, 1, 2].map(host)).unwrap(),
                since: ConfigNumber::FIRST,
                sources: Vec::new(),
            },
            progress: Progress::default(),
            floors: Floors::default(),
            grains: Default::default(),
            is_restorable: false,
            points: 0,
        }
    }

    /// Tries to make a point. The inner result is the oracle's verdict.
    fn round(&mut self) -> Option<Result<(), String>> {
        let (slot, mut progress) = (self.slot.clone(), self.progress.clone());
        let covers = |hosts: &BTreeSet<HostId>| slot.is_covered_by(hosts);
        let mut tapes = BTreeMap::new();
        for at in (0..HOSTS).filter(|at| self.world.hosts[*at].is_up) {
            tapes.insert(host(at), self.world.open(at, progress.mark(host(at))));
        }
        let start = progress.begin(&tapes, true, self.world.chance(20), covers)?;
        // A base takes one grain per point.
        let page = progress
            .base
            .as_ref()
            .map(|base| base.after.as_ref().map_or(0, |(_, key)| key.len()));
        if let Some((base, grain)) = progress.base.as_mut().zip(page) {
            self.restate(&mut tapes, &[grain]);
            base.hosts.retain(|host| tapes.contains_key(host));
            base.after = Some((String::new(), "x".repeat(grain + 1)));
        }
        let due = self.world.chosen_tips;
        let mut marks = self.freeze(&tapes);
        let (mut cut, mut responses) = (Cut::new(self.floors.clone()), BTreeMap::new());
        for attempt in 0..3 {
            self.read(&mut tapes, &marks, &responses, &mut cut);
            let doubts: Vec<usize> = cut
                .doubts(|_| &slot)
                .iter()
                .map(|grain| grain.key.as_str().len() - 1)
                .collect();
            if doubts.is_empty() || attempt == 2 {
                break;
            }
            if attempt == 1 {
                doubts.iter().for_each(|grain| self.world.take_over(*grain));
            }
            for (host, from) in self.restate(&mut tapes, &doubts) {
                responses.entry(host).or_insert(from);
            }
        }
        marks.retain(|host, _| tapes.contains_key(host));
        progress
            .is_covered(&marks.keys().copied().collect(), covers)
            .then_some(())?;
        let (chosen, floors) = cut.finish(|_| &slot)?;
        let lacks_image =
            |chosen: &super::Chosen<_>| !chosen.is_complete && page.map(name).as_ref() == Some(&chosen.grain);
        (!chosen.iter().any(lacks_image)).then_some(())?;
        let ends_base = page == Some(GRAINS - 1);
        progress.end(&marks, ends_base);
        // The next point may be another host's, which has no floors.
        (self.progress, self.floors) = (
            progress,
            if self.world.chance(4) {
                Floors::default()
            } else {
                floors
            },
        );
        if start == Start::Gap {
            (self.grains, self.is_restorable) = (Default::default(), false);
        }
        for (rank, entry) in chosen.into_iter().flat_map(|chosen| chosen.entries) {
            self.replay(rank, entry);
        }
        self.is_restorable |= ends_base;
        self.points += usize::from(self.is_restorable);
        self.is_restorable.then(|| self.check(due))
    }

    /// Returns where each host's statements begin.
    fn restate(&mut self, tapes: &mut BTreeMap<HostId, Mark>, grains: &[usize]) -> BTreeMap<HostId, usize> {
        let mut starts = BTreeMap::new();
        tapes.retain(|host, mark| {
            self.world.run(4);
            let Some(replica) = self.world.reach(*host, *mark) else {
                return false;
            };
            starts.insert(*host, replica.tape.len());
            grains.iter().for_each(|grain| replica.restate(*grain));
            true
        });
        starts
    }

    /// Some hosts stop late or give up early.
    fn freeze(&mut self, tapes: &BTreeMap<HostId, Mark>) -> BTreeMap<HostId, Mark> {
        let mut freeze = Freeze::default();
        for (&host, &mark) in tapes {
            self.world.run(20);
            if self.world.chance(8) {
                freeze.release();
                self.world
                    .hosts
                    .iter_mut()
                    .for_each(|replica| replica.is_frozen = false);
            }
            let gives_up = self.world.chance(6);
            let Some(replica) = self.world.reach(host, mark) else {
                continue;
            };
            replica.is_frozen = !gives_up;
            let offset = replica.tape.len() as u64;
            freeze.stopped(host, Mark { offset, ..mark });
        }
        freeze.release();
        for (at, state) in self.world.hosts.iter_mut().enumerate() {
            freeze.released(host(at), std::mem::take(&mut state.is_frozen));
        }
        freeze.marks()
    }

    fn read(
        &mut self,
        tapes: &mut BTreeMap<HostId, Mark>,
        marks: &BTreeMap<HostId, Mark>,
        responses: &BTreeMap<HostId, usize>,
        cut: &mut Cut<(Id, bool)>,
    ) {
        tapes.retain(|host, next| {
            self.world.run(8);
            let Some(replica) = self.world.reach(*host, *next) else {
                return false;
            };
            let tape = replica.tape.clone();
            for (at, record) in tape.iter().enumerate().skip(next.offset as usize) {
                let state = record.state.map(|(rank, id)| Reported {
                    rank,
                    hash: hash(Some(id)),
                    prev: (!record.is_image).then(|| hash(self.world.commits[id].prev)),
                    deletes: false,
                    body: (id, record.is_image),
                });
                let report = Report {
                    is_before_mark: marks.get(host).is_some_and(|mark| (at as u64) < mark.offset),
                    is_answer: record.is_restated && responses.get(host).is_some_and(|from| at >= *from),
                    state,
                };
                cut.report(*host, name(record.grain), report);
            }
            next.offset = tape.len() as u64;
            true
        });
    }

    /// The rules of the archive's reader.
    fn replay(&mut self, rank: Rank, (id, is_image): (Id, bool)) {
        let commit = &self.world.commits[id];
        let grain = &mut self.grains[commit.grain];
        if Some(rank) < grain.rank && grain.last != Some(id) {
            return;
        }
        (grain.rank, grain.last) = (grain.rank.max(Some(rank)), Some(id));
        if is_image || commit.prev.is_none() || commit.prev == grain.rebuilt {
            grain.rebuilt = Some(id);
        }
    }

    /// `due` are the commits that were chosen when the point began.
    fn check(&self, due: [Option<Id>; GRAINS]) -> Result<(), String> {
        let world = &self.world;
        let has = |id: Id| {
            world
                .ancestors(self.grains[world.commits[id].grain].last)
                .any(|other| other == id)
        };
        for (grain, archived) in self.grains.iter().enumerate() {
            if archived.rebuilt != archived.last {
                return Err(format!("broken chain: grain {grain}"));
            }
            if let Some(id) = due[grain].filter(|id| !has(*id)) {
                return Err(format!("missing: commit {id}"));
            }
            for id in world.ancestors(archived.last) {
                if !world.commits[id].is_chosen {
                    return Err(format!("not chosen: commit {id}"));
                }
                if let Some(cause) = world.commits[id].observed.filter(|cause| !has(*cause)) {
                    return Err(format!("inconsistent: commit {id} without its cause {cause}"));
                }
            }
        }
        Ok(())
    }
}

/// The number of points that were checked, or the first violation.
fn run(seed: u64) -> Result<usize, String> {
    let mut archiver = Archiver::new(seed);
    for round in 0..ROUNDS {
        archiver.world.run(40);
        let verdict = archiver.round().unwrap_or(Ok(()));
        verdict.map_err(|violation| format!("{violation} (seed {seed}, round {round})"))?;
    }
    Ok(archiver.points)
}

#[test]
fn every_point_is_consistent_complete_and_chosen() {
    let points: usize = (0..10 * SEEDS).map(|seed| run(seed).unwrap()).sum();
    assert!(points > SEEDS as usize * ROUNDS, "only {points} points");
}

#[test]
fn each_broken_rule_is_detected() {
    for (rule, expected) in [
        (Rule::Simultaneous, "inconsistent"),
        (Rule::Cover, "missing"),
        (Rule::Trust, "missing"),
        (Rule::Quorum, "not chosen"),
        (Rule::Refute, "missing"),
        (Rule::BeforeMark, "inconsistent"),
    ] {
        BROKEN.set(Some(rule));
        let mut violations = (0..10 * SEEDS).filter_map(|seed| run(seed).err());
        assert!(violations.any(|violation| violation.starts_with(expected)), "{rule:?}");
    }
}
