//! Requests through commits, crashes and competing hosts.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, Lsn, RequestId, Revision};
use granary_core::rng::Rng;
use granary_core::system::{
    Agenda, Claim, ClaimFetch, Claimed, CompleteFetch, Effects, Encoding, FETCH_LIMIT, Fetch, FetchId, Message,
    SystemChange, SystemState, TRAP_LIMIT,
};

use super::{pending, senders};
use crate::commits;
use crate::deliveries::{Delivery, failures, waking};
use crate::ledger::Ledger;
use crate::staged::TurnEffects;

/// A grain whose commits are durable at once, and pass through their encoding.
struct Grain {
    ledger: Ledger,
    stored: SystemState,
    activations: u64,
}

impl Grain {
    fn new() -> Grain {
        Grain {
            ledger: Ledger::new(None, Lsn(0), 0),
            stored: SystemState::default(),
            activations: 0,
        }
    }

    fn commit(&mut self) -> Agenda {
        let (replies, effects) = (Vec::new(), commits::take_change(&mut self.ledger, false));
        self.stored.apply(SystemChange { replies, effects });
        self.stored.agenda().unwrap_or_default()
    }

    fn turn<T>(&mut self, delivery: Option<&Delivery>, guest: impl FnOnce(&mut TurnEffects) -> T) -> T {
        let mut turn = commits::begin_turn(&self.ledger, delivery);
        let value = guest(&mut turn);
        commits::accept(&mut self.ledger, turn);
        self.commit();
        value
    }

    fn fetch(&mut self) -> FetchId {
        let number = self.turn(None, |turn| turn.fetch(fetch()).unwrap());
        let generation = self.ledger.state().unwrap().header.generation;
        FetchId { generation, number }
    }

    fn claim(&mut self, id: FetchId, claim: Claim, replaces: Option<Claim>) -> Claimed {
        let claimed = senders::record_claim(&mut self.ledger, &ClaimFetch { id, claim, replaces });
        self.commit();
        Claimed::from_bytes(&claimed.to_bytes()).unwrap()
    }

    fn delivery(&self, id: FetchId) -> Option<Delivery> {
        let callback = Arc::new(fetch().callback);
        senders::callback_of(&self.ledger, &CompleteFetch { id, callback })
    }

    fn reactivate(&mut self) {
        self.activations += 1;
        let stored = self.stored.effects.as_ref();
        let state = stored.map(|state| Arc::new(Effects::from_bytes(&state.to_bytes()).unwrap()));
        assert_eq!(state.as_ref(), stored);
        self.ledger = Ledger::new(state, Lsn(0), self.activations);
    }
}

fn fetch() -> Fetch {
    Fetch {
        origin: "https://a.example".into(),
        head: (*b"{}").into(),
        body: (*b"body").into(),
        callback: Message {
            target: GrainName::new(GrainType::new("a").unwrap(), GrainKey::new("b").unwrap()),
            method: "done".into(),
            args: (*b"{}").into(),
            revision: Revision(1),
            request: RequestId([0; 16]),
            span: None,
            on_behalf_of: None,
            reply_to: None,
            nonce: 0,
            attempt: None,
        },
        result_param: "result".into(),
    }
}

fn claim(nonce: u64) -> Claim {
    let host = HostId([nonce as u8; 16]);
    Claim { host, nonce }
}

#[test]
fn a_claim_replaces_only_the_claim_that_it_names() {
    let mut grain = Grain::new();
    let (id, granted) = (grain.fetch(), Claimed::Granted(Arc::new(fetch())));
    assert_eq!(grain.claim(id, claim(1), None), granted);
    grain.reactivate();
    assert_eq!(grain.claim(id, claim(1), None), granted, "its reply was lost");
    assert_eq!(grain.claim(id, claim(2), None), Claimed::Conflict(Some(claim(1))));
    assert_eq!(grain.claim(id, claim(2), Some(claim(1))), granted);
    assert_eq!(
        grain.claim(id, claim(3), Some(claim(1))),
        Claimed::Conflict(Some(claim(2)))
    );
    assert_eq!(grain.claim(id, claim(1), None), Claimed::Conflict(Some(claim(2))));
}

/// Hosts act on listings of any age, and may wrongly take a holder for dead.
#[test]
fn one_host_sends_an_at_most_once_request_and_one_callback_runs() {
    for seed in 0..200 {
        let (mut rng, mut grain) = (Rng::new(seed), Grain::new());
        let id = grain.fetch();
        let (mut seen, mut holders, mut sent, mut callbacks) = (vec![None], Vec::new(), 0, 0);
        for nonce in 0..30 {
            match rng.below(8) {
                0 => grain.reactivate(),
                1..=2 => seen.extend(
                    pending::list_fetches(&mut grain.ledger)
                        .iter()
                        .map(|pending| pending.claim),
                ),
                3..=6 => {
                    let replaces = seen[rng.below(seen.len() as u64) as usize];
                    if let Claimed::Granted(_) = grain.claim(id, claim(nonce), replaces) {
                        sent += u32::from(replaces.is_none());
                        holders.push(nonce);
                    }
                }
                _ => {
                    if let Some(delivery) = holders.pop().and_then(|_| grain.delivery(id)) {
                        callbacks += 1;
                        assert!(!grain.turn(Some(&delivery), |turn| turn.cancel_fetch(id.number)));
                    }
                }
            }
        }
        let pending = pending::list_fetches(&mut grain.ledger).len();
        assert_eq!((sent, callbacks + pending), (1, 1), "seed {seed}");
    }
}

