//! Combines the attempts to deliver one call into its outcome, and decides whether to try again.
//!
//! An attempt's [`Committed`] describes only that attempt. The caller needs it for the call as a whole, so every reply
//! passes through [`Attempts`] on the host where the call began. The outcome is [`Committed::No`] only if
//!
//! 1. no attempt from this host may have committed, and
//! 2. for a keyed write, which another host or an earlier run of the calling turn may have sent before, the grain
//!    itself found no stored reply ([`RestsOn::State`]).
//!
//! Only the callee's own answer, a value or a committed failure, ends the doubt.
//!
//! **Not here:** where an attempt goes (`granary_protocol::routing`), and timers.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::{CallFailure, Code, Committed};
use crate::backoff::Backoff;
use crate::id::Revision;
use crate::message::{Envelope, Reply, RestsOn};
use crate::system::Aftermath;
use crate::time::Time;

/// Bounds how long a call keeps waiting after its grain is available again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// With less time left, a retry would probably be cut off and turn a clear failure into an unknown outcome.
const TIME_LEFT_LEAST: Duration = Duration::from_millis(20);

/// How one attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// A reply, or a failure that stands in for a lost one.
    Replied(Reply),
    /// The request never left this host, so any call can be retried.
    Unsent(CallFailure),
    /// This host cannot make further attempts.
    Aborted(CallFailure),
}

impl Attempt {
    /// The reply for a host that forwarded the request here. That host combines the attempts.
    pub fn into_reply(self) -> Reply {
        match self {
            Attempt::Replied(reply) => reply,
            Attempt::Unsent(failure) | Attempt::Aborted(failure) => Reply::refused(failure),
        }
    }
}

/// What follows an attempt.
#[derive(Debug)]
pub enum Next {
    /// The call is over.
    Done(Reply),
    /// Try again after this backoff.
    Retry(Attempts, Duration),
}

/// What is known about a call from its attempts so far.
#[derive(Debug)]
pub struct Attempts {
    deadline: Time,
    is_repeatable: bool,
    is_keyed_write: bool,
    is_read: bool,
    is_stateless: bool,
    is_nested: bool,
    is_recorded: bool,
    /// An attempt may have run. Never reset.
    is_in_doubt: bool,
    /// The last failure that explains why the call is not getting through.
    cause: Option<Box<CallFailure>>,
    retries: u32,
}

impl Attempts {
    /// A call without attempts.
    pub fn new(call: &Envelope) -> Attempts {
        Attempts {
            deadline: call.deadline,
            is_repeatable: call.is_repeatable(),
            is_keyed_write: call.is_keyed_write(),
            is_read: call.is_read(),
            is_stateless: call.stateless,
            is_nested: !call.chain.is_empty(),
            is_recorded: call.record.is_some(),
            is_in_doubt: false,
            cause: None,
            retries: 0,
        }
    }

    /// Records an attempt that ended at `now`.
    pub fn record(mut self, now: Time, attempt: Attempt) -> Next {
        let may_retry = match &attempt {
            Attempt::Replied(reply) => self.is_transient(reply),
            Attempt::Unsent(_) => true,
            Attempt::Aborted(_) => false,
        };
        let left = Duration::from_nanos(self.deadline.nanos_since(now));
        let failure = match attempt.into_reply() {
            Reply {
                result: Err(failure), ..
            } if may_retry && left >= TIME_LEFT_LEAST => failure,
            reply => return Next::Done(self.finish(reply)),
        };
        self.is_in_doubt |= failure.committed == Committed::Unknown;
        if failure.code != Code::Deadline {
            self.cause = Some(Box::new(failure));
        }
        let backoff = BACKOFF.delay(self.retries).min(left / 2);
        self.retries = self.retries.saturating_add(1);
        Next::Retry(self, backoff)
    }

    /// Turns the last attempt's reply into the call's.
    pub fn finish(self, reply: Reply) -> Reply {
        let is_from_grain = reply.revision > Revision(0);
        // A stateless type has no stored replies to look for.
        let is_verified = reply.rests_on == RestsOn::State || (self.is_stateless && is_from_grain);
        let result = reply.result.map_err(|mut failure| {
            if let Some(cause) = self.cause.filter(|_| !is_from_grain) {
                failure = with_cause(failure, *cause);
            }
            if self.is_in_doubt && !self.is_read {
                failure.in_doubt()
            } else if self.is_keyed_write && !is_verified {
                // The record knows what earlier runs of the calling turn have sent.
                if self.is_recorded && failure.committed == Committed::No {
                    failure.aftermath.get_or_insert_with(|| Box::new(Aftermath::NotRun));
                }
                failure.of_a_repeat()
            } else {
                failure
            }
        });
        Reply { result, ..reply }
    }

    /// Whether another attempt is both safe and useful.
    fn is_transient(&self, reply: &Reply) -> bool {
        let Err(failure) = &reply.result else { return false };
        let is_in_doubt = match failure.committed {
            Committed::Yes => return false,
            // Another attempt would lack the record of the calls that this one has made.
            _ if failure.aftermath.is_some() => return false,
            Committed::No => self.is_in_doubt,
            Committed::Unknown => true,
        };
        if !self.is_repeatable {
            return failure.code == Code::Moved && !is_in_doubt;
        }
        let is_verified = reply.rests_on == RestsOn::State;
        match failure.code {
            Code::Moved => true,
            Code::NoQuorum => !is_verified,
            // A lost reply, as opposed to a turn that took too long.
            Code::Deadline => reply.revision == Revision(0),
            // Retrying these adds load to a host that is shedding it, so it is done only to resolve a doubt. A client
            // can resolve one later, but a guest has to commit to an outcome within its turn.
            Code::InProgress | Code::Overloaded | Code::MailboxFull => {
                is_in_doubt || (self.is_nested && self.is_keyed_write && !is_verified)
            }
            _ => false,
        }
    }
}

/// The deadline usually interrupts the last attempt before it can fail for the reason that the earlier ones did.
fn with_cause(last: CallFailure, cause: CallFailure) -> CallFailure {
    let is_hidden = last.committed == Committed::No || cause.code == Code::NoQuorum;
    if last.code != Code::Deadline || !is_hidden {
        return last;
    }
    CallFailure {
        detail: format!("{} (retried until the deadline)", cause.detail),
        committed: last.committed,
        ..cause
    }
}
