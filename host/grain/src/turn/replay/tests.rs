//! Turns that go on after a call has failed.

use granary_core::id::{GrainKey, GrainType};

use super::*;

/// Successive attempts of one turn.
#[derive(Default)]
struct Attempts {
    record: CallRecord,
    /// The calls that have reached their callee and taken effect.
    paid: Vec<u8>,
    /// The calls whose callee returns an error of its own.
    declined: Vec<u8>,
}

type Call<'a> = &'a mut dyn FnMut(u8) -> Result<(), Code>;

impl Attempts {
    /// Runs `guest`. Each entry of `down` makes that call fail once. Returns `None` if the turn commits. The numbers with the
    /// same last digit are calls of one grain, and those from 100 on are calls of `activate`.
    fn run(&mut self, down: &[u8], guest: fn(Call<'_>) -> Result<(), Code>) -> Option<Verdict> {
        let (mut replay, mut down) = (Replay::new(&self.record), down.to_vec());
        let cause = guest(&mut |number| {
            let (id, key) = (CallId([number; 16]), (number % 10).to_string());
            let callee = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&key).unwrap());
            replay.is_activating = number >= 100;
            replay.announce([id]);
            let result = match replay.begin(id, (&callee, &"pay".into()), Window::default(), 0) {
                Step::Answer(result) => result,
                Step::Send(..) if down.first() == Some(&number) => {
                    down.remove(0);
                    Err(CallFailure::before(Code::MailboxFull, ""))
                }
                Step::Send(..) if self.declined.contains(&number) => Err(CallFailure {
                    committed: Committed::Yes,
                    ..CallFailure::before(Code::GuestError, "declined")
                }),
                Step::Send(..) => {
                    self.paid.push(number);
                    Ok(Vec::new())
                }
            };
            replay.end(id, &result);
            replay.observe(result.as_ref().err());
            result.map(drop).map_err(|failure| failure.code)
        })
        .err();
        let (error, message, status) = (None, String::new(), None);
        let outcome = cause.map_or(Outcome::Value(Vec::new()), |_| Outcome::GuestError {
            error,
            message,
            status,
        });
        let TurnEnd::Undone(failure) = replay.conclude(TurnEnd::Done(outcome), cause, Window::HOUR) else {
            return None;
        };
        let Aftermath::Undone(verdict, calls) = *failure.aftermath.unwrap() else {
            unreachable!()
        };
        self.record.calls = calls;
        Some(verdict)
    }
}

const RETRIED: Option<Verdict> = Some(Verdict::Transient(3_600_000));

fn with_fallback(call: Call<'_>) -> Result<(), Code> {
    call(1).or_else(|_| call(2))?;
    call(3)
}

#[test]
fn a_retry_takes_the_same_fallback_although_the_first_choice_is_back() {
    let mut attempts = Attempts::default();
    assert_eq!(attempts.run(&[1, 3], with_fallback), RETRIED);
    assert_eq!(attempts.run(&[3], with_fallback), RETRIED);
    assert_eq!(attempts.run(&[], with_fallback), None);
    assert_eq!(attempts.paid, [2, 3]);
}

#[test]
fn a_retry_takes_the_first_choice_if_the_fallback_has_failed_too() {
    let mut attempts = Attempts::default();
    assert_eq!(attempts.run(&[1, 2], with_fallback), RETRIED);
    assert_eq!(attempts.run(&[], with_fallback), None);
    assert_eq!(attempts.paid, [1, 3]);
}

#[test]
fn a_call_that_succeeded_at_its_second_try_does_not_count_as_failed() {
    let guest = |call: Call<'_>| {
        call(1).or_else(|_| call(1)).or_else(|_| call(2))?;
        call(3).and_then(|()| call(4))
    };
    let mut attempts = Attempts::default();
    assert_eq!(attempts.run(&[1, 4], guest), RETRIED);
    assert_eq!(attempts.run(&[], guest), None);
    assert_eq!(attempts.paid, [1, 3, 4]);
}

