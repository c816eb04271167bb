//! The creation of a grain in one round.

use super::*;

const TO_OTHERS: [&str; 2] = ["2 <- accept 1 #1a delta", "3 <- accept 1 #1a delta"];
const ABORTED: [&str; 3] = ["2 <- release", "3 <- release", "aborted"];
const IN_DOUBT: [&str; 4] = ["1 <- release", "2 <- release", "3 <- release", "fenced by 1"];

fn speculating() -> World {
    let mut world = World::cold(3);
    world.handle(Input::Speculate, &["1 <- prepare 1", "speculative 1"]);
    world
}

/// The other replicas have been sent the first commit.
fn offered() -> World {
    let mut world = speculating();
    world.handle(Input::Propose(proposal(1, 0, 1)), &[]);
    world.later();
    world.promise(1, None, &TO_OTHERS);
    world
}

#[test]
fn a_new_grain_takes_one_request_to_each_peer() {
    let mut world = offered();
    world.ack(2, 1, 1, &["active 1 at nothing", "1 <- accept 1 #1a delta"]);
    world.ack(3, 1, 1, &["committed #1"]);
}

#[test]
fn one_refusal_leaves_a_quorum() {
    let mut world = offered();
    world.nack(2, NackReason::Full, &[]);
    world.ack(
        3,
        1,
        1,
        &[
            "active 1 at nothing",
            "1 <- accept 1 #1a delta",
            "2 <- accept 1 #1a delta",
        ],
    );
    world.ack(1, 1, 1, &["committed #1"]);
}

#[test]
fn two_refusals_abort() {
    let mut world = offered();
    world.nack(2, NackReason::BelowFloor(ballot(7)), &[]);
    world.nack(2, NackReason::BelowFloor(ballot(7)), &[]);
    world.need_snap(3, Some(accepted(0, 5, 5)), &ABORTED);
    assert_eq!(world.proposer.highest_counter(), 7);
}

#[test]
fn a_replica_that_has_the_commit_has_not_refused_it() {
    let mut world = offered();
    world.nack(2, NackReason::Full, &[]);
    world.need_snap(3, Some(accepted(1, 1, 1)), &[]);
    // That replica gets as long as a lease to respond.
    world.wake(&TO_OTHERS);
    world.wake(&TO_OTHERS);
    world.wake(&IN_DOUBT);
}

#[test]
fn refusals_of_a_repeat_leave_the_commit_in_doubt() {
    let mut world = offered();
    world.wake(&TO_OTHERS);
    world.nack(2, NackReason::Promised(ballot(7)), &[]);
    world.nack(3, NackReason::Promised(ballot(7)), &IN_DOUBT);
}

#[test]
fn without_a_commit_the_peers_are_asked_for_promises() {
    let mut world = speculating();
    world.promise(1, None, &[]);
    world.wake(&["2 <- prepare 1", "3 <- prepare 1"]);
    world.handle(Input::Verify, &[]);
    world.promise(3, None, &["active 1 at nothing", "committed #0"]);

    let mut world = speculating();
    world.handle(Input::Verify, &["2 <- prepare 1", "3 <- prepare 1"]);
    world.handle(Input::Propose(proposal(1, 0, 1)), &[]);
    world.promise(1, None, &[]);
    world.promise(2, Some(accepted(0, 5, 5)), &ABORTED);
}

#[test]
fn a_commit_in_flight_outlasts_a_change_of_replicas() {
    speculating().handle(Input::Assigned(set(2, &[1, 2, 4])), &ABORTED);

    let mut world = offered();
    world.handle(Input::Assigned(set(2, &[1, 2, 4])), &[]);
    let to_all = [
        "1 <- accept 1 #1a delta",
        "2 <- accept 1 #1a delta",
        "4 <- accept 1 #1a delta",
    ];
    world.ack(3, 1, 1, &[&["active 1 at nothing"][..], &to_all].concat());
}
