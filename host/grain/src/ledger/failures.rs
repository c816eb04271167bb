//! The ledger's rules for a message, schedule or callback that fails: when it is retried, and when it becomes a dead
//! letter.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Attempted, CallRecord, DEAD_LETTER_LIMIT, DeadLetter, Edit, OUTBOX_BYTE_LIMIT, RecordedCall, Retry, RetryKey,
    Schedule, Sender, TRAP_LIMIT, Verdict, trim,
};

use super::{Delivery, Ledger, Origin};
use crate::lanes::backoff_ms;
use crate::rules::Rule;

/// Characters kept of a dead letter's failure.
const DETAIL_LIMIT: usize = 1024;
/// Bytes of a grain's retries at which no other message or callback starts. At twice this, records lose their replies.
const RETRY_BYTE_LIMIT: usize = OUTBOX_BYTE_LIMIT;
/// Messages whose senders one sweep asks whether they are still pending.
const PROBED_RETRIES: usize = 256;
/// The detail of a dead letter whose work was called off.
pub(super) const ABANDONED: &str =
    "it was cancelled or dropped between two attempts, after some of its calls had been made";

impl Ledger {
    /// Continues a delivery where its earlier attempts have left it.
    pub(super) fn resumed(&self, mut delivery: Delivery) -> Delivery {
        if let Some(retry) = self.retry(&delivery.origin) {
            (delivery.call, delivery.record) = (retry.attempted.root, Some(retry.attempted.record.clone()));
        }
        delivery
    }

    /// Whether a delivery has to wait, because the grain is paused, its last attempt was too recent, or there would be no room
    /// to record a failure.
    pub(crate) fn is_held(&self, delivery: &Delivery) -> bool {
        let is_full = || self.state.as_ref().is_some_and(|it| it.retry_bytes > RETRY_BYTE_LIMIT);
        let retry = self.retry(&delivery.origin);
        self.is_paused()
            || self.lacks_room_for(delivery)
            || retry.map_or_else(is_full, |retry| retry.is_pausing(self.wall_ms))
    }

    /// Whether a message of this sender waits for another attempt. Its mark counts the traps, and has to stay.
    pub(super) fn is_retrying(&self, sender: &Sender) -> bool {
        let key = |number| RetryKey::Message(sender.clone(), number);
        let mut states = self.state.iter();
        states.any(|state| state.retries.range(key(0)..=key(u64::MAX)).next().is_some())
    }

    /// The senders and numbers of some messages that wait for another attempt. Most of them stay after a probe, so the
    /// choice is random.
    pub(super) fn sample_retried_messages(&mut self) -> Vec<(Sender, u64)> {
        let retries = self.state.iter().flat_map(|state| &state.retries);
        let messages = retries.filter_map(|(key, retry)| match key {
            RetryKey::Message(sender, number) if retry.has_failed() => Some((sender, *number)),
            _ => None,
        });
        let count = messages.clone().count();
        let first = match count > PROBED_RETRIES {
            true => self.rng.below(count as u64) as usize,
            false => 0,
        };
        let sample = messages.cycle().skip(first).take(count.min(PROBED_RETRIES));
        sample.map(|(sender, number)| (sender.clone(), number)).collect()
    }

    /// Forgets the failed attempts of a delivery, and returns them.
    pub(crate) fn end_retry(&mut self, origin: &Origin) -> Option<Arc<Retry>> {
        let retry = self.retry(origin)?.clone();
        self.edit(Edit::Retry(origin.key()?, None));
        Some(retry)
    }

    /// Records a failed attempt, or a dead letter if there is to be no other. Returns whether the delivery is finished.
    ///
    /// `calls` is the attempt's record, if it has run and kept one.
    pub(crate) fn fail(
        &mut self,
        delivery: &Delivery,
        failure: &CallFailure,
        (verdict, calls): (Verdict, Option<Vec<RecordedCall>>),
    ) -> bool {
        let (attempted, now_ms) = (self.attempted(delivery, calls), self.wall_ms);
        let traps = self
            .traps(&delivery.origin)
            .saturating_add((verdict == Verdict::Trap).into());
        let is_final = match verdict {
            Verdict::Transient(for_ms) => attempted
                .as_ref()
                .is_some_and(|attempted| now_ms.saturating_sub(attempted.since_ms) >= for_ms),
            Verdict::Trap => traps >= TRAP_LIMIT,
            Verdict::Final | Verdict::PartlyApplied => true,
        };
        let state = self.state_mut();
        let has_room = state.dead_letters.len() < DEAD_LETTER_LIMIT
            && state.dead_letter_bytes + delivery.message.cost() <= OUTBOX_BYTE_LIMIT;
        let mut last = letter(delivery, failure, now_ms);
        // The task that waits gets the failure, and a retry by an operator must not contradict that.
        if let Some(caller) = delivery
            .awaited_by()
            .filter(|_| is_final && Rule::ReplyToFailures.holds())
        {
            self.skip(&delivery.origin);
            self.send_reply(caller, &Err(failure.clone().for_guest(true).into()), &delivery.message);
            return true;
        }
        if is_final && has_room {
            if let (Verdict::Transient(1..), Some(Attempted { count, since_ms, .. })) = (verdict, &attempted) {
                let seconds = now_ms.saturating_sub(*since_ms) / 1000;
                last.detail = format!("gave up after {count} attempts in {seconds} s: {}", last.detail).into();
            }
            self.skip(&delivery.origin);
            self.bury(last, attempted);
            return true;
        }
        // Without room for a dead letter, even a final failure is retried, and it must back off like any other.
        let traps = traps.saturating_add((is_final && verdict != Verdict::Trap).into());
        let retry = attempted.map(|attempted| Arc::new(Retry { last, attempted }));
        let pause_ms = backoff_ms(retry.as_ref().map_or(traps, |retry| retry.attempted.count));
        let retry_ms = (now_ms + pause_ms).max(retry.as_ref().map_or(0, |retry| retry.not_before_ms()));
        self.postpone(&delivery.origin, traps, retry_ms);
        if let Some(key) = delivery.origin.key().filter(|_| retry.is_some()) {
            self.edit(Edit::Retry(key, retry));
        }
        false
    }

