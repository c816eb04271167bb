//! Whole hosts, a network that loses, doubles and delays, and a clock: what the model leaves out.
//!
//! This is no simulator: a few runs show that what has to happen does happen once time goes by.

mod groups;
mod provisional;

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::HostId;
use granary_core::time::Time;

use super::*;
use crate::replication::mutation::Rules;
use crate::replication::proposer;
use crate::replication::proposers::Proposers;
use crate::replication::replica;
use crate::replication::replica_set::Assignment;
use crate::replication::replicas::Replicas;
use crate::slot::Slot;

const MILLI: u64 = 1_000_000;

struct Host {
    replicas: Replicas,
    proposers: Proposers,
    /// The outputs of the host's activations.
    told: Vec<proposer::Output>,
}

/// Hosts 1 to 4. Hosts in `cut` hear nobody and aren't heard.
struct Cluster {
    hosts: BTreeMap<HostId, Host>,
    network: BTreeMap<(Time, u64), (HostId, HostId, Message)>,
    cut: BTreeSet<HostId>,
    now: Time,
    sent: u64,
    /// Ballots that requests have named.
    named: usize,
    seed: u64,
    /// Whether messages are lost and doubled; they are late in any case.
    is_bad: bool,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        Cluster::with_replica_rules(seed, Rules::default())
    }

    fn with_replica_rules(seed: u64, rules: Rules) -> Cluster {
        let hosts = (1..=4).map(host).map(|at| {
            let replicas = Replicas::new(at, replica::Limits::default(), rules);
            let proposers = Proposers::new(at, 1, proposer::Limits::default(), Rules::default());
            (
                at,
                Host {
                    replicas,
                    proposers,
                    told: Vec::new(),
                },
            )
        });
        let mut cluster = Cluster {
            hosts: hosts.collect(),
            network: BTreeMap::new(),
            cut: BTreeSet::new(),
            now: Time(0),
            sent: 0,
            named: 0,
            seed,
            is_bad: true,
        };
        cluster.assign(&Assignment {
            set: set(1, &[1, 2, 3]),
            sources: Vec::new(),
        });
        cluster
    }

    fn random(&mut self, below: u64) -> u64 {
        // Knuth's multiplier: any sequence does that isn't the same for all seeds.
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % below
    }

    fn assign(&mut self, assignment: &Assignment) {
        for at in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.replica(at, replica::Input::Assigned(assignment.clone()));
            let mut out = Vec::new();
            let own = self.hosts.get_mut(&at).unwrap();
            own.proposers
                .assign(self.now, Slot::of(GRAIN), &assignment.set, &mut out);
            self.proposer_outputs(at, out);
        }
    }

    /// A third of all messages is lost, a third comes twice, all come late.
    fn post(&mut self, from: HostId, to: HostId, message: Message) {
        if let Message::Ask { ask, .. } = &message
            && let ReplicaRequest::Confirm { grains, .. } = ask
        {
            self.named += grains.len();
        }
        let copies = if self.is_bad { self.random(3) } else { 1 };
        for _ in 0..copies {
            let at = self.now.plus_nanos((1 + self.random(40)) * MILLI);
            self.sent += 1;
            self.network.insert((at, self.sent), (from, to, message.clone()));
        }
    }

    fn replica(&mut self, at: HostId, input: replica::Input) {
        let mut out = Vec::new();
        let slot = Slot::of(GRAIN);
        self.hosts
            .get_mut(&at)
            .unwrap()
            .replicas
            .handle(self.now, slot, input, &mut out);
        self.replica_outputs(at, out);
    }

    fn replica_outputs(&mut self, at: HostId, out: Vec<(Slot, replica::Output)>) {
        for (_, output) in out {
            match output {
                replica::Output::Send { to, message } => self.post(at, to, message),
                replica::Output::Persist { ticket, .. } => self.replica(at, replica::Input::Persisted(ticket)),
                replica::Output::Load { grain } => {
                    let state = self.stored(at, grain);
                    self.replica(at, replica::Input::Loaded { grain, state });
                }
                replica::Output::Serving(_) | replica::Output::Behind(_) | replica::Output::Repair(_) => {}
            }
        }
    }

    /// The state that a host's replica has.
    fn stored(&self, at: HostId, grain: GrainId) -> Option<GrainState> {
        let replica = self.hosts[&at].replicas.replica(Slot::of(grain))?;
        let last = replica.register(grain).1?;
        Some(GrainState {
            seq: last.seq,
            hash: last.hash,
            deleted: last.deleted,
            body: Body::default(),
        })
    }

    fn proposer(&mut self, at: HostId, input: proposer::Input) {
        let mut out = Vec::new();
        let own = self.hosts.get_mut(&at).unwrap();
        own.proposers.handle(self.now, GRAIN, input, &mut out);
        self.proposer_outputs(at, out);
    }

    fn proposer_outputs(&mut self, at: HostId, out: Vec<(GrainId, proposer::Output)>) {
        for (_, output) in out {
            match output {
                proposer::Output::Send { to, message } => self.post(at, to, message),
                proposer::Output::NeedImage => {
                    // A host has the state of its own replica.
                    let state = self.stored(at, GRAIN);
                    state
                        .into_iter()
                        .for_each(|state| self.proposer(at, proposer::Input::Image(state)));
                }
                told => {
                    let own = self.hosts.get_mut(&at).unwrap();
                    own.told.push(told);
                }
            }
        }
    }

    fn activate(&mut self, at: u8, preempts: bool) {
        self.proposer(host(at), proposer::Input::Activate { have: None, preempts });
    }

    /// Lets time pass, step by step, until `at` has said `what`; fails after a minute.
    fn until(&mut self, at: u8, what: impl Fn(&proposer::Output) -> bool) {
        let end = self.now.plus_nanos(60_000 * MILLI);
        while !self.hosts[&host(at)].told.iter().any(&what) {
            assert!(
                self.now < end,
                "not within a minute; said: {:?}",
                self.hosts[&host(at)].told
            );
            self.step();
        }
    }

    fn run(&mut self, milli: u64) {
        let end = self.now.plus_nanos(milli * MILLI);
        while self.now < end {
            self.step();
        }
    }

    fn step(&mut self) {
        self.now = self.now.plus_nanos(5 * MILLI);
        let later = self.network.split_off(&(self.now, u64::MAX));
        for (_, (from, to, message)) in std::mem::replace(&mut self.network, later) {
            if self.cut.contains(&from) || self.cut.contains(&to) {
                continue;
            }
            match message {
                Message::Answer { n, answer } => {
                    let mut out = Vec::new();
                    self.hosts
                        .get_mut(&to)
                        .unwrap()
                        .proposers
                        .receive(self.now, from, n, answer, &mut out);
                    self.proposer_outputs(to, out);
                }
                message => self.replica(to, replica::Input::Received { from, message }),
            }
        }
        for at in self.hosts.keys().copied().collect::<Vec<_>>() {
            let (mut out, mut replica_out, mut sends) = (Vec::new(), Vec::new(), Vec::new());
            let own = self.hosts.get_mut(&at).unwrap();
            own.proposers.wake(self.now, &mut out, &mut sends);
            own.replicas.wake(self.now, &mut replica_out);
            self.proposer_outputs(at, out);
            self.replica_outputs(at, replica_out);
            sends.into_iter().for_each(|(to, message)| self.post(at, to, message));
        }
    }
}

