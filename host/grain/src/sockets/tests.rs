//! Sockets across copies of frames, undone turns and deletions, and their limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::Code;
use granary_core::id::{HostId, Lsn};
use granary_core::identity::{Identity, User};
use granary_core::rng::Rng;
use granary_core::system::{
    Audience, Claim, Cursor, Effects, Encoding, Frame, Offer, SOCKET_TOPIC, SocketEvent, SocketId, SocketOutput,
};

use super::table;
use crate::commits;
use crate::deliveries::waking;
use crate::events::{presence, topics};
use crate::ledger::Ledger;
use crate::staged::TurnEffects;

fn offer(id: u64) -> Offer {
    let (host, nonce) = (HostId([7; 16]), id % 2);
    Offer {
        claim: Claim { host, nonce },
        id: SocketId(id),
    }
}

fn frame(socket: u64, number: u64) -> Frame {
    let event = match number {
        0 => SocketEvent::Close(1000, "".into()),
        _ => SocketEvent::Text(number.to_string().into()),
    };
    Frame {
        socket: SocketId(socket),
        number,
        event,
    }
}

/// Commits a turn, and continues from the stored form as another activation would.
fn commit<T>(ledger: &mut Ledger, run: impl FnOnce(&mut TurnEffects) -> T) -> T {
    let mut turn = commits::begin_turn(ledger, None);
    let result = run(&mut turn);
    commits::accept(ledger, turn);
    commits::take_change(ledger, false);
    let stored = ledger
        .state()
        .map(|state| Arc::new(Effects::from_bytes(&state.to_bytes()).unwrap()));
    assert_eq!(stored.as_ref(), ledger.state());
    *ledger = Ledger::new(stored, Lsn(0), 1);
    result
}

fn with_sockets(count: u64) -> Ledger {
    let mut ledger = Ledger::new(None, Lsn(0), 1);
    commit(&mut ledger, |turn| {
        (0..count).for_each(|id| {
            turn.accept_socket(offer(id), Identity::default(), "null".into())
                .unwrap()
        });
    });
    ledger
}

fn history(ledger: &Ledger) -> Vec<Arc<str>> {
    topics::read_topic(ledger, SOCKET_TOPIC, Some(Cursor::START)).events
}

#[test]
fn each_message_and_each_close_runs_once_despite_copies_and_undone_turns() {
    const MESSAGES: u64 = 12;
    for seed in 0..40 {
        let (mut rng, mut ledger) = (Rng::new(seed), with_sockets(3));
        let numbers = (1..=MESSAGES).chain([0]);
        let sent = Vec::from_iter(
            numbers
                .clone()
                .flat_map(|number| (0..3).map(move |id| frame(id, number))),
        );
        let (mut acknowledged, mut ran) = (0, BTreeMap::<SocketId, Vec<u64>>::new());
        while acknowledged < sent.len() {
            // A late copy of an earlier batch, or the current one.
            let from = acknowledged.saturating_sub(rng.below(3) as usize * 4);
            let batch = &sent[from..sent.len().min(from + 1 + rng.below(7) as usize)];
            let run = |turn: &mut TurnEffects| {
                let has_run = |frame: &&Frame| {
                    let has_run = turn.begin_frame(frame).is_some();
                    frame.event.is_end().then(|| turn.remove_socket(frame.socket));
                    has_run
                };
                Vec::from_iter(batch.iter().filter(has_run))
            };
            if rng.below(4) == 0 {
                run(&mut commits::begin_turn(&ledger, None));
                continue;
            }
            for frame in commit(&mut ledger, run) {
                ran.entry(frame.socket).or_default().push(frame.number);
            }
            if rng.below(3) > 0 {
                acknowledged = acknowledged.max(from + batch.len());
            }
        }
        let expected = BTreeMap::from_iter((0..3).map(|id| (SocketId(id), Vec::from_iter(numbers.clone()))));
        assert_eq!(ran, expected, "seed {seed}");
        assert!(
            ledger.state().unwrap().sockets.is_none()
                && presence::leases(&ledger).is_empty()
                && history(&ledger).is_empty()
        );
    }
}

#[test]
fn a_lost_message_closes_its_socket_whose_hook_still_runs() {
    let mut ledger = with_sockets(2);
    let ran = commit(&mut ledger, |turn| {
        [1, 3, 2].map(|number| turn.begin_frame(&frame(0, number)).is_some())
    });
    assert_eq!(ran, [true, false, false]);
    let last = history(&ledger).pop().unwrap();
    assert_eq!(
        SocketOutput::parse(&last),
        Some(SocketOutput::Closed(SocketId(0), 1011, "a message was lost"))
    );
    let mut turn = commits::begin_turn(&ledger, None);
    assert_eq!(turn.open_sockets(), [SocketId(1)].into());
    assert!(turn.begin_frame(&frame(0, 0)).is_some());
}