#[test]
fn failures_that_are_passed_on_after_later_calls_are_all_retried() {
    let guest = |call: Call<'_>| [1, 2, 3].map(call).into_iter().collect();
    let mut attempts = Attempts::default();
    assert_eq!(attempts.run(&[1, 3], guest), RETRIED);
    assert_eq!(attempts.run(&[], guest), RETRIED);
    assert_eq!(attempts.run(&[], guest), None);
    assert_eq!(attempts.paid, [2, 3, 1]);
}

#[test]
fn a_turn_that_compensates_goes_on_only_if_an_operator_forces_the_failed_call() {
    let guest = |call: Call<'_>| {
        call(1)?;
        call(2).or_else(|code| call(11).and(Err(code)))
    };
    let mut attempts = Attempts::default();
    for down in [&[2][..], &[]] {
        assert_eq!(attempts.run(down, guest), Some(Verdict::PartlyApplied));
        assert_eq!(attempts.paid, [1, 11]);
    }
    attempts.record.is_forced = true;
    attempts.record.calls.iter_mut().for_each(|call| call.handled = None);
    assert_eq!(attempts.run(&[], guest), None);
    assert_eq!(attempts.paid, [1, 11, 2]);
}

/// Runs `guest` with these calls declined, and then with none, as an operator's `--repeat-failed` does.
fn repeated(declined: &[u8], guest: fn(Call<'_>) -> Result<(), Code>) -> (Option<Verdict>, Vec<u8>) {
    let mut attempts = Attempts {
        declined: declined.to_vec(),
        ..Attempts::default()
    };
    assert_eq!(attempts.run(&[], guest), Some(Verdict::Final));
    attempts.declined.clear();
    attempts.record.repeat_failed();
    (attempts.run(&[], guest), attempts.paid)
}

#[test]
fn a_declined_call_is_not_repeated_after_its_refund_or_its_fallback() {
    let refunding = |call: Call<'_>| call(1).and_then(|()| call(2).or_else(|code| call(11).and(Err(code))));
    assert_eq!(repeated(&[2], refunding), (Some(Verdict::PartlyApplied), vec![1, 11]));
    assert_eq!(repeated(&[1, 3], with_fallback), (None, vec![2, 3]));
    assert_eq!(repeated(&[1, 2], with_fallback), (None, vec![1, 3]));
}

#[test]
fn a_retry_may_omit_the_calls_of_activate_but_not_change_them() {
    let mut attempts = Attempts::default();
    let activating = |call: Call<'_>| [101, 1, 2].into_iter().try_for_each(call);
    assert_eq!(attempts.run(&[2], activating), RETRIED);
    assert_eq!(attempts.run(&[2], activating), RETRIED);
    let changed = |call: Call<'_>| [111, 1, 2].into_iter().try_for_each(call);
    assert_eq!(attempts.run(&[2], changed), Some(Verdict::PartlyApplied));
    assert_eq!(attempts.run(&[], |call| call(1).and_then(|()| call(2))), None);
    assert_eq!(attempts.paid, [101, 1, 2]);
}

#[test]
fn a_retry_may_be_the_first_attempt_to_run_activate() {
    let mut attempts = Attempts::default();
    assert_eq!(attempts.run(&[2], |call| call(1).and_then(|()| call(2))), RETRIED);
    assert_eq!(
        attempts.run(&[], |call| [103, 1, 2].into_iter().try_for_each(call)),
        None
    );
    assert_eq!(attempts.paid, [1, 103, 2]);
}

/// A recorded call of the grain with this key.
fn recorded_call(key: usize, depth: u32, state: CallState) -> RecordedCall {
    RecordedCall {
        id: CallId((key as u128 + 1000).to_le_bytes()),
        depth,
        callee: GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&key.to_string()).unwrap()),
        method: "pay".into(),
        repeats: 0,
        state,
        handled: None,
        is_of_activate: true,
    }
}

