//! Activations that one replica refuses, because it has promised a higher ballot to a rival.

use super::*;

fn rejected_by_one() -> World {
    let mut world = World::active();
    world.propose(1, 0, 1);
    world.ack(1, 1, 1, &[]);
    world.nack(3, NackReason::Promised(ballot_of(2, 3)), &["rejected"]);
    world
}

#[test]
fn a_rival_without_a_quorum_leaves_no_commit_in_doubt() {
    let mut world = rejected_by_one();
    world.ack(2, 1, 1, &["committed #1"]);
    assert!(world.proposer.is_active());
    assert_eq!(world.proposer.highest_counter(), 2);
}

#[test]
fn an_activation_with_a_rival_ends_with_its_lease() {
    let mut world = rejected_by_one();
    world.now = Time(Limits::default().lease_nanos + 1);
    world.handle(Input::Wake, &["fenced by 2.3"]);
}

#[test]
fn an_isolated_activation_is_fenced_by_one_replica() {
    let mut world = World::active();
    world.wake(&["isolated"]);
    world.nack(3, NackReason::Promised(ballot_of(2, 3)), &["fenced by 2.3"]);
}
