//! The entries for messages, schedules and callbacks that have failed and keep a record of their calls.

use std::sync::Arc;

use super::call_record::CallRecord;
use super::encoding::{Encoding, fields};
use super::entries::{DeadLetter, Sender};
use crate::codec::{DecodeError, Reader};
use crate::id::CallId;

/// The longest pause between two attempts.
const PAUSE_MOST_MS: u64 = 300_000;
/// How long after its pause an attempt has normally ended, with its sender's backoff and its own turn.
const ATTEMPT_MOST_MS: u64 = 60_000;

/// What is being retried.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetryKey {
    /// A sender's message of this number.
    Message(Sender, u64),
    /// The next run of the schedule of this name.
    Schedule(Arc<str>),
    /// The callback of the HTTP request of this number.
    Fetch(u64),
}

/// What the failed attempts of a turn have done. It passes to the dead letter, and from that to an operator's retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempted {
    /// The ID of the first attempt, from which the IDs of all calls derive.
    pub root: CallId,
    /// Failed attempts since the message was sent, or an operator retried it.
    pub count: u32,
    /// When the first of them failed, in Unix milliseconds, plus the time in which none was possible.
    pub since_ms: u64,
    /// Their writing calls.
    pub record: Arc<CallRecord>,
}
fields!(Attempted: root, count, since_ms, record);

/// A turn that is waiting for another attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The message and its last failure.
    pub last: DeadLetter,
    /// What the attempts have done.
    pub attempted: Attempted,
}
fields!(Retry: last, attempted);

/// Why a grain's deliveries are held up, when no sender is there to notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holdup {
    /// An operator has paused them.
    Paused,
    /// A schedule or a callback is being retried.
    Retrying,
}

impl Retry {
    /// Bytes that it counts for in the limit on a grain's retries.
    pub fn cost(&self) -> usize {
        match self.has_failed() {
            true => self.last.message.cost() + self.last.detail.len() + self.attempted.record.cost(),
            // It may be queued behind a message that the limit would hold back. The outbox's limits apply to it.
            false => 0,
        }
    }

    /// False for an operator's retry that has not run yet.
    pub fn has_failed(&self) -> bool {
        self.attempted.count > 0
    }

    /// The earliest time of the next attempt. Pausing for a tenth of the outage so far makes an hour about 50 attempts.
    pub fn not_before_ms(&self) -> u64 {
        let outage_ms = self.last.at_ms.saturating_sub(self.attempted.since_ms);
        self.last.at_ms.saturating_add((outage_ms / 10).min(PAUSE_MOST_MS))
    }

    /// For how long no attempt was possible before one that ends at `wall_ms`: the grain was paused, or its host down.
    pub fn idle_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub(self.not_before_ms().saturating_add(ATTEMPT_MOST_MS))
    }

    /// Whether it is too early for the next attempt. A clock that was set back ends the pause.
    pub fn is_pausing(&self, wall_ms: u64) -> bool {
        (self.last.at_ms..self.not_before_ms()).contains(&wall_ms)
    }
}

impl Encoding for RetryKey {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            RetryKey::Message(sender, number) => (0_u32, (sender.clone(), *number)).put(out),
            RetryKey::Schedule(name) => (1_u32, name.clone()).put(out),
            RetryKey::Fetch(number) => (2_u32, *number).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<RetryKey, DecodeError> {
        match u32::take(reader)? {
            0 => Encoding::take(reader).map(|(sender, number)| RetryKey::Message(sender, number)),
            1 => Encoding::take(reader).map(RetryKey::Schedule),
            2 => Encoding::take(reader).map(RetryKey::Fetch),
            _ => Err(reader.error("a retry's key from 0 to 2")),
        }
    }
}