    /// The retries that lose their message, schedule or request by an edit.
    pub(super) fn retries_ended_by(&self, edit: &Edit) -> Vec<RetryKey> {
        let Some(state) = self.state.as_ref().filter(|state| !state.retries.is_empty()) else {
            return Vec::new();
        };
        let (first, last) = match edit {
            Edit::Mark(sender, Some(mark)) => {
                let key = |number| RetryKey::Message(sender.clone(), number);
                (key(0), key(mark.number))
            }
            Edit::Schedule(name, _) => (RetryKey::Schedule(name.clone()), RetryKey::Schedule(name.clone())),
            Edit::Fetch(number, None) => (RetryKey::Fetch(*number), RetryKey::Fetch(*number)),
            _ => return Vec::new(),
        };
        state.retries.range(first..=last).map(|(key, _)| key.clone()).collect()
    }

    /// Ends the retries of something that was cancelled or dropped. Calls that took effect make it a dead letter, since
    /// the grain itself knows nothing of them.
    pub(super) fn abandon(&mut self, key: RetryKey) {
        let Some(retry) = self.state.as_ref().and_then(|state| state.retries.get(&key)).cloned() else {
            return;
        };
        self.edit(Edit::Retry(key, None));
        if retry.attempted.record.has_effects() {
            let dead = DeadLetter {
                code: Code::PartlyApplied.as_str().into(),
                detail: ABANDONED.into(),
                at_ms: self.wall_ms,
                ..retry.last.clone()
            };
            self.bury(dead, Some(retry.attempted.clone()));
        }
    }

    pub(super) fn retry(&self, origin: &Origin) -> Option<&Arc<Retry>> {
        let state = self.state.as_ref().filter(|state| !state.retries.is_empty())?;
        state.retries.get(&origin.key()?)
    }

    /// Adds this attempt to the earlier ones, whose entry it removes. `None` if none of them has kept a record.
    fn attempted(&mut self, delivery: &Delivery, calls: Option<Vec<RecordedCall>>) -> Option<Attempted> {
        let earlier = self.end_retry(&delivery.origin).map(|retry| Attempted {
            since_ms: retry.attempted.since_ms.saturating_add(retry.idle_ms(self.wall_ms)),
            ..retry.attempted.clone()
        });
        let record = match calls {
            None => earlier.as_ref()?.record.clone(),
            Some(mut calls) => {
                if self.state_mut().retry_bytes > 2 * RETRY_BYTE_LIMIT {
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
            since_ms: earlier.map_or(self.wall_ms, |earlier| earlier.since_ms.min(self.wall_ms)),
            record,
        })
    }

    fn traps(&self, origin: &Origin) -> u32 {
        match origin {
            Origin::Message(sender, _) => self.mark(sender).map_or(0, |mark| mark.traps),
            Origin::Schedule(_, schedule) => schedule.traps,
            Origin::Fetch(number) => self.callback_traps(*number),
            Origin::Step(_) => 0,
        }
    }

    /// Leaves a delivery pending. Only a schedule needs a time: senders and HTTP clients back off by themselves.
    fn postpone(&mut self, origin: &Origin, traps: u32, retry_ms: u64) {
        match origin {
            // Batches have no gaps, so every earlier message of this sender is done.
            Origin::Message(sender, number) => self.advance_mark(sender, number - 1, traps),
            Origin::Schedule(name, schedule) => {
                let retry = Schedule {
                    traps,
                    retry_ms: Some(retry_ms),
                    ..Schedule::clone(schedule)
                };
                self.edit(Edit::Schedule(name.clone(), Some(Arc::new(retry))));
            }
            Origin::Fetch(number) => self.set_callback_traps(*number, traps),
            Origin::Step(_) => {}
        }
    }

    /// Consumes a delivery without its turn.
    fn skip(&mut self, origin: &Origin) {
        match origin {
            Origin::Message(sender, number) => self.advance_mark(sender, *number, 0),
            Origin::Schedule(name, schedule) => {
                let next = schedule.advanced(self.wall_ms);
                self.set_next_run(name.clone(), next.map(Arc::new));
            }
            Origin::Fetch(number) => self.remove_fetch(*number),
            Origin::Step(_) => {}
        }
    }

    fn bury(&mut self, dead: DeadLetter, attempted: Option<Attempted>) {
        let id = self.next_number();
        self.edit(Edit::DeadLetter(id, Some(Arc::new(dead))));
        if attempted.is_some() {
            self.edit(Edit::DeadCalls(id, attempted));
        }
    }
}

impl Origin {
    /// A step has none: it makes no writing calls, so there is nothing to record.
    fn key(&self) -> Option<RetryKey> {
        match self {
            Origin::Message(sender, number) => Some(RetryKey::Message(sender.clone(), *number)),
            Origin::Schedule(name, _) => Some(RetryKey::Schedule(name.clone())),
            Origin::Fetch(number) => Some(RetryKey::Fetch(*number)),
            Origin::Step(_) => None,
        }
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