#[test]
fn cancellation_and_deletion_remove_a_request_and_numbers_are_not_reused() {
    let mut grain = Grain::new();
    let unsent = grain.turn(None, |turn| {
        let number = turn.fetch(fetch()).unwrap();
        assert!(turn.cancel_fetch(number) && !turn.cancel_fetch(number));
        number
    });
    grain.reactivate();
    let (cancelled, deleted) = (grain.fetch(), grain.fetch());
    assert!(cancelled.number > unsent);
    grain.claim(cancelled, claim(1), None);
    let twice = grain.turn(None, |turn| [0, 1].map(|_| turn.cancel_fetch(cancelled.number)));
    assert_eq!(twice, [true, false]);
    assert_eq!(grain.claim(cancelled, claim(1), None), Claimed::Gone);
    commits::vacate(&mut grain.ledger);
    assert!(!grain.ledger.has_entries() && grain.ledger.state().unwrap().bytes == 0);

    grain.ledger.clear();
    while grain.fetch().number < deleted.number {}
    assert!(
        grain.delivery(deleted).is_none(),
        "the same number in another generation"
    );
}

#[test]
fn a_callback_that_keeps_trapping_becomes_a_dead_letter() {
    let mut grain = Grain::new();
    let id = grain.fetch();
    for traps in 1..=TRAP_LIMIT {
        let replaces = (traps > 1).then(|| claim(u64::from(traps) - 1));
        grain.claim(id, claim(traps.into()), replaces);
        let (trap, delivery) = (CallFailure::before(Code::Trap, ""), grain.delivery(id).unwrap());
        assert_eq!(
            failures::fail(
                &mut grain.ledger,
                &delivery,
                &trap,
                (granary_core::system::Verdict::Trap, None)
            ),
            traps == TRAP_LIMIT
        );
        assert_eq!(grain.commit().has_dead_letters, traps == TRAP_LIMIT);
        grain.reactivate();
    }
    assert!(grain.delivery(id).is_none());
}

#[test]
fn a_failed_callback_keeps_its_response_and_its_request_is_not_sent_again() {
    let mut grain = Grain::new();
    let id = grain.fetch();
    grain.claim(id, claim(1), None);
    let (first, failure) = (grain.delivery(id).unwrap(), CallFailure::before(Code::Overloaded, ""));
    let attempt = (granary_core::system::Verdict::Transient(1000), Some(Vec::new()));
    assert!(!failures::fail(&mut grain.ledger, &first, &failure, attempt));
    grain.commit();
    grain.reactivate();

    let Claimed::Stored(callback) = grain.claim(id, claim(2), Some(claim(1))) else {
        panic!("the request may be sent again");
    };
    assert!(callback.args.is_empty());
    let retried = senders::callback_of(&grain.ledger, &CompleteFetch { id, callback }).unwrap();
    assert_eq!((retried.message, retried.call), (first.message, first.call));
}

#[test]
fn a_new_request_is_due_at_once_and_a_listed_one_does_not_keep_waking_its_grain() {
    let mut grain = Grain::new();
    grain.fetch();
    assert_eq!(grain.commit().next_due_ms, Some(0));
    let awake = waking::asleep(&mut grain.ledger).unwrap();
    assert_eq!((awake.wait_ms, awake.fetches.len()), (None, 1));
    for wall_ms in [10_000, 11_999] {
        grain.ledger.wall_ms = wall_ms;
        assert_eq!(grain.commit().next_due_ms, Some(12_000));
    }
}

#[test]
fn requests_are_bounded_in_number_and_size() {
    let mut grain = Grain::new();
    let first = grain.fetch();
    grain.turn(None, |turn| {
        let large = || Fetch {
            body: vec![0; 17 << 20].into(),
            ..fetch()
        };
        turn.fetch(large()).unwrap();
        assert_eq!(turn.fetch(large()).unwrap_err().code, Code::OutboxFull);
        (2..FETCH_LIMIT).for_each(|_| _ = turn.fetch(fetch()).unwrap());
        assert_eq!(turn.fetch(fetch()).unwrap_err().code, Code::OutboxFull);
        turn.cancel_fetch(first.number);
        turn.fetch(fetch()).unwrap();
    });
}
