//! Encodings, limits, time rules and the due index. The simulator (`tests/sim`) checks delivery.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::codec::Reader;
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{GrainKey, GrainName, GrainType, Lsn, RequestId, Revision, SpanId};
use granary_core::identity::Identity;
use granary_core::system::{
    ARGUMENT_LIMIT, Agenda, CallState, DeadLetter, DueIndex, Edit, Effects, Encoding, Message, OUTBOX_LIMIT, Receipt,
    RecordedCall, RecordedError, Repeat, SCHEDULE_LIMIT, Sender, SystemChange, SystemState, Timing, Verdict,
};
use jiff::Timestamp;

use super::Ledger;
use crate::commits;
use crate::deliveries::{Delivery, Origin, failures, listing, repairs, waking};
use crate::messages::{marks, outbox};
use crate::schedules::timing;
use crate::staged::TurnEffects;

fn grain(key: &str) -> GrainName {
    GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(key).unwrap())
}

fn message(bytes: usize) -> Message {
    Message {
        target: grain("a/b"),
        method: "m".into(),
        args: vec![b'1'; bytes].into(),
        revision: Revision(3),
        request: RequestId([4; 16]),
        span: Some(SpanId([5; 8])),
        on_behalf_of: None,
        reply_to: None,
        nonce: 0,
        attempt: None,
    }
}

fn cron(expression: &str, zone: &str) -> Repeat {
    Repeat::Cron {
        expression: expression.into(),
        zone: zone.into(),
    }
}

/// A change with an entry in every section, and one in a section of a later release.
fn every_section() -> SystemChange {
    let mut ledger = Ledger::new(None, Lsn(0), 7);
    let mut turn = commits::begin_turn(&ledger, None);
    turn.send(Arc::new(message(2)), 0, 0).unwrap();
    turn.send(Arc::new(message(2)), 900, 0).unwrap();
    turn.schedule("once", Timing::At(0), message(2), 0).unwrap();
    turn.schedule("every", Timing::Repeat(Repeat::Every(500)), message(2), 0)
        .unwrap();
    turn.schedule("cron", Timing::Repeat(cron("0 9 * * *", "UTC")), message(2), 0)
        .unwrap();
    commits::accept(&mut ledger, turn);
    let failure = granary_core::api::CallFailure::before(Code::UnknownMethod, "gone");
    let due = waking::next_due(&ledger).unwrap();
    assert!(failures::fail(&mut ledger, &due, &failure, (Verdict::Final, None)));
    let sender = Sender {
        grain: grain("s"),
        generation: 9,
    };
    marks::advance_mark(&mut ledger, &sender, 300, 1);
    let mut change = commits::take_change(&mut ledger, false).unwrap();
    change.edits.push(Edit::Unknown((200, [1].into()), Some([2, 3].into())));
    SystemChange {
        replies: Vec::new(),
        effects: Some(change),
    }
}

#[test]
fn a_commit_with_effects_is_read_back_and_a_truncated_one_is_an_error() {
    let commit = Commit {
        change: CommitChange::SystemOnly,
        system: every_section(),
        ..Commit::absence(grain("a"))
    };
    let mut bytes = Vec::new();
    commit.encode(&mut bytes);
    assert_eq!((bytes[0], Commit::decode(&bytes)), (2, Ok(commit)));
    let agenda = Agenda {
        next_due_ms: Some(500),
        is_sending: true,
        has_dead_letters: true,
    };
    assert_eq!(Commit::summary(&bytes).unwrap().header.unwrap().agenda, agenda);
    assert!((0..bytes.len()).all(|len| Commit::decode(&bytes[..len]).is_err()));

    bytes.clear();
    Commit::absence(grain("a")).encode(&mut bytes);
    assert_eq!(bytes[0], 1, "a grain without effects has the short format");
}

#[test]
fn images_and_copies_keep_every_section_including_unknown_ones() {
    let (mut state, mut copy, mut image) = (SystemState::default(), SystemState::default(), Vec::new());
    state.apply(every_section());
    copy.apply(state.to_change());
    assert_eq!(copy, state);
    state.encode(&mut image);
    assert_eq!(SystemState::decode(&mut Reader::new(&image)), Ok(state));
    assert!(image.ends_with(&[200, 1, 1, 1, 2, 2, 3]));
}

