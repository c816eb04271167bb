//! How an activation cancels a request that is part of a circle of calls.

use super::*;

#[test]
fn a_request_that_waits_fails_and_one_that_runs_or_has_run_goes_its_way() {
    let mut world = World::new(Durability::Committed);
    world.call(1);
    world.call(2);
    world.expect(&["load", "run 1"]);
    world.input(Input::Cancel(Token(2)));
    world.expect(&["answer 2 deadlock no"]);
    world.input(Input::Cancel(Token(1)));
    world.expect(&[]);
    world.end_well();
    world.input(Input::Cancel(Token(1)));
    world.expect(&["commit 1"]);
    world.durable(1);
    world.expect(&["answer 1 ok"]);
}

#[test]
fn a_keyed_call_in_a_cycle_gets_its_stored_reply_or_a_deadlock_that_rests_on_having_none() {
    let mut world = World::new(Durability::Committed);
    world.input(Input::Arrive(Box::new(once(1, 5, 5))));
    world.end_well();
    world.durable(1);
    world.call(2);
    world.log.clear();
    world.rests_on.clear();
    for request in [once(3, 5, 5), once(4, 6, 6), request(5)] {
        let token = request.token;
        world.input(Input::Arrive(Box::new(request)));
        world.input(Input::Cancel(token));
    }
    world.expect(&["answer 3 ok", "answer 4 deadlock no", "answer 5 deadlock no"]);
    assert_eq!(world.rests_on, [RestsOn::State, RestsOn::State, RestsOn::Nothing]);
}

#[test]
fn a_grain_that_is_still_loading_does_not_vouch_for_a_keyed_call() {
    let (mut machine, mut out) = (Activation::new(Durability::Committed, Limits::default()), Vec::new());
    machine.handle(Now::default(), Input::Arrive(Box::new(once(1, 5, 5))), &mut out);
    machine.handle(Now::default(), Input::Cancel(Token(1)), &mut out);
    let [Output::Load, Output::Answer { reply, .. }] = &out[..] else {
        panic!("{out:?}")
    };
    assert_eq!(reply.rests_on, RestsOn::Nothing);
}
