//! A message, schedule or callback that fails: when it is retried, and when it becomes a dead letter.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Attempted, CallRecord, DEAD_LETTER_LIMIT, DeadLetter, Edit, OUTBOX_BYTE_LIMIT, RecordedCall, Retry, Schedule,
    TRAP_LIMIT, Verdict, trim,
};

use super::attempts::RETRY_BYTE_LIMIT;
use super::{Delivery, Origin, attempts};
use crate::ledger::Ledger;
use crate::messages::lanes::backoff_ms;
use crate::messages::{marks, outbox};
use crate::requests::pending;
use crate::rules::Rule;
use crate::schedules::{runs, timing};
use crate::tasks::{backoff, replies, signals};

/// Characters kept of a dead letter's failure.
const DETAIL_LIMIT: usize = 1024;

/// Whether a delivery is refused for good with this code, whatever its turn says.
pub(crate) fn is_refusal(code: Code, has_run: bool) -> bool {
    // Before a turn, a deadlock is a task that its own group would await.
    matches!(
        code,
        Code::UnknownTask | Code::TaskExists | Code::TaskEnded | Code::Duplicate
    ) || (code == Code::Deadlock && !has_run)
}

/// The failure of a call that may have changed something, as its task gets it.
pub(crate) fn for_task(delivery: &Delivery, failure: CallFailure) -> CallFailure {
    match delivery.message.repeatable_attempt().is_some() && !backoff::is_decided(failure.code) {
        true => backoff::partly_applied(&failure),
        false => failure,
    }
}

/// Like [`fail`], except that a task with the current rules gets its call back if that has changed nothing, and that a signal after its
/// workflow's end is only noted.
pub(crate) fn fail_attempt(
    ledger: &mut Ledger,
    delivery: &Delivery,
    (failure, has_run): (CallFailure, bool),
    (verdict, calls): (Verdict, Option<Vec<RecordedCall>>),
) -> bool {
    let is_decided =
        verdict == Verdict::Final && (backoff::is_decided(failure.code) || is_refusal(failure.code, has_run));
    // A module that commits failed deliveries keeps no record, so any turn of it that has run may have made calls.
    let is_untouched = calls
        .as_ref()
        .map_or(!has_run, |calls| !calls.iter().any(RecordedCall::has_effect))
        && delivery.record.as_ref().is_none_or(|record| !record.has_effects())
        && traps_of(ledger, &delivery.origin) == 0;
    match delivery.awaited_by() {
        None if failure.code == Code::TaskEnded && !has_run => signals::note_late(ledger, &delivery.message.method),
        Some(caller) if delivery.message.repeatable_attempt().is_some() && is_untouched && !is_decided => {
            outbox::send(ledger, replies::refusal(caller, failure, &delivery.message));
        }
        _ if is_decided => return fail(ledger, delivery, &failure, (verdict, calls)),
        _ => return fail(ledger, delivery, &for_task(delivery, failure), (verdict, calls)),
    }
    attempts::end_retry(ledger, &delivery.origin);
    skip(ledger, &delivery.origin);
    true
}

/// Records a failed attempt, or a dead letter if there is to be no other. Returns whether the delivery is finished.
///
/// `calls` is the attempt's record, if it has run and kept one.
pub(crate) fn fail(
    ledger: &mut Ledger,
    delivery: &Delivery,
    failure: &CallFailure,
    (verdict, calls): (Verdict, Option<Vec<RecordedCall>>),
) -> bool {
    let (attempted, now_ms) = (add_attempt(ledger, delivery, calls), ledger.wall_ms);
    let traps = traps_of(ledger, &delivery.origin).saturating_add((verdict == Verdict::Trap).into());
    let is_final = match verdict {
        Verdict::Transient(for_ms) => attempted
            .as_ref()
            .is_some_and(|attempted| now_ms.saturating_sub(attempted.since_ms) >= for_ms),
        Verdict::Trap => traps >= TRAP_LIMIT,
        Verdict::Final | Verdict::PartlyApplied => true,
    };
    let state = ledger.state_mut();
    let has_room = state.dead_letters.len() < DEAD_LETTER_LIMIT
        && state.dead_letter_bytes + delivery.message.cost() <= OUTBOX_BYTE_LIMIT;
    let mut last = letter(delivery, failure, now_ms);
    // The task that waits gets the failure, and a retry by an operator must not contradict that.
    if let Some(caller) = delivery
        .awaited_by()
        .filter(|_| is_final && Rule::ReplyToFailures.holds())
    {
        skip(ledger, &delivery.origin);
        replies::send_reply(
            ledger,
            caller,
            &Err(failure.clone().for_guest(true).into()),
            &delivery.message,
        );
        return true;
    }
    if is_final && has_room {
        if let (Verdict::Transient(1..), Some(Attempted { count, since_ms, .. })) = (verdict, &attempted) {
            let seconds = now_ms.saturating_sub(*since_ms) / 1000;
            last.detail = format!("gave up after {count} attempts in {seconds} s: {}", last.detail).into();
        }
        skip(ledger, &delivery.origin);
        ledger.bury(last, attempted);
        return true;
    }
    // Without room for a dead letter, even a final failure is retried, and it must back off like any other.
    let traps = traps.saturating_add((is_final && verdict != Verdict::Trap).into());
    let retry = attempted.map(|attempted| Arc::new(Retry { last, attempted }));
    let pause_ms = match verdict != Verdict::Trap || ledger.backs_off_after_traps {
        true => backoff_ms(retry.as_ref().map_or(traps, |retry| retry.attempted.count)),
        false => 0,
    };
    let retry_ms = (now_ms + pause_ms).max(retry.as_ref().map_or(0, |retry| retry.not_before_ms()));
    postpone(ledger, &delivery.origin, traps, retry_ms);
    if let Some(key) = delivery.origin.key().filter(|_| retry.is_some()) {
        ledger.edit(Edit::Retry(key, retry));
    }
    false
}

