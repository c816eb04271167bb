//! The model's cluster: Paxos registers with tapes, activations and a lossy network.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{Ballot, GrainKey, GrainName, GrainType, HostId, Seq};
use granary_core::rng::Rng;

use crate::archive::{Mark, Rank};

pub(super) const HOSTS: usize = 3;
pub(super) const GRAINS: usize = 2;

/// An index into [`World::commits`].
pub(super) type Id = usize;

pub(super) struct Commit {
    pub(super) grain: usize,
    pub(super) prev: Option<Id>,
    /// Another grain's commit that was chosen when this one was made, and which caused it.
    pub(super) observed: Option<Id>,
    pub(super) is_chosen: bool,
    rank: Rank,
}

#[derive(Clone, Copy)]
pub(super) struct Record {
    pub(super) grain: usize,
    pub(super) state: Option<(Rank, Id)>,
    pub(super) is_image: bool,
    pub(super) is_restated: bool,
}

#[derive(Default)]
pub(super) struct Replica {
    promised: [Option<Ballot>; GRAINS],
    accepted: [Option<(Rank, Id)>; GRAINS],
    pub(super) tape: Vec<Record>,
    tape_id: u64,
    pub(super) is_up: bool,
    pub(super) is_frozen: bool,
}

#[derive(Clone, Copy)]
struct Activation {
    ballot: Ballot,
    tip: Option<Id>,
    /// The state that a quorum has to accept again before the activation serves.
    write_back: Option<Id>,
}

pub(super) struct World {
    rng: Rng,
    pub(super) hosts: [Replica; HOSTS],
    pub(super) commits: Vec<Commit>,
    pub(super) chosen_tips: [Option<Id>; GRAINS],
    activations: [Option<Activation>; GRAINS],
    /// Accepts in flight, by receiver.
    network: Vec<(usize, Ballot, Id)>,
    votes: BTreeMap<(Ballot, Id), BTreeSet<usize>>,
    ballots: u64,
}

pub(super) fn host(at: usize) -> HostId {
    HostId([at as u8; 16])
}

/// The key's length gives the grain.
pub(super) fn name(grain: usize) -> GrainName {
    GrainName::new(
        GrainType::new("t").unwrap(),
        GrainKey::new(&"x".repeat(grain + 1)).unwrap(),
    )
}

pub(super) fn hash(id: Option<Id>) -> [u8; 16] {
    id.map_or(0, |id| id as u128 + 1).to_le_bytes()
}

impl Replica {
    pub(super) fn restate(&mut self, grain: usize) {
        self.tape.push(Record {
            grain,
            state: self.accepted[grain],
            is_image: true,
            is_restated: true,
        });
    }

