//! Tests of the marks on commits that a handover has copied against a higher promise.

use super::handover::head;
use super::*;
use crate::replication::messages::GrainHead;

fn pulled(last: (u64, u64, u8)) -> Handover {
    Handover::Pulled {
        slot: Slot::of(GRAIN),
        n: ConfigNumber(2),
        grain: GRAIN,
        accepted: accepted(last.0, last.1, last.2),
        body: Body::default(),
    }
}

/// A new replica that has heard host 3 list commit 2, and host 4 list `other`, and then gets the state after `copy`.
fn joining(other: Vec<GrainHead>, floor: Option<u64>, copy: (u64, u64, u8)) -> World {
    let mut world = World::absent();
    world.assign(2, &[1, 2, 5], &[(1, &[2, 3, 4])]);
    world.sealed(3, 2, vec![head(1, Some((1, 2, 2)))], &[]);
    let listing = Handover::Sealed {
        slot: Slot::of(GRAIN),
        n: ConfigNumber(2),
        after: None,
        floor: floor.map(ballot),
        heads: other,
        more: false,
    };
    world.hand(4, listing, &["3 <- pull 2"]);
    world.hand(3, pulled(copy), &[]);
    world
}

fn marked() -> World {
    let mut world = joining(vec![head(2, Some((1, 1, 1)))], None, (1, 2, 2));
    assert_eq!(world.replica.register(GRAIN).1, None, "the copy waits for its mark");
    world.sync(&[]);
    world.sync(&["serving 2"]);
    world
}

#[test]
fn only_a_higher_promise_without_the_commit_makes_a_copy_provisional() {
    let (older, listed, later) = ((1, 1, 1), (1, 2, 2), (1, 3, 3));
    for (other, floor, copy, expected) in [
        (vec![head(1, Some(older))], Some(9), listed, false),
        (vec![head(2, Some(listed))], Some(9), listed, false),
        (vec![], Some(1), listed, false),
        (vec![head(1, Some(listed))], None, later, false),
        (vec![head(2, Some(older))], None, listed, true),
        (vec![head(2, None)], None, listed, true),
        (vec![], Some(2), listed, true),
        (vec![head(2, Some(listed)), head(2, None)], None, listed, true),
        (vec![head(2, Some(listed))], None, later, true),
    ] {
        let mut world = joining(other.clone(), floor, copy);
        world.sync(if expected { &[] } else { &["serving 2"] });
        assert_eq!(
            world.replica.is_provisional(),
            expected,
            "{other:?}, {floor:?}, {copy:?}"
        );
    }
}

#[test]
fn a_mark_survives_restarts_and_rewrites_and_is_passed_on() {
    let mut world = marked();
    world.restart();
    world.records = world.replica.snapshot().collect();
    world.durable = world.records.len();
    world.restart();
    world.ask(1, 2, prepare(ballot(3), true), &[]);
    world.sync(&["1 <- promise 3 #2b@0"]);
    world.seal(6, 3, 2, &["behind 3"]);
    world.sync(&["6 <- sealed 3 [3/#2b@1 3/nothing]"]);
}

#[test]
fn a_mark_ends_when_an_active_ballot_is_accepted_durably() {
    let mut world = marked();
    world.now = world.replica.deadline().unwrap();
    world.handle(Input::Wake, &["activate 1"]);
    let (grain, ballot) = (GRAIN, ballot(3));
    let confirm = ReplicaRequest::Confirm {
        slot: Slot::of(grain),
        stamp: 1,
        grains: vec![(grain, ballot)],
        group: None,
    };
    let proposal = proposal(3, 2, 3);
    for ask in [
        confirm.clone(),
        ReplicaRequest::Accept {
            grain,
            ballot,
            proposal,
        },
        confirm,
    ] {
        world.replica.persisted(world.replica.ticket, &mut Vec::new());
        world
            .replica
            .ask(world.now, host(1), ConfigNumber(2), ask, &mut Vec::new());
        assert!(world.replica.is_provisional());
    }
    world.handle(Input::Persisted(world.replica.ticket), &[]);
    assert!(!world.replica.is_provisional());
    assert_eq!(world.replica.deadline(), None);
}