#[test]
fn a_schedule_that_is_cancelled_between_attempts_leaves_a_dead_letter_with_its_calls() {
    let (mut ledger, failure) = (Ledger::new(None, Lsn(0), 7), granary_core::api::CallFailure::stopped());
    let mut turn = commits::begin_turn(&ledger, None);
    for name in ["a", "b"] {
        turn.schedule(name, Timing::At(0), message(2), 0).unwrap();
    }
    commits::accept(&mut ledger, turn);
    let failed = CallState::Failed(Arc::new(RecordedError {
        code: "guest_error".into(),
        detail: "no".into(),
        error: Some((*b"0").into()),
        status: Some(409),
    }));
    let states = [CallState::InDoubt(5), CallState::Returned(Some((*b"1").into())), failed];
    let calls = states.map(|state| RecordedCall {
        id: granary_core::id::CallId([1; 16]),
        depth: 0,
        callee: grain("c"),
        method: "charge".into(),
        repeats: 0,
        state,
        handled: None,
        is_of_activate: false,
    });
    for _ in 0..2 {
        let attempt = (Verdict::Transient(1000), Some(calls.to_vec()));
        let due = waking::next_due(&ledger).unwrap();
        assert!(!failures::fail(&mut ledger, &due, &failure, attempt));
    }
    let mut turn = commits::begin_turn(&ledger, None);
    assert!(turn.cancel("a"));
    commits::accept(&mut ledger, turn);
    repairs::set_paused(&mut ledger, true);
    let (listing, details) = (listing::list(&ledger, 0), listing::details(&ledger, 0));
    assert_eq!(&*listing.dead_letters[0].1.code, "partly_applied");
    assert_eq!(
        (details.retry_count, details.dead_calls[0].1.record.calls.len()),
        (1, 3)
    );

    let effects = ledger.state().unwrap();
    assert_eq!(effects.agenda().next_due_ms, None, "a paused grain is not woken");
    assert_eq!(Effects::from_bytes(&effects.to_bytes()).as_ref(), Ok(&**effects));
}

#[test]
fn due_grains_that_are_not_admitted_hold_up_no_other_type() {
    let (mut index, other) = (DueIndex::default(), GrainType::new("other").unwrap());
    let late = GrainName::new(other.clone(), GrainKey::new("late").unwrap());
    for (due_ms, grain) in (1..).zip([grain("c"), grain("b"), grain("a"), late.clone()]) {
        index.set(&grain, Agenda::at(due_ms), 0);
    }
    let mut pop = |only: Option<&GrainType>| {
        let admit = |kind: &GrainType| only.is_none_or(|only| kind == only).then_some(());
        index.pop_admitted(10, |_| 0, admit, drop).map(|(grain, ())| grain)
    };
    assert_eq!([(); 4].map(|()| pop(Some(&other))), [None, None, None, Some(late)]);
    assert_eq!(pop(None), Some(grain("c")));
    assert_eq!(index.held_ms(25), [(grain("a").kind, 15)]);
    // Another replica has woken this one meanwhile.
    index.set(&grain("b"), Agenda::default(), 25);
    assert_eq!([(); 2].map(|()| index.pop(25, |_| 0)), [Some(grain("a")), None]);
    assert_eq!((index.held_ms(25), index.sleeping()), (Vec::new(), 0));
}

#[test]
fn a_turn_is_refused_at_each_limit_and_keeps_what_it_had() {
    let code = |result: Result<(), granary_core::api::CallFailure>| result.err().map(|failure| failure.code);
    let (mut turn, small) = (TurnEffects::default(), Arc::new(message(1)));
    (0..OUTBOX_LIMIT).for_each(|_| turn.send(small.clone(), 0, 0).unwrap());
    assert_eq!(code(turn.send(small.clone(), 0, 0)), Some(Code::OutboxFull));
    let mut ledger = Ledger::new(None, Lsn(0), 0);
    commits::accept(&mut ledger, turn);
    assert_eq!(
        code(commits::begin_turn(&ledger, None).send(small, 1, 0)),
        Some(Code::OutboxFull)
    );

    let (mut turn, large) = (TurnEffects::default(), Arc::new(message(ARGUMENT_LIMIT)));
    assert_eq!(
        code(turn.send(Arc::new(message(ARGUMENT_LIMIT + 1)), 0, 0)),
        Some(Code::TooLarge)
    );
    assert_eq!((0..40).filter(|_| turn.send(large.clone(), 0, 0).is_ok()).count(), 31);

    let mut schedule = |name: usize| code(turn.schedule(&name.to_string(), Timing::After(1), message(1), 0));
    assert!((0..SCHEDULE_LIMIT).all(|name| schedule(name).is_none()));
    assert_eq!(
        (schedule(SCHEDULE_LIMIT), schedule(0)),
        (Some(Code::TooManySchedules), None)
    );
    assert!(turn.cancel("0") && !turn.cancel("0"));
    assert_eq!(turn.schedules().len(), SCHEDULE_LIMIT - 1);
}