fn is_active(output: &proposer::Output) -> bool {
    matches!(output, proposer::Output::Active { .. })
}

fn committed(seq: u64) -> impl Fn(&proposer::Output) -> bool {
    move |output| matches!(output, proposer::Output::Committed(at) if at.0 >= seq)
}

const SEEDS: u64 = 50;

#[test]
fn commits_get_through_a_bad_network_and_idle_activations_stay() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed);
        cluster.activate(4, false);
        cluster.until(4, is_active);
        for seq in 1..=20 {
            cluster.proposer(
                host(4),
                proposer::Input::Propose(proposal(seq, seq as u8 - 1, seq as u8)),
            );
        }
        cluster.until(4, committed(20));
        cluster.proposer(
            host(4),
            proposer::Input::Read {
                ticket: 1,
                sees: Seq(20),
            },
        );
        cluster.until(4, |output| *output == proposer::Output::ReadReady(1));
        // Renewals alone keep others out, as long as not many in a row are lost.
        cluster.is_bad = false;
        cluster.run(10_000);
        cluster.activate(1, false);
        cluster.until(
            1,
            |output| matches!(output, proposer::Output::Held { holder, .. } if *holder == host(4)),
        );
        assert!(!cluster.hosts[&host(1)].told.iter().any(is_active));
    }
}

