//! Large payloads are not sent again while they may still be in transit.

use super::*;
use crate::replication::messages::{Payload, Proposal};

/// An activation whose first commit, of 64 MiB, only its own replica has acknowledged.
fn with_a_large_commit() -> World {
    let mut world = World::active();
    let large = Proposal {
        payload: Payload::Delta(vec![0; 64 << 20].into()),
        ..proposal(1, 0, 1)
    };
    world.proposer.handle(world.now, Input::Propose(large), &mut Vec::new());
    world.ack(1, 1, 1, &[]);
    world
}

#[test]
fn a_large_commit_is_sent_again_only_after_its_transfer_time() {
    let mut world = with_a_large_commit();
    let mut out = Vec::new();
    while !out.iter().any(|output| matches!(output, Output::Send { .. })) {
        world.now = world.proposer.deadline().unwrap();
        world.proposer.handle(world.now, Input::Wake, &mut out);
    }
    assert!((4_200..6_000).contains(&(world.now.0 / 1_000_000)), "{:?}", world.now);
}

#[test]
fn a_commit_that_overtook_a_large_one_follows_its_acknowledgement() {
    let mut world = with_a_large_commit();
    world.propose(2, 1, 2);
    world.need_snap(2, None, &[]);
    world.later();
    world.need_snap(2, None, &[]);
    world.ack(2, 1, 1, &["2 <- accept 1 #2b delta", "committed #1"]);
    world.ack(2, 1, 1, &[]);
    // The large commit has left the window, but the slower replica needs no image while it is still receiving it.
    world.need_snap(3, None, &[]);
    world.ack(3, 1, 1, &["3 <- accept 1 #2b delta"]);
}

#[test]
fn a_stream_of_large_commits_does_not_postpone_the_repair_of_a_real_gap() {
    let mut world = with_a_large_commit();
    world.ack(2, 1, 1, &["committed #1"]);
    for seq in 2..=5 {
        world.need_snap(3, None, &[]);
        world.now = world.now.plus_nanos(1_100_000_000);
        let next = Proposal {
            payload: Payload::Delta(vec![0; 32 << 20].into()),
            ..proposal(seq, seq as u8 - 1, seq as u8)
        };
        world.proposer.handle(world.now, Input::Propose(next), &mut Vec::new());
    }
    world.need_snap(3, None, &["needimage"]);
}
