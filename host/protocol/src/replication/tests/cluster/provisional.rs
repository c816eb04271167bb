//! A handover that finds a commit which a later activation has begun without.

use super::*;
use crate::configuration::config::ConfigNumber;
use crate::replication::mutation::Mutation;

/// Only host 1 has commit 2, and host 3 holds the grain at commit 1.
fn outranked(seed: u64, rules: Rules) -> Cluster {
    let mut cluster = Cluster::with_replica_rules(seed, rules);
    cluster.is_bad = false;
    cluster.activate(1, false);
    cluster.until(1, is_active);
    cluster.proposer(host(1), proposer::Input::Propose(proposal(1, 0, 1)));
    cluster.run(200);
    cluster.cut = [host(2), host(3)].into();
    cluster.proposer(host(1), proposer::Input::Propose(proposal(2, 1, 2)));
    cluster.run(200);
    cluster.crash_activations(1);
    cluster.cut = [host(1)].into();
    cluster.activate(3, true);
    cluster.until(3, is_active);
    cluster.run(200);
    cluster
}

impl Cluster {
    fn crash_activations(&mut self, at: u8) {
        let own = self.hosts.get_mut(&host(at)).unwrap();
        own.proposers = Proposers::new(host(at), 2, proposer::Limits::default(), Rules::default());
        own.proposers
            .assign(self.now, Slot::of(GRAIN), &set(1, &[1, 2, 3]), &mut Vec::new());
        own.told.clear();
    }

    fn move_without_host_3(&mut self, hosts: &[u8]) {
        self.cut = [host(3)].into();
        let (set, sources) = (set(2, hosts), vec![set(1, &[1, 2, 3])]);
        self.assign(&Assignment { set, sources });
        self.run(1000);
    }

    /// The state that a new activation begins with.
    fn visit(&mut self, at: u8) -> CommitHash {
        self.activate(at, true);
        self.until(at, is_active);
        let head = self.hosts[&host(at)].told.iter().find_map(|output| match output {
            proposer::Output::Active { head, .. } => *head,
            _ => None,
        });
        head.unwrap().hash
    }

    fn provisional(&self) -> Vec<u8> {
        let replica = |at: u8| self.hosts[&host(at)].replicas.replica(Slot::of(GRAIN)).unwrap();
        (1..=4).filter(|at| replica(*at).is_provisional()).collect()
    }
}

#[test]
fn a_copied_commit_that_was_read_is_not_undone() {
    // The mutation shows that the scenario needs the marks.
    for (rules, survivor) in [(Rules::default(), hash(2)), (Rules::but(Mutation::NoMarks), hash(3))] {
        for seed in 0..SEEDS {
            let mut cluster = outranked(seed, rules);
            cluster.cut = [host(1), host(2)].into();
            cluster.proposer(host(3), proposer::Input::Propose(proposal(2, 1, 3)));
            cluster.run(200);
            cluster.crash_activations(3);
            cluster.run(200);
            cluster.move_without_host_3(&[1, 3, 4]);
            assert_eq!(cluster.visit(1), hash(2));
            cluster.cut = [host(1)].into();
            assert_eq!(cluster.visit(3), survivor, "seed {seed}");
        }
    }
}

#[test]
fn a_holder_whose_state_the_copies_have_replaced_makes_way_for_one_that_ends_the_marks() {
    for seed in 0..SEEDS {
        let mut cluster = outranked(seed, Rules::default());
        cluster.move_without_host_3(&[1, 2, 4]);
        assert_eq!(cluster.provisional(), [1, 2, 4]);
        // It has no replica any more.
        cluster.replica(host(3), replica::Input::Discard(ConfigNumber(2)));
        cluster.cut.clear();
        cluster.until(3, |it| matches!(it, proposer::Output::Fenced { .. }));
        assert_eq!(cluster.visit(4), hash(2));
        cluster.run(10_000);
        assert_eq!(cluster.provisional(), [0; 0], "seed {seed}");
    }
}

#[test]
fn a_single_replica_writes_a_provisional_commit_back() {
    let mut cluster = outranked(0, Rules::default());
    cluster.move_without_host_3(&[4]);
    assert_eq!(cluster.visit(4), hash(2));
    let replica = cluster.hosts[&host(4)].replicas.replica(Slot::of(GRAIN)).unwrap();
    let (promised, accepted) = replica.register(GRAIN);
    assert_eq!(accepted.map(|it| it.ballot), promised);
}

#[test]
fn an_activation_that_vouches_finds_a_first_commit_on_its_own_replica() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed);
        cluster.is_bad = false;
        cluster.activate(1, false);
        cluster.run(200);
        cluster.cut = [host(2), host(3)].into();
        cluster.proposer(host(1), proposer::Input::Propose(proposal(1, 0, 1)));
        cluster.crash_activations(1);
        cluster.run(200);
        cluster.cut.clear();
        cluster.activate(1, true);
        cluster.proposer(host(1), proposer::Input::Vouch);
        assert_eq!(cluster.visit(1), hash(1), "seed {seed}");
    }
}
