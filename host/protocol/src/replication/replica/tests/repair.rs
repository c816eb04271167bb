//! Tests of a serving replica that catches up on missed commits.

use super::handover::head;
use super::*;
use crate::replication::messages::{Accepted, GrainHead};

impl World {
    /// A replica that has commit 1, and has asked both peers for their listings.
    fn repairing(has_grace: bool) -> World {
        let mut world = World::serving();
        world.accept(ballot(1), proposal(1, 0, 1), &[]);
        world.sync(&["1 <- acked #1"]);
        world.repair(has_grace);
        world
    }

    fn repair(&mut self, has_grace: bool) {
        self.handle(
            Input::Repair { has_grace },
            &["2 <- seal 1 from 1", "3 <- seal 1 from 1"],
        );
    }

    /// Both peers list the same register.
    fn listed(&mut self, head: GrainHead, expect: &[&str]) {
        self.sealed(2, 1, vec![head], &[]);
        self.sealed(3, 1, vec![head], expect);
    }

    fn pulled(&mut self, accepted: Accepted, expect: &[&str]) {
        let (slot, n, grain, body) = (Slot::of(GRAIN), ConfigNumber(1), GRAIN, Body::default());
        self.hand(
            2,
            Handover::Pulled {
                slot,
                n,
                grain,
                accepted,
                body,
            },
            expect,
        );
    }

    fn wake(&mut self, expect: &[&str]) {
        self.now = self.replica.deadline().unwrap();
        self.handle(Input::Wake, expect);
    }
}

#[test]
fn a_missed_commit_is_copied_and_survives_a_restart() {
    let mut world = World::repairing(false);
    world.listed(head(2, Some((2, 5, 5))), &["lagging", "2 <- pull 1"]);
    world.pulled(accepted(2, 5, 5), &["current"]);
    let digest = world.replica.digest;
    world.sync(&[]);
    world.restart();
    assert_eq!(
        world.replica.register(GRAIN),
        (Some(ballot(2)), Some(accepted(2, 5, 5)))
    );
    assert_eq!(world.replica.digest, digest);
}

#[test]
fn a_missed_deletion_is_taken_from_the_listing() {
    let mut world = World::repairing(false);
    let mut deleted = head(1, Some((1, 2, 2)));
    deleted.accepted = Some(tombstone(2, 1, 2).accepted(ballot(1)));
    world.listed(deleted, &["current"]);
    assert_eq!(world.replica.register(GRAIN).1, deleted.accepted);
    assert_eq!(world.replica.digest, 0, "like a replica that has forgotten the grain");
}

#[test]
fn a_commit_in_flight_does_not_count_as_missed() {
    let mut world = World::repairing(true);
    world.listed(head(1, Some((1, 2, 2))), &[]);
    world.accept(ballot(1), proposal(2, 1, 2), &[]);
    world.wake(&["current"]);
}

#[test]
fn a_commit_that_only_one_peer_has_is_not_missed() {
    let mut world = World::repairing(false);
    world.sealed(2, 1, vec![head(1, Some((1, 2, 2)))], &[]);
    world.sealed(3, 1, vec![head(1, Some((1, 1, 1)))], &["current"]);
}

#[test]
fn one_peer_is_enough_when_the_other_is_silent() {
    let mut world = World::repairing(false);
    world.sealed(2, 1, vec![head(1, Some((1, 2, 2)))], &[]);
    world.wake(&["lagging", "2 <- pull 1"]);
}

#[test]
fn a_state_below_the_promise_is_requested_from_the_activation_instead() {
    let mut world = World::repairing(false);
    world.ask(2, 1, prepare(ballot_of(7, 2), true), &[]);
    world.listed(head(2, Some((2, 5, 5))), &["lagging", "blocked 1"]);
    let (to, message) = world.replica.request_state(world.now, GRAIN).unwrap();
    assert_eq!((to, show_message(&message)), (host(2), "need-snap #1a@1".to_owned()));
}

#[test]
fn a_copy_is_refused_when_a_higher_ballot_is_promised_while_it_travels() {
    let mut world = World::repairing(false);
    world.listed(head(2, Some((2, 5, 5))), &["lagging", "2 <- pull 1"]);
    world.prepare(ballot(7), &[]);
    world.pulled(accepted(2, 5, 5), &[]);
    assert_eq!(world.replica.register(GRAIN).1, Some(accepted(1, 1, 1)));
    world.repair(false);
}

#[test]
fn a_late_copy_does_not_bring_back_a_forgotten_grain() {
    let mut world = World::repairing(false);
    world.listed(head(1, Some((1, 2, 2))), &["lagging", "2 <- pull 1"]);
    world.accept(ballot(1), proposal(2, 1, 2), &[]);
    world.accept(ballot(1), tombstone(3, 2, 3), &[]);
    let (grain, ballot, hash) = (GRAIN, ballot(1), hash(3));
    world.ask(1, 1, ReplicaRequest::Forget { grain, ballot, hash }, &[]);
    world.pulled(accepted(1, 2, 2), &[]);
    assert!(world.replica.is_empty());
}

#[test]
fn a_sealed_replica_copies_nothing() {
    let mut world = World::repairing(false);
    world.listed(head(2, Some((2, 5, 5))), &["lagging", "2 <- pull 1"]);
    world.assign(2, &[2, 3, 4], &[(1, &[1, 2, 3])]);
    world.pulled(accepted(2, 5, 5), &[]);
    assert_eq!(world.replica.register(GRAIN).1, Some(accepted(1, 1, 1)));
}
