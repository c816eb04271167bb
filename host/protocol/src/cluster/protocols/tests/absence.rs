//! The rows of a host that was removed while it could not be reached. No replica here has a fence.

use granary_core::commit::{Commit, CommitChange};
use granary_core::system::{Edit, EffectsChange, Row};

use super::*;
use crate::configuration::config::ConfigNumber;

/// The version of the table of revisions under which the row is made.
const VERSION: u64 = 5;

impl World {
    fn with_activation() -> World {
        let mut world = World::settled(3);
        world.read_table(ConfigNumber(u64::MAX), VERSION);
        world.activate(3, grain(1));
        world
    }

    fn propose_row(&mut self) {
        let name = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new("1").unwrap());
        let (grain, mut commit, mut bytes) = (name.id(), Commit::absence(name), Vec::new());
        let row = Row {
            table_version: Some(VERSION),
            ..Row::default()
        };
        (commit.seq, commit.change) = (Seq(1), CommitChange::SystemOnly);
        commit.system.effects = Some(Box::new(EffectsChange {
            edits: vec![Edit::Row(Some(row.into()))],
            ..EffectsChange::default()
        }));
        commit.encode(&mut bytes);
        let input = proposer::Input::Propose(Proposal {
            seq: Seq(1),
            prev_hash: [0; 16],
            hash: [1; 16],
            deletes: false,
            payload: Payload::Delta(bytes.into()),
        });
        self.step(
            host(3),
            Input::NewRow {
                grain,
                version: VERSION,
            },
        );
        self.step(host(3), Input::Grain { grain, input });
        self.mail.clear();
    }

    /// Pauses host 3 until the others have removed it. Returns the last configuration that shows it its absence.
    fn remove_and_readmit(&mut self, misses_removal: bool) -> ConfigNumber {
        let paused = self.hosts.remove(&host(3)).unwrap();
        let (absent, is_lost) = (host(3), false);
        let is_member = |world: &World| {
            let config = world.hosts[&host(1)].machine.config().unwrap();
            config.member(absent).is_some()
        };
        for other in [1, 2] {
            self.see(other, 3, MemberStatus::Down);
            self.step(host(other), Input::Evict { host: absent, is_lost });
        }
        self.run(10_000);
        assert!(!is_member(self));
        for other in [1, 2] {
            self.see(other, 3, MemberStatus::Alive);
            let share = PeerMessage::Share(Share::of(&member(3)));
            self.mail.push_back((absent, host(other), share));
        }
        self.run(if misses_removal { 20_000 } else { 0 });
        assert_eq!(is_member(self), misses_removal);
        self.hosts.insert(host(3), paused);
        self.run(20_000);
        assert!(is_member(self));
        let mut said = self.hosts[&host(3)].said.iter().rev();
        said.find_map(|it| if let Output::Absent(n) = it { Some(*n) } else { None })
            .unwrap()
    }

    fn read_table(&mut self, after: ConfigNumber, version: u64) {
        self.step(host(3), Input::TableVersion { after, version });
        self.run(3_000);
    }

    fn replicas_with_row(&self) -> usize {
        let replicas = self
            .hosts
            .values()
            .filter_map(|side| side.machine.replicas().replica(Slot::of(grain(1))));
        replicas
            .filter(|replica| replica.register(grain(1)).1.is_some())
            .count()
    }

    fn has_activation(&self) -> bool {
        self.hosts[&host(3)].machine.proposers().proposer(grain(1)).is_some()
    }
}

#[test]
fn a_row_waits_for_the_table_after_an_absence_and_is_given_up_if_that_has_changed() {
    for case in 0..8 {
        let [misses_removal, is_proposed_later, has_changed] = [1, 2, 4].map(|bit| case & bit > 0);
        let mut world = World::with_activation();
        if !is_proposed_later {
            world.propose_row();
        }
        let n = world.remove_and_readmit(misses_removal);
        if is_proposed_later {
            world.propose_row();
        }
        assert!(world.heard(3).contains(&Output::NeedTableVersion), "{case}");
        world.read_table(ConfigNumber(n.0 - 1), VERSION);
        assert_eq!((world.replicas_with_row(), world.has_activation()), (0, true), "{case}");

        world.read_table(n, VERSION + u64::from(has_changed));
        let expected = if has_changed { (0, false) } else { (3, true) };
        assert_eq!((world.replicas_with_row(), world.has_activation()), expected, "{case}");
    }
}

#[test]
fn a_row_that_is_proposed_after_the_read_is_compared_with_the_first_one() {
    for (first, replicas) in [(VERSION, 3), (VERSION + 1, 0)] {
        let mut world = World::with_activation();
        let n = world.remove_and_readmit(false);
        world.read_table(n, first);
        world.read_table(n, first + 1);
        world.propose_row();
        world.run(3_000);
        assert_eq!(world.replicas_with_row(), replicas);
    }
}

#[test]
fn a_commit_without_a_new_row_needs_no_table() {
    let mut world = World::with_activation();
    world.remove_and_readmit(false);
    world.commit(3, grain(1), 1);
    assert_eq!(world.replicas_with_row(), 3);
    assert!(!world.heard(3).contains(&Output::NeedTableVersion));
}

#[test]
fn a_fence_ends_the_proposer_of_an_older_row() {
    let mut world = World::with_activation();
    world.propose_row();
    for (kind, fence, goes_on) in [
        ("other", VERSION + 1, true),
        ("t", VERSION, true),
        ("t", VERSION + 1, false),
    ] {
        world.step(
            host(3),
            Input::RowFences([(GrainType::new(kind).unwrap(), fence)].into()),
        );
        assert_eq!(world.has_activation(), goes_on, "{kind} at {fence}");
    }
}
