//! Two activations go on from one stored state, as after a restore or in a copy.

use std::sync::Arc;

use granary_core::id::{CallId, Lsn};
use granary_core::system::{
    Batch, CompleteFetch, Cursor, Effects, Encoding, Fetch, FetchId, HISTORY_LIMIT, Repeat, Run, Sender, Timing,
};

use super::Ledger;
use crate::commits;
use crate::deliveries::waking;
use crate::events::stream::{Follower, Input, Output};
use crate::events::topics;
use crate::fixtures::message;
use crate::requests::senders;
use crate::staged::TurnEffects;

fn activate(from: &Ledger, nonce: u64) -> Ledger {
    let stored = from
        .state()
        .map(|state| Effects::from_bytes(&state.to_bytes()).unwrap());
    assert_eq!(stored.as_ref(), from.state().map(|state| &**state));
    Ledger::new(stored.map(Arc::new), Lsn(0), 1).with_nonce(nonce)
}

fn turn(ledger: &mut Ledger, guest: impl FnOnce(&mut TurnEffects)) {
    let mut turn = commits::begin_turn(ledger, None);
    guest(&mut turn);
    commits::accept(ledger, turn);
}

/// Sends a message, makes a request and runs the schedule.
fn work(ledger: &mut Ledger) {
    let mut turn = commits::begin_turn(ledger, waking::next_due(ledger).as_ref());
    turn.send(Arc::new(message(None)), 0, 0).unwrap();
    let request = Fetch {
        origin: "https://a.example".into(),
        head: Box::default(),
        body: Box::default(),
        callback: message(None),
        result_param: Arc::default(),
    };
    turn.fetch(request).unwrap();
    commits::accept(ledger, turn);
}

/// Those of the last message, of the last request's callback, and of the schedule's next run.
fn ids(ledger: &mut Ledger) -> [CallId; 3] {
    let state = ledger.state().unwrap().clone();
    let generation = state.header.generation;
    let batch = Batch {
        sender: Sender {
            grain: message(None).target,
            generation,
        },
        clock: 0,
        ticket: None,
        messages: state.outbox.clone().into_iter().collect(),
    };
    let batch = Batch::from_bytes(&batch.to_bytes()).unwrap();
    let number = *state.fetches.keys().last().unwrap();
    let mut callback = message(None);
    callback.args = (*b"{}").into();
    let complete = CompleteFetch {
        id: FetchId { generation, number },
        callback: Arc::new(callback),
    };
    ledger.wall_ms = state.schedules["tick"].next_ms;
    [
        batch.call_id(batch.messages.last().unwrap().0),
        senders::callback_of(ledger, &complete).unwrap().call,
        waking::next_due(ledger).unwrap().call,
    ]
}

#[test]
fn pending_effects_keep_their_ids_in_a_copy_and_new_ones_differ() {
    for first_nonce in [0, 7] {
        let mut original = Ledger::new(None, Lsn(0), 1).with_nonce(first_nonce);
        turn(&mut original, |turn| {
            turn.schedule("tick", Timing::Repeat(Repeat::Every(60_000)), message(None), 0)
                .unwrap()
        });
        work(&mut original);
        let mut copy = activate(&original, 8);
        assert_eq!(ids(&mut original), ids(&mut copy));
        work(&mut original);
        work(&mut copy);
        let (of_original, of_copy) = (ids(&mut original), ids(&mut copy));
        assert!(of_original.iter().zip(&of_copy).all(|(first, second)| first != second));
        assert_eq!(ids(&mut activate(&copy, 9)), of_copy);
    }
}

fn publish(ledger: &mut Ledger, events: &[&str]) -> Cursor {
    turn(ledger, |turn| {
        events
            .iter()
            .for_each(|event| turn.publish("t", (*event).into()).unwrap())
    });
    topics::read_topic(ledger, "t", None).after
}

/// What a subscriber gets who resumes at `cursor`.
fn resumed(ledger: &Ledger, cursor: Cursor) -> Vec<String> {
    let mut out = Vec::new();
    let history = Run::from_bytes(&topics::read_topic(ledger, "t", Some(cursor)).to_bytes()).unwrap();
    Follower::new(Some(cursor), &mut out).handle(Input::Read(history), &mut out);
    let shown = out.into_iter().filter_map(|output| match output {
        Output::Event(cursor, event) => {
            assert_eq!(topics::read_topic(ledger, "t", Some(cursor)).after, cursor);
            Some(event.to_string())
        }
        Output::Gap(_, missed) => Some(format!("missed {missed}")),
        Output::Reset(_) => Some("reset".to_owned()),
        Output::Read(_) | Output::Ready(_) => None,
    });
    shown.collect()
}

#[test]
fn a_cursor_of_a_lost_event_causes_a_reset() {
    for first_nonce in [0, 7] {
        let mut original = Ledger::new(None, Lsn(0), 1).with_nonce(first_nonce);
        let shared = publish(&mut original, &["a"]);
        let mut restored = activate(&original, 8);
        let lost = publish(&mut original, &["lost"]);
        let replacement = publish(&mut restored, &["b"]);
        let mut later = activate(&restored, 9);
        publish(&mut later, &["c"]);
        assert_eq!(resumed(&later, shared), ["b", "c"]);
        assert_eq!(resumed(&later, replacement), ["c"]);
        assert_eq!(resumed(&later, lost), ["reset", "a", "b", "c"]);
    }
}

#[test]
fn a_subscriber_follows_a_new_activation_but_not_one_that_has_gone_back() {
    let mut original = Ledger::new(None, Lsn(0), 1).with_nonce(7);
    publish(&mut original, &["a"]);
    let mut restored = activate(&original, 8);
    let cursor = publish(&mut original, &["b", "c"]);
    let mut moved = activate(&original, 9);
    let pushed_by = |ledger: &mut Ledger| {
        let mut out = Vec::new();
        let mut follower = Follower::new(Some(cursor), &mut out);
        follower.handle(Input::Read(topics::read_topic(&original, "t", Some(cursor))), &mut out);
        let head = publish(ledger, &["d"]);
        follower.handle(
            Input::Pushed(topics::take_publication(ledger).unwrap().runs.remove(0).1),
            &mut out,
        );
        (out.pop().unwrap(), head)
    };
    let (output, head) = pushed_by(&mut moved);
    assert_eq!(output, Output::Event(head, "d".into()));
    assert_eq!(pushed_by(&mut restored).0, Output::Read(Some(cursor)));
}

#[test]
fn epochs_go_with_their_events() {
    let mut ledger = Ledger::new(None, Lsn(0), 1).with_nonce(1);
    let first = publish(&mut ledger, &["1"]);
    for nonce in 2..HISTORY_LIMIT as u64 + 10 {
        ledger.nonce = nonce;
        publish(&mut ledger, &["1"]);
    }
    assert_eq!(ledger.state().unwrap().topics.rings["t"].epochs.len(), HISTORY_LIMIT);
    assert_eq!(resumed(&ledger, first)[..2], ["missed 8", "1"]);
    commits::vacate(&mut ledger);
    assert!(!ledger.has_entries());
}
