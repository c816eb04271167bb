//! Calls that may come again have one effect and one reply.

use granary_core::message::Precondition;
use granary_core::reply_table::{CLIENT_LIMIT, REPLY_LIMIT};

use super::*;

#[test]
fn a_repeat_gets_the_stored_reply_and_no_second_turn() {
    let mut world = World::new(Durability::Committed);
    world.input(Input::Arrive(Box::new(once(1, 5, 5))));
    world.input(Input::Arrive(Box::new(once(2, 5, 5))));
    world.expect(&["load", "run 1", "answer 2 idempotency_in_progress no"]);
    world.end_well();
    // The first call's commit isn't durable: the repeat waits with it.
    world.input(Input::Arrive(Box::new(once(3, 5, 5))));
    world.expect(&["commit 1"]);
    world.durable(1);
    world.expect(&["answer 1 ok", "answer 3 ok"]);
    world.input(Input::Arrive(Box::new(once(4, 5, 6))));
    world.expect(&["answer 4 idempotency_mismatch no"]);
}

#[test]
fn a_call_that_failed_without_effect_may_be_repeated() {
    let mut world = World::new(Durability::Committed);
    world.input(Input::Arrive(Box::new(once(1, 5, 5))));
    world.end(TurnEnd::Failed(CallFailure::before(Code::Trap, "")));
    world.input(Input::Arrive(Box::new(once(2, 5, 5))));
    world.expect(&["load", "run 1", "drop", "answer 1 trap no", "load", "run 2"]);
}

#[test]
fn a_failure_that_was_passed_on_stands_and_is_what_a_repeat_gets() {
    let mut world = World::new(Durability::Committed);
    world.input(Input::Arrive(Box::new(once(1, 5, 5))));
    world.end(passed_on());
    world.durable(1);
    world.expect(&["load", "run 1", "commit 1", "answer 1 trap yes"]);
    world.input(Input::Arrive(Box::new(once(2, 5, 5))));
    world.expect(&["answer 2 trap yes"]);
}

#[test]
fn a_call_whose_reply_would_not_be_kept_is_not_begun() {
    let mut world = World::new(Durability::Volatile);
    // None of these replies is dropped for a later one.
    world.input(Input::Arrive(Box::new(once(0, 0, 5))));
    world.end_well();
    let (first, call) = (
        world.machine.replies.iter().next().unwrap().clone(),
        CLIENT_LIMIT as u64,
    );
    for call in 1..call {
        let call = CallId(u128::from(call).to_be_bytes());
        let reply = StoredReply {
            call,
            ..(*first).clone()
        };
        world.machine.replies.insert(Arc::new(reply));
    }
    world.log.clear();
    let mut request = once(call, 1, 5);
    request.once.as_mut().unwrap().call = CallId([0xff; 16]);
    world.input(Input::Arrive(Box::new(request.clone())));
    let refused = format!("answer {call} idempotency_full no");
    world.expect(&[&refused]);
    // The refused call may come again. Reads and calls that nobody repeats need no room.
    world.input(Input::Arrive(Box::new(request.clone())));
    world.input(Input::Arrive(Box::new(Request {
        once: request.once,
        ..read(call + 1)
    })));
    world.end_well();
    world.call(call + 2);
    let ran = [
        format!("run {}", call + 1),
        format!("answer {} ok", call + 1),
        format!("run {}", call + 2),
    ];
    world.expect(&[&refused, &ran[0], &ran[1], &ran[2]]);
}

/// Storage knows nothing of a `volatile` grain's changes since the grain came into memory.
#[test]
fn a_volatile_grain_exists_and_keeps_its_replies_when_a_later_turn_fails() {
    let mut world = World::new(Durability::Volatile);
    world.input(Input::Arrive(Box::new(once(1, 5, 5))));
    world.end_well();
    world.call(2);
    world.end(TurnEnd::Failed(CallFailure::before(Code::Trap, "")));
    world.input(Input::Arrive(Box::new(read(3))));
    world.end_well();
    assert!(world.machine.exists());
    world.log.clear();
    world.input(Input::Arrive(Box::new(once(4, 5, 5))));
    world.expect(&["answer 4 ok"]);
    let delete = Request {
        work: Work::Delete,
        ..request(5)
    };
    world.input(Input::Arrive(Box::new(delete)));
    world.expect(&["commit 1", "drop"]);
    assert!(!world.machine.exists());
}

/// A grain that is called all the time never leaves memory.
#[test]
fn a_volatile_grain_keeps_no_more_replies_than_repeats_can_get() {
    let mut world = World::new(Durability::Volatile);
    let minute = 60_000_000_000;
    for call in 0..200 {
        world.now.time = Time(u64::from(call) * minute);
        let deadline = Time(u64::MAX);
        world.input(Input::Arrive(Box::new(Request {
            deadline,
            ..once(1, call, 5)
        })));
        world.end_well();
    }
    let mut out = Vec::new();
    world.machine.handle(world.now, Input::Evict, &mut out);
    let Some(Output::Commit(order)) = out.pop() else {
        panic!("{out:?}")
    };
    assert_eq!(order.system.replies.len(), 11, "of ten minutes");
}

/// Another host may still take the grain for the rest of a deleted one.
#[test]
fn a_grain_that_was_created_again_does_not_expire() {
    let mut world = World::new(Durability::Committed);
    world.call(1);
    world.end_well();
    world.durable(1);
    world.log.clear();
    let expire = Request {
        work: Work::Expire,
        ..request(2)
    };
    world.input(Input::Arrive(Box::new(expire)));
    world.expect(&["answer 2 null"]);
    assert!(world.machine.exists());
}

#[test]
fn a_reply_too_long_to_keep_is_said_to_be_so() {
    let mut world = World::new(Durability::Committed);
    world.input(Input::Arrive(Box::new(once(1, 5, 5))));
    world.end(TurnEnd::Done(Outcome::Value(vec![b'1'; REPLY_LIMIT + 1])));
    world.durable(1);
    world.log.clear();
    world.input(Input::Arrive(Box::new(once(2, 5, 5))));
    world.expect(&["answer 2 reply_not_kept yes"]);
}

#[test]
fn a_conditional_deletion_sees_the_turns_before_it_and_a_repeat_gets_its_reply() {
    let delete = |request: Request, precondition| {
        Input::Arrive(Box::new(Request {
            work: Work::DeleteIf(precondition),
            ..request
        }))
    };
    let at = |seq| Precondition::AtSeq(vec![Seq(9), Seq(seq)]);
    let mut world = World::new(Durability::Committed);
    world.input(delete(request(1), Precondition::Exists));
    world.expect(&["load", "answer 1 precondition_failed no"]);
    world.call(2);
    world.input(delete(request(3), at(0)));
    world.end_well();
    world.expect(&["run 2", "commit 1"]);
    world.durable(1);
    world.expect(&["answer 2 ok", "answer 3 precondition_failed no"]);
    assert_eq!(world.rests_on.last(), Some(&RestsOn::State), "a quorum confirms it");
    world.input(delete(once(4, 5, 0), at(1)));
    world.durable(2);
    world.input(delete(once(5, 5, 0), at(1)));
    world.expect(&["commit 2", "drop", "answer 4 null", "answer 5 null"]);

    let mut world = World::new(Durability::Volatile);
    world.call(1);
    world.end_well();
    world.log.clear();
    world.input(delete(request(2), at(0)));
    world.expect(&["answer 2 precondition_failed no"]);
}