/// The first `count` runs after `start`, each made on time, as UTC.
fn runs(repeat: Repeat, start: &str, count: usize) -> Vec<String> {
    let start_ms = start.parse::<Timestamp>().unwrap().as_millisecond() as u64;
    let (first_ms, repeat) = timing::first_run(Timing::Repeat(repeat), start_ms).unwrap();
    let all = std::iter::successors(Some(first_ms), |due_ms| timing::next_run(&repeat, *due_ms, due_ms + 3));
    let shown = |ms| Timestamp::from_millisecond(ms as i64).unwrap().to_string()[5..16].to_owned();
    all.take(count).map(shown).collect()
}

#[test]
fn daylight_saving_neither_loses_nor_doubles_a_fixed_time() {
    // Berlin skips 02:00 to 03:00 on 29 March 2026 (01:00 UTC) and repeats that hour on 25 October.
    let berlin = |expression| cron(expression, "Europe/Berlin");
    let (spring, autumn) = ("2026-03-28T00:00:00Z", "2026-10-24T00:00:00Z");
    assert_eq!(
        runs(berlin("30 2 * * *"), spring, 3),
        ["03-28T01:30", "03-29T01:00", "03-30T00:30"]
    );
    assert_eq!(
        runs(berlin("30 2 * * *"), autumn, 3),
        ["10-24T00:30", "10-25T00:30", "10-26T01:30"]
    );
    assert_eq!(
        runs(berlin("30 2,14 * * *"), spring, 4)[2..],
        ["03-29T01:00", "03-29T12:30"]
    );
    assert_eq!(
        runs(berlin("30 2,14 * * *"), autumn, 4)[2..],
        ["10-25T00:30", "10-25T13:30"]
    );
    // An hourly job follows real time through both changes.
    let hourly = |start| runs(berlin("0 * * * *"), start, 3);
    assert_eq!(
        hourly("2026-03-28T23:30:00Z"),
        ["03-29T00:00", "03-29T01:00", "03-29T02:00"]
    );
    assert_eq!(
        hourly("2026-10-24T23:30:00Z"),
        ["10-25T00:00", "10-25T01:00", "10-25T02:00"]
    );
}

#[test]
fn missed_runs_collapse_and_a_clock_that_is_behind_repeats_none() {
    assert_eq!(timing::next_run(&Repeat::Every(100), 1030, 1030), Some(1130));
    assert_eq!(timing::next_run(&Repeat::Every(100), 1030, 5555), Some(5630));
    assert_eq!(timing::next_run(&Repeat::Every(100), 1030, 0), Some(1130));
    let minutely = cron("* * * * *", "UTC");
    assert_eq!(timing::next_run(&minutely, 60_000, 600_500), Some(660_000));
    assert_eq!(timing::next_run(&minutely, 600_000, 0), Some(660_000));
}

#[test]
fn the_due_index_follows_commits_and_hints_only_bring_grains_forward() {
    let (mut index, first) = (DueIndex::default(), |_: &GrainName| 0);
    assert!(index.set(&grain("a/1"), Agenda::at(50), 0));
    assert!(!index.set(&grain("b"), Agenda::at(70), 0));
    index.set(&grain("a/1"), Agenda::at(90), 0);
    index.hint(&grain("b"), Agenda::at(80), 0);
    assert_eq!((index.wait_ms(10), index.pop(69, first)), (Some(60), None));
    assert_eq!(
        (index.pop(99, first), index.pop(99, first)),
        (Some(grain("b")), Some(grain("a/1")))
    );
    index.set(&grain("c"), Agenda::at(200), 99);
    index.set(&grain("c"), Agenda::default(), 99);
    assert_eq!((index.sleeping(), index.wait_ms(99)), (0, None));
}