#[test]
fn an_activation_that_is_cut_off_stops_and_is_fenced_when_it_comes_back() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed);
        cluster.activate(1, false);
        cluster.until(1, is_active);
        cluster.proposer(host(1), proposer::Input::Propose(proposal(1, 0, 1)));
        cluster.until(1, committed(1));
        cluster.cut.insert(host(1));
        cluster.proposer(host(1), proposer::Input::Propose(proposal(2, 1, 2)));
        cluster.until(1, |output| *output == proposer::Output::Isolated);
        cluster.activate(2, true);
        cluster.until(2, is_active);
        cluster.proposer(host(2), proposer::Input::Propose(proposal(2, 1, 3)));
        cluster.until(2, committed(2));
        cluster.cut.clear();
        cluster.until(1, |output| matches!(output, proposer::Output::Fenced { .. }));
        assert!(!cluster.hosts[&host(1)].told.iter().any(committed(2)));
    }
}

/// The host was down while commits were made. Its own replica can't follow the next one, and has to get the state, too.
#[test]
fn an_activation_on_a_host_that_was_behind_goes_on_when_another_one_fails() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed);
        cluster.cut.insert(host(1));
        cluster.activate(2, false);
        cluster.until(2, is_active);
        for seq in 1..=5 {
            cluster.proposer(
                host(2),
                proposer::Input::Propose(proposal(seq, seq as u8 - 1, seq as u8)),
            );
        }
        cluster.until(2, committed(5));
        cluster.cut.clear();
        cluster.activate(1, true);
        cluster.until(1, is_active);
        cluster.cut.insert(host(2));
        cluster.proposer(host(1), proposer::Input::Propose(proposal(6, 5, 6)));
        cluster.until(1, committed(6));
    }
}

#[test]
fn a_slot_moves_while_commits_go_on() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed);
        cluster.activate(1, false);
        cluster.until(1, is_active);
        for seq in 1..=5 {
            cluster.proposer(
                host(1),
                proposer::Input::Propose(proposal(seq, seq as u8 - 1, seq as u8)),
            );
        }
        cluster.run(cluster.seed % 200);
        cluster.assign(&Assignment {
            set: set(2, &[2, 3, 4]),
            sources: vec![set(1, &[1, 2, 3])],
        });
        cluster.proposer(host(1), proposer::Input::Propose(proposal(6, 5, 6)));
        cluster.until(1, committed(6));
        cluster.proposer(host(1), proposer::Input::Release { to: Some(host(4)) });
        cluster.until(1, |output| *output == proposer::Output::Released);
        cluster.activate(4, true);
        cluster.until(
            4,
            |output| matches!(output, proposer::Output::Active { head: Some(head), .. } if head.seq == Seq(6)),
        );
    }
}

#[test]
fn a_deleted_grain_is_forgotten_everywhere_and_begins_again() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed);
        let left = |cluster: &Cluster| -> usize {
            let replicas = (1..=3).filter_map(|at| cluster.hosts[&host(at)].replicas.replica(Slot::of(GRAIN)));
            replicas.map(|replica| replica.tombstones().count()).sum()
        };
        cluster.activate(1, false);
        cluster.until(1, is_active);
        cluster.proposer(host(1), proposer::Input::Propose(tombstone(1, 0, 1)));
        // Forget has no response, so it may be lost: the next activation that ends says it again. All three replicas
        // hear it in less than a third of the rounds.
        for _ in 0..200 {
            cluster.proposer(host(1), proposer::Input::Release { to: None });
            cluster.until(1, |output| *output == proposer::Output::Released);
            cluster.run(500);
            if left(&cluster) == 0 {
                break;
            }
            cluster.hosts.get_mut(&host(1)).unwrap().told.clear();
            cluster.activate(1, true);
            cluster.until(1, is_active);
        }
        assert_eq!(left(&cluster), 0, "seed {seed}");
        cluster.hosts.get_mut(&host(2)).unwrap().told.clear();
        cluster.activate(2, true);
        cluster.until(2, |output| {
            matches!(output, proposer::Output::Active { head: None, .. })
        });
    }
}

