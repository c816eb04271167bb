//! Activations whose grain another one has deleted. All replicas have forgotten the grain since: no promise is left
//! that could fence them.

use super::*;

#[test]
fn an_activation_that_no_quorum_can_know_any_more_is_outdated() {
    let mut world = World::active();
    let floor = NackReason::BelowFloor(ballot(9));
    world.nack(3, floor, &["rejected"]);
    world.nack(3, floor, &[]);
    world.nack(2, floor, &["fenced by 9"]);
    assert!(world.proposer.is_over());
}

#[test]
fn a_replica_that_never_promised_fences_nobody_and_counts_in_its_own_configuration_only() {
    let mut world = World::active();
    world.nack(3, NackReason::BelowFloor(ballot(9)), &["rejected"]);
    world.n = ConfigNumber(2);
    let mut out = Vec::new();
    world
        .proposer
        .handle(world.now, Input::Assigned(set(2, &[1, 2, 4])), &mut out);
    world.nack(4, NackReason::BelowFloor(ballot(9)), &["rejected"]);
    assert!(world.proposer.is_active());
    assert_eq!(world.proposer.highest_counter(), 9, "the next one asks above it");
}

#[test]
fn an_activation_ends_if_one_replica_refuses_it_and_another_stays_silent() {
    let (mut world, floor) = (World::active(), NackReason::BelowFloor(ballot(1)));
    world.propose(1, 0, 1);
    world.ack(1, 1, 1, &[]);
    world.nack(3, floor, &["rejected"]);
    world.nack(3, floor, &[]);
    world.now = world.now.plus_nanos(2 * Limits::default().lease_nanos);
    world.nack(
        3,
        floor,
        &["1 <- release", "2 <- release", "3 <- release", "fenced by 1"],
    );
}