    fn works(&self) -> bool {
        self.is_up && !self.is_frozen
    }
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        World {
            rng: Rng::new(seed),
            hosts: std::array::from_fn(|_| Replica {
                is_up: true,
                ..Replica::default()
            }),
            commits: Vec::new(),
            chosen_tips: [None; GRAINS],
            activations: [None; GRAINS],
            network: Vec::new(),
            votes: BTreeMap::new(),
            ballots: 0,
        }
    }

    pub(super) fn chance(&mut self, one_in: u64) -> bool {
        self.rng.below(one_in) == 0
    }

    pub(super) fn ancestors(&self, id: Option<Id>) -> impl Iterator<Item = Id> {
        std::iter::successors(id, |id| self.commits[*id].prev)
    }

    pub(super) fn open(&self, at: usize, mark: Option<Mark>) -> Mark {
        let (tape, offset) = (self.hosts[at].tape_id, self.hosts[at].tape.len() as u64);
        mark.filter(|mark| mark.tape == tape).unwrap_or(Mark { tape, offset })
    }

    /// The host, if it responds and still has that tape.
    pub(super) fn reach(&mut self, host: HostId, mark: Mark) -> Option<&mut Replica> {
        Some(&mut self.hosts[usize::from(host.0[0])]).filter(|replica| replica.is_up && replica.tape_id == mark.tape)
    }

    /// Takes up to `steps` random steps.
    pub(super) fn run(&mut self, steps: u64) {
        for _ in 0..self.rng.below(steps + 1) {
            let (grain, at) = (
                self.rng.below(GRAINS as u64) as usize,
                self.rng.below(HOSTS as u64) as usize,
            );
            let replica = &mut self.hosts[at];
            match self.rng.below(1000) {
                0..2 => (replica.tape_id, replica.tape, replica.is_frozen) = (replica.tape_id + 1, Vec::new(), false),
                2..6 => replica.is_up = false,
                6..25 => replica.is_up = true,
                25..55 => self.take_over(grain),
                55..230 => self.propose(grain),
                _ => self.deliver(),
            }
        }
    }

    /// A new activation gets promises from two replicas.
    pub(super) fn take_over(&mut self, grain: usize) {
        let first = self.rng.below(HOSTS as u64) as usize;
        let quorum = [first, (first + 1) % HOSTS];
        if !quorum.iter().all(|at| self.hosts[*at].works()) {
            return;
        }
        self.ballots += 1;
        let ballot = Ballot {
            counter: self.ballots,
            ..Ballot::LEAST
        };
        let [one, other] = quorum.map(|at| {
            self.hosts[at].promised[grain] = Some(ballot);
            self.hosts[at].accepted[grain]
        });
        let tip = one.max(other).map(|(_, id)| id);
        let write_back = tip.filter(|_| one != other);
        self.activations[grain] = Some(Activation {
            ballot,
            tip,
            write_back,
        });
        write_back.into_iter().for_each(|id| self.send(ballot, id));
    }

    fn propose(&mut self, grain: usize) {
        let Some(mut activation) = self.activations[grain] else {
            return;
        };
        let Activation {
            ballot,
            tip,
            write_back,
        } = activation;
        if let Some(id) = write_back.filter(|id| self.votes.get(&(ballot, *id)).is_none_or(|votes| votes.len() < 2)) {
            return self.send(ballot, id);
        }
        let seq = tip.map_or(Seq(0), |tip| self.commits[tip].rank.seq).next();
        activation.tip = Some(self.commits.len());
        self.activations[grain] = Some(activation);
        self.send(ballot, self.commits.len());
        self.commits.push(Commit {
            grain,
            prev: tip,
            observed: self.chosen_tips[(grain + 1) % GRAINS],
            is_chosen: false,
            rank: Rank { ballot, seq },
        });
    }

    fn send(&mut self, ballot: Ballot, id: Id) {
        self.network.extend((0..HOSTS).map(|at| (at, ballot, id)));
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let (at, ballot, id) = self
            .network
            .remove(self.rng.below(self.network.len().min(6) as u64) as usize);
        let is_lost = self.chance(6);
        let (commit, replica) = (&self.commits[id], &mut self.hosts[at]);
        let (grain, rank) = (commit.grain, Rank { ballot, ..commit.rank });
        let before = replica.accepted[grain];
        let is_stale = replica.promised[grain] > Some(ballot) || before.is_some_and(|(before, _)| before >= rank);
        if is_lost || is_stale || !replica.works() {
            return;
        }
        (replica.promised[grain], replica.accepted[grain]) = (Some(ballot), Some((rank, id)));
        // Accepting the same state again goes into the journal, which no tape sees.
        let before = before.map(|(_, id)| id);
        if before != Some(id) {
            replica.tape.push(Record {
                grain,
                state: Some((rank, id)),
                is_image: before != commit.prev || rank != commit.rank,
                is_restated: false,
            });
        }
        let votes = self.votes.entry((ballot, id)).or_default();
        votes.insert(at);
        if votes.len() == 2 && !commit.is_chosen {
            self.chosen_tips[grain] = Some(id);
            for id in self
                .ancestors(Some(id))
                .take_while(|id| !self.commits[*id].is_chosen)
                .collect::<Vec<_>>()
            {
                self.commits[id].is_chosen = true;
            }
        }
    }
}