#[test]
fn a_grain_that_is_deleted_between_two_handovers_stays_deleted() {
    let mut cluster = Cluster::new(0);
    cluster.is_bad = false;
    let sets = [set(1, &[1, 2, 3]), set(2, &[1, 2, 4]), set(3, &[1, 3, 4])];
    let assign = |cluster: &mut Cluster, at: usize, sources: std::ops::Range<usize>| {
        let (set, sources) = (sets[at].clone(), sets[sources].to_vec());
        cluster.assign(&Assignment { set, sources });
        cluster.run(3000);
    };
    // Returns whether the grain had a commit, and whether that was a deletion.
    let visit = |cluster: &mut Cluster, commit: Option<Proposal>| {
        cluster.hosts.get_mut(&host(1)).unwrap().told.clear();
        cluster.activate(1, true);
        cluster.until(1, is_active);
        let head = cluster.hosts[&host(1)].told.iter().find_map(|output| match output {
            proposer::Output::Active { head, .. } => *head,
            _ => None,
        });
        if let Some(commit) = commit {
            cluster.proposer(host(1), proposer::Input::Propose(commit));
        }
        cluster.proposer(host(1), proposer::Input::Release { to: None });
        cluster.run(3000);
        head.map(|head| head.deleted)
    };
    visit(&mut cluster, Some(proposal(1, 0, 1)));
    assign(&mut cluster, 1, 0..1);
    assert_eq!(visit(&mut cluster, Some(tombstone(2, 1, 2))), Some(false));
    // Host 3 still has the grain, and is a source as long as nobody knows that the second set has served.
    assign(&mut cluster, 2, 0..2);
    cluster.cut.insert(host(4));
    assert_eq!(visit(&mut cluster, None), Some(true));
    cluster.cut.clear();
    assign(&mut cluster, 2, 2..3);
    visit(&mut cluster, None);
    assert_eq!(visit(&mut cluster, None), None, "a settled slot forgets it");
}

/// The first attempt of a keyed write is on one replica, and its retry has found no stored reply on the other two.
#[test]
fn a_commit_on_one_replica_can_win_until_the_next_activation_is_sealed() {
    for (seed, is_sealed) in (0..SEEDS).map(|seed| (seed, seed % 2 == 0)) {
        let mut cluster = Cluster::new(seed);
        cluster.is_bad = false;
        let sealed = |cluster: &Cluster, at| cluster.hosts[&host(at)].proposers.proposer(GRAIN).unwrap().is_sealed();
        cluster.activate(1, false);
        cluster.run(200);
        assert!(sealed(&cluster, 1), "no replica has anything");
        cluster.proposer(host(1), proposer::Input::Propose(proposal(1, 0, 1)));
        cluster.run(200);
        cluster.cut.extend([host(2), host(3)]);
        cluster.proposer(host(1), proposer::Input::Propose(proposal(2, 1, 2)));
        cluster.run(200);
        cluster.proposer(host(1), proposer::Input::Release { to: None });
        cluster.cut = [host(1)].into();
        cluster.activate(2, true);
        cluster.until(2, is_active);
        if is_sealed {
            cluster.proposer(host(2), proposer::Input::Seal);
        }
        cluster.run(200);
        assert_eq!(sealed(&cluster, 2), is_sealed);

        cluster.cut = [host(2)].into();
        cluster.activate(3, true);
        let found = if is_sealed { 1 } else { 2 };
        cluster.until(
            3,
            |it| matches!(it, proposer::Output::Active { head: Some(head), .. } if head.seq.0 == found),
        );
    }
}
