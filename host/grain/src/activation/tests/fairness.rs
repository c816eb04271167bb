//! Calls and deliveries share a grain fairly.

use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::{Batch, Encoding, Message, Receipt, Sender, SystemWork};

use super::*;

/// One message from a sender of its own.
fn batch(token: u64, ticket: Option<u64>) -> Request {
    let grain = |key: &str| GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(key).unwrap());
    let message = Message {
        target: grain("receiver"),
        method: "take".into(),
        args: Box::default(),
        revision: Revision(1),
        request: RequestId([0; 16]),
        span: None,
        on_behalf_of: None,
        reply_to: None,
        nonce: 0,
        attempt: None,
    };
    let batch = Batch {
        sender: Sender {
            grain: grain(&token.to_string()),
            generation: 1,
        },
        clock: 0,
        ticket,
        messages: vec![(1, Arc::new(message))],
    };
    Request {
        work: Work::System(Arc::new(SystemWork::Deliver(batch))),
        ..request(token)
    }
}

/// A grain at the start of the first of `count` deliveries, whose tokens begin at 100.
fn with_backlog(limits: Limits, count: u64) -> World {
    let mut world = World::with_limits(Durability::Committed, limits);
    world.call(0);
    world.end_well();
    let mut out = Vec::new();
    world
        .machine
        .handle(world.now, Input::Arrive(Box::new(batch(0, None))), &mut out);
    let [Output::Answer { reply, .. }] = &out[..] else {
        panic!("{out:?}")
    };
    let Ok(Receipt::Ticket(ticket)) = Receipt::from_bytes(reply.result.as_ref().unwrap()) else {
        panic!("{reply:?}")
    };
    (100..100 + count).for_each(|token| world.input(Input::Arrive(Box::new(batch(token, Some(ticket))))));
    world
}

fn running(world: &World) -> u64 {
    world.running.as_ref().expect("a turn runs").token.0
}

#[test]
fn failing_messages_make_a_call_wait_for_one_attempt_and_no_backoff() {
    let (mut world, trap) = (with_backlog(Limits::default(), 40), CallFailure::before(Code::Trap, ""));
    for _ in 0..20 {
        world.end(TurnEnd::Failed(trap.clone()));
    }
    world.call(1);
    assert_eq!(running(&world), 120);
    world.end(TurnEnd::Failed(trap));
    assert_eq!((running(&world), world.machine.failures()), (1, 0));
}

#[test]
fn failing_calls_below_a_message_start_no_backoff_at_their_callee() {
    let mut world = with_backlog(Limits::default(), 0);
    for token in 1..=20 {
        world.input(Input::Arrive(Box::new(Request {
            record: Some(Arc::default()),
            ..request(token)
        })));
        world.end(TurnEnd::Failed(CallFailure::before(Code::Trap, "")));
    }
    world.call(21);
    assert_eq!((running(&world), world.machine.failures()), (21, 0));
}

#[test]
fn a_backlog_of_messages_and_a_flood_of_calls_take_turns() {
    let limits = Limits {
        mailbox_messages: 4,
        ..Limits::default()
    };
    let (mut world, mut order) = (with_backlog(limits, 5), Vec::new());
    for token in 1..=7 {
        order.push(running(&world));
        world.now.time = world.now.time.plus_nanos(40_000_000);
        let deadline = Time(u64::MAX);
        world.input(Input::Arrive(Box::new(Request {
            deadline,
            ..request(token)
        })));
        world.end_well();
    }
    assert_eq!(order, [100, 1, 101, 2, 3, 102, 4]);
}