/// Ends the run of a repeating schedule that has returned an error. It gets no dead letter, because the next run takes its
/// place. Returns false for any other delivery.
pub(crate) fn skip_run(ledger: &mut Ledger, origin: &Origin) -> bool {
    let repeats =
        matches!(origin, Origin::Schedule(_, schedule) if timing::advanced(schedule, ledger.wall_ms).is_some());
    if repeats {
        attempts::end_retry(ledger, origin);
        skip(ledger, origin);
    }
    repeats
}

/// Adds this attempt to the earlier ones, whose entry it removes. `None` if none of them has kept a record.
fn add_attempt(ledger: &mut Ledger, delivery: &Delivery, calls: Option<Vec<RecordedCall>>) -> Option<Attempted> {
    let earlier = attempts::end_retry(ledger, &delivery.origin).map(|retry| Attempted {
        since_ms: retry.attempted.since_ms.saturating_add(retry.idle_ms(ledger.wall_ms)),
        ..retry.attempted.clone()
    });
    let record = match calls {
        None => earlier.as_ref()?.record.clone(),
        Some(mut calls) => {
            if ledger.state_mut().retry_bytes > 2 * RETRY_BYTE_LIMIT {
                trim(&mut calls, 0);
            }
            let is_forced = delivery.record.as_ref().is_some_and(|record| record.is_forced);
            Arc::new(CallRecord { calls, is_forced })
        }
    };
    let earlier = earlier.filter(|earlier| earlier.count > 0);
    Some(Attempted {
        root: delivery.call,
        count: earlier.as_ref().map_or(0, |earlier| earlier.count).saturating_add(1),
        since_ms: earlier.map_or(ledger.wall_ms, |earlier| earlier.since_ms.min(ledger.wall_ms)),
        record,
    })
}

fn traps_of(ledger: &Ledger, origin: &Origin) -> u32 {
    match origin {
        Origin::Message(sender, _) => marks::mark_of(ledger, sender).map_or(0, |mark| mark.traps),
        Origin::Schedule(_, schedule) => schedule.traps,
        Origin::Fetch(number) => pending::callback_traps(ledger, *number),
        Origin::Step(_) => 0,
    }
}

/// Leaves a delivery pending. Only a schedule needs a time: senders and HTTP clients back off by themselves.
fn postpone(ledger: &mut Ledger, origin: &Origin, traps: u32, retry_ms: u64) {
    match origin {
        // Batches have no gaps, so every earlier message of this sender is done.
        Origin::Message(sender, number) => marks::advance_mark(ledger, sender, number - 1, traps),
        Origin::Schedule(name, schedule) => {
            let retry = Schedule {
                traps,
                retry_ms: Some(retry_ms),
                ..Schedule::clone(schedule)
            };
            ledger.edit(Edit::Schedule(name.clone(), Some(Arc::new(retry))));
        }
        Origin::Fetch(number) => pending::set_callback_traps(ledger, *number, traps),
        Origin::Step(_) => {}
    }
}

/// Consumes a delivery without its turn.
fn skip(ledger: &mut Ledger, origin: &Origin) {
    match origin {
        Origin::Message(sender, number) => marks::advance_mark(ledger, sender, *number, 0),
        Origin::Schedule(name, schedule) => {
            let next = timing::advanced(schedule, ledger.wall_ms);
            runs::set_next_run(ledger, name.clone(), next.map(Arc::new));
        }
        Origin::Fetch(number) => pending::remove_fetch(ledger, *number),
        Origin::Step(_) => {}
    }
}

fn letter(delivery: &Delivery, failure: &CallFailure, at_ms: u64) -> DeadLetter {
    let (sender, schedule) = match &delivery.origin {
        Origin::Message(sender, _) => (Some(sender.grain.clone()), None),
        Origin::Schedule(name, _) => (None, Some(name.clone())),
        Origin::Fetch(_) | Origin::Step(_) => (None, None),
    };
    DeadLetter {
        message: delivery.message.clone(),
        sender,
        schedule,
        code: failure.code.as_str().into(),
        detail: failure.detail.chars().take(DETAIL_LIMIT).collect::<String>().into(),
        at_ms,
    }
}