#[test]
fn no_retry_passes_an_overflow_even_if_it_began_in_activate() {
    let mut attempts = Attempts::default();
    let calls = (0..20_000).map(|key| recorded_call(key, 0, CallState::Returned(None)));
    attempts.record.calls = calls.collect();
    trim(&mut attempts.record.calls, 0);
    attempts.record.calls.retain(|call| call.state == CallState::Overflow);
    for guest in [|call: Call<'_>| call(1), |call: Call<'_>| call(101)] {
        assert_eq!(attempts.run(&[], guest), Some(Verdict::PartlyApplied));
    }
    assert!(attempts.paid.is_empty());
}

#[test]
fn an_undone_callee_has_changed_only_the_grains_on_the_way_to_its_effects() {
    let (open, done) = (|| CallState::Open, CallState::Returned(None));
    let calls = [
        (0, open()),
        (1, open()),
        (1, open()),
        (2, open()),
        (2, done),
        (1, open()),
    ];
    let calls = calls.into_iter().enumerate();
    let replay = Replay::new(&CallRecord {
        calls: calls
            .map(|(key, (depth, state))| recorded_call(key, depth, state))
            .collect(),
        is_forced: false,
    });
    let changed: Vec<&str> = replay.entries[0].changed().map(|grain| grain.key.as_str()).collect();
    assert_eq!(changed, ["4", "2", "0"]);
}

#[test]
fn activate_can_compensate_too() {
    let guest = |call: Call<'_>| call(101).and_then(|()| call(102).or_else(|code| call(111).and(Err(code))));
    let mut attempts = Attempts::default();
    for down in [&[102][..], &[]] {
        assert_eq!(attempts.run(down, guest), Some(Verdict::PartlyApplied));
    }
    assert_eq!(attempts.paid, [101, 111]);
}

#[test]
fn small_replies_are_kept_when_a_grain_has_no_room_for_others() {
    let mut attempts = Attempts::default();
    attempts.run(&[3], with_fallback);
    let calls = &mut attempts.record.calls;
    let sized = |bytes| CallState::Returned(Some(vec![b'1'; bytes].into()));
    (calls[0].state, calls[1].state) = (sized(SMALL_REPLY), sized(SMALL_REPLY + 1));
    trim(calls, 0);
    assert_eq!(calls[0].state, sized(SMALL_REPLY));
    assert_eq!(calls[1].state, CallState::Returned(None));
}

#[test]
fn a_handled_failure_looks_the_same_in_every_retry_of_a_call_in_doubt() {
    let codes = [Code::GuestError, Code::Trap, Code::Deadline];
    for (code, committed) in codes
        .into_iter()
        .flat_map(|it| [(it, Committed::No), (it, Committed::Unknown)])
    {
        let first = recorded_call(1, 0, CallState::InDoubt(0));
        let calls = [first.clone(), recorded_call(2, 0, CallState::Open)];
        let mut record = CallRecord {
            calls: vec![first],
            is_forced: false,
        };
        let mut attempt = |failure: CallFailure| {
            let mut replay = Replay::new(&record);
            let [seen, _] = [(&calls[0], Err(failure)), (&calls[1], Ok(Vec::new()))].map(|(call, sent)| {
                replay.announce([call.id]);
                let result = match replay.begin(call.id, (&call.callee, &call.method), Window::HOUR, 0) {
                    Step::Answer(result) => result,
                    Step::Send(..) => sent,
                };
                replay.end(call.id, &result);
                replay.observe(result.as_ref().err());
                result.map_err(|failure| failure.for_guest(true).to_string())
            });
            record.calls = replay.calls(None);
            seen
        };
        let live = attempt(CallFailure {
            committed,
            ..CallFailure::before(code, "handled")
        });
        assert_eq!(attempt(CallFailure::before(Code::Internal, "sent again")), live);
    }
}