#[test]
fn replicas_learn_the_claims_and_a_deletion_leaves_nothing() {
    let mut ledger = with_sockets(3);
    assert!(ledger.state().unwrap().header.agenda.next_due_ms.is_some());
    assert_eq!(
        waking::asleep(&mut ledger).unwrap().leases,
        [offer(0).claim, offer(1).claim]
    );
    assert_eq!(table::sockets_of(&ledger, offer(0).claim), [SocketId(0), SocketId(2)]);
    commit(&mut ledger, |turn| turn.begin_frame(&frame(1, 1)));
    commits::vacate(&mut ledger);
    assert!(!ledger.has_entries() && topics::take_publication(&mut ledger).unwrap().has_removed);
}

#[test]
fn one_user_cannot_take_all_sockets_and_states_are_bounded() {
    let user = |subject| Identity::User(Arc::new(User::anonymous(subject)));
    let mut ledger = Ledger::new(None, Lsn(0), 1);
    let mut accept = |id, subject, state: &str| {
        let mut turn = commits::begin_turn(&ledger, None);
        let refusal = turn.accept_socket(offer(id), user(subject), state.into()).err();
        commits::accept(&mut ledger, turn);
        refusal.map(|failure| failure.code)
    };
    assert_eq!((0..).find(|id| accept(*id, "ann", "1").is_some()), Some(4096));
    assert_eq!(accept(5000, "bob", "1"), None);
    assert_eq!(accept(5000, "bob", "1"), Some(Code::BadArguments));
    assert_eq!(accept(5001, "bob", &"1".repeat(17_000)), Some(Code::TooLarge));
    let large = "1".repeat(16_000);
    let refusal = (6000..9000).find_map(|id| accept(id, "bob", &large));
    assert_eq!(refusal, Some(Code::Quota));
}

#[test]
fn visitors_leave_room_for_users_who_have_signed_in() {
    let (mut ledger, large) = (Ledger::new(None, Lsn(0), 1), Arc::<str>::from("1".repeat(16_000)));
    let mut is_refused = |id, user| {
        let mut turn = commits::begin_turn(&ledger, None);
        let result = turn.accept_socket(offer(id), Identity::User(Arc::new(user)), large.clone());
        commits::accept(&mut ledger, turn);
        result.is_err()
    };
    assert!((0..3000).any(|id| is_refused(id, User::visitor(&format!("visitor:{id}"), u64::MAX))));
    let ann = User {
        claims: r#"{"sub":"ann"}"#.into(),
        ..User::anonymous("ann")
    };
    assert!(!(3000..3400).any(|id| is_refused(id, ann.clone())));
}

#[test]
fn the_visitors_of_one_address_share_its_limit() {
    let mut ledger = Ledger::new(None, Lsn(0), 1);
    let mut is_refused = |id, address: &str| {
        let visitor = User {
            address: Some(address.into()),
            ..User::visitor(&format!("visitor:{id}"), u64::MAX)
        };
        let mut turn = commits::begin_turn(&ledger, None);
        let result = turn.accept_socket(offer(id), Identity::User(Arc::new(visitor)), "null".into());
        commits::accept(&mut ledger, turn);
        result.is_err()
    };
    assert_eq!((0..).find(|id| is_refused(*id, "address 192.0.2.1")), Some(4096));
    assert!(!is_refused(5000, "address 192.0.2.2"));
}

#[test]
fn outputs_keep_their_stored_form() {
    let ids = vec![SocketId(1), SocketId(u64::MAX)];
    for (output, text) in [
        (
            SocketOutput::Opened(offer(3)),
            "o07070707070707070707070707070707-0000000000000001-0000000000000003 ",
        ),
        (
            SocketOutput::Text(Audience::Only(ids), " a\nü "),
            "t+0000000000000001,ffffffffffffffff,  a\nü ",
        ),
        (SocketOutput::Binary(Audience::Except(Vec::new()), ""), "b- "),
        (
            SocketOutput::Closed(SocketId(2), 4000, "a b"),
            "c0000000000000002 4000 a b",
        ),
    ] {
        assert_eq!(
            (output.to_string().as_str(), SocketOutput::parse(text)),
            (text, Some(output))
        );
    }
}
