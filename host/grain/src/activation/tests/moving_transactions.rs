//! Transactions whose grains go on in another activation, after a migration, an eviction or a restore.

use granary_core::commit::Delta;
use granary_core::system::{Edit, Effects, Fetch, RunHistory, Transaction, TransactionVerb};

use super::*;
use crate::fixtures::message;
use crate::staged::TurnEffects;
use crate::transactions::intents;
use crate::transactions::messages::TransactionEvent;
use crate::transactions::preemption::Preemption;

const ID: CallId = CallId([1; 16]);

fn transaction() -> Arc<Transaction> {
    Arc::new(Transaction {
        id: ID,
        root: message(None).target,
        method: "transfer".into(),
        history: RunHistory::default(),
    })
}

/// The edits that a new activation with the `stored` entry commits after `event`.
fn committed_after(stored: Edit, event: TransactionEvent) -> Vec<Edit> {
    let mut effects = Effects::default();
    effects.apply(stored);
    let mut loaded = Loaded {
        seq: Seq(1),
        exists: true,
        nonce: 2,
        ..Loaded::default()
    };
    loaded.system.effects = Some(Arc::new(effects));
    let (mut machine, mut out) = (Activation::new(Durability::Committed, Limits::default()), Vec::new());
    for input in [
        Input::Arrive(Box::new(request(1))),
        Input::Withdraw(Token(1)),
        Input::Loaded(loaded),
        Input::Transaction(event),
    ] {
        machine.handle(Now::default(), input, &mut out);
    }
    let edits = |output| match output {
        Output::Commit(order) => order.system.effects.unwrap().edits,
        _ => Vec::new(),
    };
    out.into_iter().flat_map(edits).collect()
}

#[test]
fn a_waiting_turn_gives_way_to_its_grains_migration() {
    for departs_first in [false, true] {
        let (mut world, preemption) = (World::new(Durability::Committed), Preemption::default());
        world.call(1);
        let mut inputs = [
            Input::Transaction(TransactionEvent::Joined(transaction(), preemption.clone())),
            Input::Depart,
        ];
        inputs.rotate_left(departs_first.into());
        for input in inputs {
            assert!(!preemption.is_requested());
            world.input(input);
        }
        assert!(preemption.is_requested());
    }
}

#[test]
fn a_recovered_decision_is_dropped_as_soon_as_it_is_applied() {
    for is_applied in [false, true] {
        let stored = Edit::Decision(ID, Some(Arc::new(vec![message(None).target])));
        let edits = committed_after(
            stored,
            TransactionEvent::Sent {
                id: ID,
                is_applied,
                seen: Lsn(0),
            },
        );
        assert_eq!(edits.contains(&Edit::Decision(ID, None)), is_applied);
    }
}

#[test]
fn a_prepared_request_keeps_its_idempotency_key() {
    let mut turn = TurnEffects {
        nonce: 7,
        ..TurnEffects::default()
    };
    let fetch = Fetch {
        origin: "https://a.example".into(),
        head: Box::default(),
        body: Box::default(),
        callback: message(None),
        result_param: Arc::default(),
    };
    turn.fetch(fetch).unwrap();
    let intent = intents::encode(transaction(), 0, Some((Delta::default(), &turn)));
    let decided = TransactionEvent::Asked(ID, Some(TransactionVerb::Commit));
    let edits = committed_after(Edit::Intent(Some(Arc::new(intent))), decided);
    assert!(
        edits
            .iter()
            .any(|edit| matches!(edit, Edit::Fetch(1, Some(fetch)) if fetch.callback.nonce == 7))
    );
}