#[test]
fn a_muted_grain_is_woken_only_for_work_that_is_still_due_afterwards() {
    let (mut index, a) = (DueIndex::default(), grain("a"));
    index.mute(&a);
    assert!(!index.set(&a, Agenda::at(0), 10));
    assert_eq!(index.wait_ms(10), None);
    index.set(&a, Agenda::at(500), 11);
    assert_eq!((index.unmute(&a, 12), index.wait_ms(12)), (false, Some(488)));

    index.mute(&a);
    index.set(&a, Agenda::at(0), 20);
    assert!(index.unmute(&a, 21));
    // The next part comes before the scheduler does.
    index.mute(&a);
    index.set(&a, Agenda::at(0), 22);
    assert_eq!(index.pop(22, |_| 0), Some(a));
}

#[test]
fn a_later_replica_wakes_a_grain_only_if_no_commit_arrives_meanwhile() {
    let (mut index, second) = (DueIndex::default(), |_: &GrainName| 1);
    index.set(&grain("a"), Agenda::at(100), 0);
    assert_eq!((index.pop(100, second), index.wait_ms(100)), (None, Some(500)));
    index.set(&grain("a"), Agenda::at(1000), 110);
    assert_eq!(
        (index.pop(1000, second), index.pop(1500, second)),
        (None, Some(grain("a")))
    );
}

#[test]
fn a_clock_that_jumps_back_does_not_delay_a_resend() {
    let mut index = DueIndex::default();
    let sending = Agenda {
        is_sending: true,
        ..Agenda::default()
    };
    index.set(&grain("a"), sending, 5_000_000);
    assert_eq!(index.wait_ms(1000), Some(2000));
}

#[test]
fn a_few_small_acknowledgements_wait_for_the_next_turn_or_wake_up() {
    for (count, bytes, can_wait) in [(1, 2, true), (16, 2, true), (17, 2, false), (1, 20_000, false)] {
        let mut ledger = Ledger::new(None, Lsn(0), 7);
        let mut turn = commits::begin_turn(&ledger, None);
        (0..count).for_each(|_| turn.send(Arc::new(message(bytes)), 0, 0).unwrap());
        commits::accept(&mut ledger, turn);
        commits::take_change(&mut ledger, false);
        commits::appended(&mut ledger, Lsn(1));
        let target = outbox::next_shipment(&mut ledger, Lsn(1), granary_core::time::Time(0))
            .unwrap()
            .target;
        assert!(waking::asleep(&mut ledger).is_some());

        outbox::delivered(&mut ledger, target, Some(Receipt::Through(count)));
        assert_eq!(
            commits::wants_commit(&ledger, false, true),
            !can_wait,
            "{count} of {bytes} bytes"
        );
        assert!(
            commits::wants_commit(&ledger, false, false),
            "a deleted sender does not wait"
        );
        assert!(waking::asleep(&mut ledger).is_none(), "a wake-up must commit them");
        assert_eq!(listing::list(&ledger, 0).message_count, 0);

        let mut next = Ledger::new(ledger.state().cloned(), Lsn(1), 8);
        let target = outbox::next_shipment(&mut next, Lsn(1), granary_core::time::Time(0))
            .unwrap()
            .target;
        outbox::delivered(&mut next, target, Some(Receipt::Through(count)));
        assert!(
            commits::wants_commit(&next, false, true),
            "after an eviction, they do not wait again"
        );
        assert!(
            !commits::take_change(&mut ledger, false)
                .unwrap()
                .header
                .agenda
                .is_sending
        );
    }
}

#[test]
fn a_retried_dead_letter_keeps_its_caller() {
    let service = Identity::Service(Some("ci".into()));
    for (sender, schedule, on_behalf_of, expected) in [
        (Some(grain("s")), None, None, Identity::Grain(grain("s"))),
        (Some(grain("a/b")), None, Some(Arc::new(service.clone())), service),
        (None, Some("tick".into()), None, Identity::Schedule("tick".into())),
        (None, None, None, Identity::Callback),
    ] {
        let dead = DeadLetter {
            message: Arc::new(Message {
                on_behalf_of,
                ..message(2)
            }),
            sender,
            schedule,
            code: "trap".into(),
            detail: "".into(),
            at_ms: 0,
        };
        // The grain delivers a retry to itself.
        let own = Sender {
            grain: grain("a/b"),
            generation: 1,
        };
        let delivery = Delivery {
            origin: Origin::Message(own, 1),
            message: Arc::new(dead.retry()),
            call: granary_core::id::CallId([0; 16]),
            record: None,
        };
        assert_eq!(delivery.identity(), expected);
    }
}
