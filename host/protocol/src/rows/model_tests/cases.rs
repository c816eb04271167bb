//! Interleavings that random runs reach too rarely. Each step lets a few hosts do a few kinds of things, in any order.

use std::collections::BTreeSet;

use super::lookups::Consumer;
use super::plans::{ALL_REPLACED, LAYOUTS, ONE_REPLACED, Stage, THIRD_ADDED, TWO_REPLACED};
use super::world::Event::{ContinueTurn, Install, Learn, Replicate};
use super::world::World;
use crate::rows::key::Kind;
use crate::rows::page::Range;
use crate::rows::rules::{BROKEN, Rule};

const SEEDS: u64 = 30;

impl World {
    /// Has the newest activation commit a row, which no replica has yet.
    fn set(&mut self, x: usize, y: usize) {
        self.begin_turn(self.last_ballot, 1, &format!(r#"{{"x":{x},"y":{y},"u":[]}}"#), false);
    }

    /// Has the newest activation claim a value through these hosts, and commit a row that no replica has yet.
    fn claim(&mut self, hosts: &[usize]) {
        self.begin_turn(self.last_ballot, 1, r#"{"x":0,"y":0,"u":[7]}"#, false);
        self.continue_turn(self.last_ballot);
        (0..30).for_each(|_| self.replicate(self.last_ballot));
        self.only(hosts, &[ContinueTurn]);
    }

    /// Asks these hosts for the rows that have 1 in the newest index, with the configuration at this place in the plan.
    fn find_ones(&mut self, hosts: &[usize], stage: usize) {
        let mut prefix = Vec::new();
        Kind::Number.encode("1", &mut prefix).unwrap();
        self.only(hosts, &[]);
        let index = LAYOUTS[self.deployed].indexes.last().unwrap();
        self.page(&self.plan[stage], index, &Range::prefix(&prefix));
    }
}

/// The kinds of violations that a case has with any seed. At first all replicas have a row of zeros.
fn violations(plan: &'static [Stage], case: fn(&mut World)) -> Vec<String> {
    let run = |seed| {
        let mut world = World::new(seed, plan, &[]);
        world.activate(0);
        world.set(0, 0);
        world.only(&[0, 1, 2], &[Replicate]);
        case(&mut world);
        world.history.violations
    };
    let kinds = (0..SEEDS)
        .flat_map(run)
        .map(|it| it.split_once(':').unwrap().0.to_owned());
    Vec::from_iter(BTreeSet::from_iter(kinds))
}

fn assert_needed(rule: Rule, plan: &'static [Stage], expected: &str, case: fn(&mut World)) {
    assert_eq!(violations(plan, case), [""; 0]);
    BROKEN.set(Some(rule));
    assert_eq!(violations(plan, case), [expected]);
}

#[test]
fn hiding_a_seal_is_found() {
    assert_needed(Rule::ReportSeal, &*ONE_REPLACED, "missed", |world| {
        world.current = 1;
        world.only(&[0, 3], &[Learn]);
        world.only(&[0, 2, 3], &[Install]);
        world.set(1, 0);
        world.only(&[0, 3], &[Replicate]);
        // Neither has received the new configuration.
        world.find_ones(&[1, 2], 0);
    });
}

#[test]
fn asking_only_one_of_two_replicas_is_found() {
    assert_needed(Rule::Majority, &*THIRD_ADDED, "missed", |world| {
        world.current = 1;
        world.only(&[1, 2], &[Learn, Install]);
        world.set(1, 0);
        world.only(&[1, 2], &[Replicate]);
        world.find_ones(&[0], 0);
    });
}

/// Leaves an acknowledged row on only one of the hosts 0, 1 and 3, which have the slot now.
fn leave_a_replica_late(world: &mut World) {
    world.set(1, 0);
    world.only(&[1, 2], &[Replicate]);
    world.set(2, 0);
    world.only(&[2], &[Replicate]);
    world.current = 1;
    world.only(&[1], &[Learn]);
    world.only(&[0, 1], &[Install]);
    // Host 0 skips the acknowledged row, and the late replica has none.
    world.only(&[0], &[Learn]);
    world.only(&[0, 2], &[Install]);
    world.current = 2;
    world.only(&[0, 1, 3], &[Learn]);
}

#[test]
fn counting_a_late_replica_is_found() {
    assert_needed(Rule::Late, &*ONE_REPLACED, "missed", |world| {
        leave_a_replica_late(world);
        world.find_ones(&[0, 3], 2);
    });
}

#[test]
fn counting_a_late_replica_in_the_next_handover_is_found() {
    assert_needed(Rule::WholeSource, &TWO_REPLACED, "missed", |world| {
        leave_a_replica_late(world);
        world.current = 3;
        world.only(&[0, 3, 4], &[Learn]);
        world.find_ones(&[0, 3, 4], 3);
    });
}

#[test]
fn acknowledging_part_of_the_window_after_a_handover_is_found() {
    assert_needed(Rule::WholeWindow, &*ONE_REPLACED, "missed", |world| {
        world.set(1, 0);
        world.set(2, 0);
        world.only(&[2], &[Replicate]);
        world.current = 1;
        world.only(&[0, 1], &[Learn, Install]);
        // Host 3 copies the second row, and so acknowledges the first without ever having had it.
        world.only(&[3], &[Learn]);
        world.only(&[0, 2, 3], &[Install]);
        world.current = 2;
        world.only(&[0, 1, 3], &[Learn]);
        world.only(&[3], &[Replicate]);
        world.only(&[0], &[]);
        world.replicate(world.last_ballot);
        world.find_ones(&[1, 3], 2);
    });
}

#[test]
fn a_tombstone_that_overtakes_a_row_is_found() {
    assert_needed(Rule::Vacancy, &*ONE_REPLACED, "missed", |world| {
        world.set(0, 1);
        world.only(&[0, 2], &[Replicate]);
        world.set(1, 0);
        world.only(&[0], &[Replicate]);
        world.delete(world.last_ballot);
        // Host 1 lags, so it may get the whole state in the place of three commits.
        world.only(&[1], &[]);
        world.replicate(world.last_ballot);
        world.find_ones(&[1, 2], 0);
    });
}

#[test]
fn settling_a_record_of_which_a_quorum_has_nothing_is_found() {
    assert_needed(Rule::SettleConfirmed, &*ONE_REPLACED, "missed", |world| {
        world.activate(1);
        world.set(1, 0);
        world.set(2, 0);
        world.only(&[0], &[Replicate]);
        world.only(&[0, 1, 2], &[]);
        (0..20).for_each(|_| _ = world.settle());
        world.only(&[1], &[]);
        world.replicate(world.last_ballot);
        world.find_ones(&[0, 2], 0);
    });
}

#[test]
fn answering_without_a_commit_of_its_own_is_found() {
    assert_needed(Rule::OwnCommit, &*ONE_REPLACED, "duplicate", |world| {
        world.claim(&[0, 1, 2]);
        world.only(&[2], &[Replicate]);
        // The grain's next activation sees only the announcement, and a rival asks it.
        world.activations.clear();
        world.only(&[0, 1], &[]);
        world.activate(1);
        world.claim(&[0, 1]);
        (0..30).for_each(|_| world.replicate(world.ballots_of(1)[0]));
        // The activation after that hears of the row.
        world.activations.clear();
        world.only(&[1, 2], &[]);
        world.activate(0);
        world.only(&[1, 2], &[Replicate]);
    });
}

#[test]
fn ignoring_a_host_that_has_left_is_found() {
    assert_needed(Rule::Departure, &*ALL_REPLACED, "stale table", |world| {
        let mut consumer = Consumer::default();
        consumer.catch_up(world);
        world.delete(world.last_ballot);
        world.only(&[0, 1, 2], &[Replicate]);
        world.current = 1;
        world.calm_down();
        consumer.catch_up(world);
    });
}

#[test]
fn a_new_index_has_a_row_whose_successor_is_in_doubt() {
    let case = |world: &mut World| {
        world.set(0, 1);
        world.only(&[0, 2], &[Replicate]);
        world.set(0, 2);
        world.only(&[0], &[Replicate]);
        world.deployed = 2;
        world.hosts.iter_mut().for_each(|host| host.store.revision = 2);
        world.find_ones(&[0, 1], 0);
    };
    assert_eq!(violations(&*ONE_REPLACED, case), [""; 0]);
}
