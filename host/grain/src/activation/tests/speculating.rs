//! A grain that was loaded as a new one before its replicas have confirmed that.

use super::*;

/// The first call is running, and a second one waits.
fn speculating() -> World {
    let mut world = World::new(Durability::Committed);
    world.now.is_speculative = true;
    world.call(1);
    world.call(2);
    world.expect(&["load", "run 1"]);
    world
}

fn trap() -> TurnEnd {
    TurnEnd::Undone(CallFailure::before(Code::Trap, "there is no such account"))
}

#[test]
fn the_second_turn_waits_for_the_first_commit() {
    let mut world = speculating();
    world.end_well();
    world.expect(&["commit 1"]);
    world.now.is_speculative = false;
    world.durable(1);
    world.expect(&["answer 1 ok", "run 2"]);
}

#[test]
fn a_failure_waits_for_the_replicas() {
    let mut world = speculating();
    world.end(trap());
    world.expect(&["drop", "verify"]);
    world.now.is_speculative = false;
    world.durable(0);
    world.expect(&["answer 1 trap no", "load", "run 2"]);
}

#[test]
fn after_an_abort_no_call_is_in_doubt() {
    for end in [None, Some(TurnEnd::Done(Outcome::Value(Vec::new()))), Some(trap())] {
        let mut world = speculating();
        end.into_iter().for_each(|end| world.end(end));
        world.log.clear();
        world.input(Input::Abort);
        assert_eq!(world.log[..2], ["answer 2 moved no", "answer 1 moved no"]);
    }
}
