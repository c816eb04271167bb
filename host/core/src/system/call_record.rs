//! The writing calls of a turn that was undone, kept so that no retry makes them again.
//!
//! Undoing a turn does not undo its calls. The callees' stored replies expire, so the record stays with the message,
//! schedule or callback, and then with its dead letter. A callee that is undone itself returns its record with its
//! failure and gets it back with the next attempt, so that one grain holds the calls of all depths.
//!
//! **Not here:** how a turn fills and follows a record (`granary_grain::turn`).

use std::sync::Arc;

use super::encoding::{Encoding, fields};
use crate::codec::{DecodeError, Reader};
use crate::id::{CallId, GrainName};

/// Bytes of the replies in one record. Further calls are recorded without theirs.
pub const RECORD_REPLY_LIMIT: usize = 1 << 20;
/// Bytes of one record apart from its replies, enough for about 10,000 calls. Each failed attempt commits the record.
const RECORD_LIMIT: usize = 1 << 20;
const CALL_COST: usize = 64;
/// Replies up to this size are always kept. Without its reply, a call fails in every retry.
pub const SMALL_REPLY: usize = 64;

/// What earlier attempts of a turn have called.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallRecord {
    /// In the order of the calls. Each is followed by those that its callee made in a turn that was undone.
    pub calls: Vec<RecordedCall>,
    /// An operator has accepted that the retry may differ from the record, and may repeat calls that are in doubt.
    pub is_forced: bool,
}
fields!(CallRecord: calls, is_forced);

/// One writing call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedCall {
    /// It covers the callee, the method and the arguments.
    pub id: CallId,
    /// 0 for a call of the turn itself, 1 for a call of its callee, and so on.
    pub depth: u32,
    /// The callee.
    pub callee: GrainName,
    /// The callee's method.
    pub method: Arc<str>,
    /// How often an operator has had the call made again after its callee returned an error.
    pub repeats: u32,
    /// What is known about it.
    pub state: CallState,
    /// The failure that the turn has handled before it made another call with an effect, such as a fallback. If
    /// `state` has that failure, this has only its code.
    pub handled: Option<Arc<RecordedError>>,
    /// Whether `activate` has made it. Another turn may create the state before the retry, which then omits the call.
    pub is_of_activate: bool,
}
fields!(RecordedCall: id, depth, callee, method, repeats, state, handled, is_of_activate);

/// The outcome of a recorded call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallState {
    /// The callee is unchanged.
    Open,
    /// The callee may have committed the call, but not before this time in Unix milliseconds.
    InDoubt(u64),
    /// The callee has committed. Holds its reply, unless that did not fit.
    Returned(Option<Box<[u8]>>),
    /// The callee has committed and returned an error.
    Failed(Arc<RecordedError>),
    /// Stands for this call and all later ones, which did not fit. No call of a retry matches it.
    Overflow,
}

/// The failure of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedError {
    /// The failure's code.
    pub code: Arc<str>,
    /// Its description.
    pub detail: Arc<str>,
    /// The error's value as JSON.
    pub error: Option<Box<[u8]>>,
    /// The HTTP status that the callee chose.
    pub status: Option<u32>,
}
fields!(RecordedError: code, detail, error, status);

/// What a failure tells a caller that keeps a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Aftermath {
    /// This attempt has not run, whatever an earlier one did.
    NotRun,
    /// The turn has run and was undone, but these calls of it remain.
    Undone(Verdict, Vec<RecordedCall>),
}

/// Whether an undone turn is worth another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Something that it needs may be back. Retry for this many milliseconds.
    Transient(u64),
    /// It trapped. Retry a few times.
    Trap,
    /// Another attempt would end in the same way.
    Final,
    /// Another attempt could repeat a call that took effect.
    PartlyApplied,
}

impl Aftermath {
    /// The same calls, for a turn that may have run on an outdated state and so deserves another attempt.
    pub fn unconfirmed(self) -> Aftermath {
        match self {
            Aftermath::Undone(_, calls) => Aftermath::Undone(Verdict::Transient(0), calls),
            Aftermath::NotRun => self,
        }
    }
}

impl RecordedCall {
    /// Whether the call has changed its callee, or may have.
    pub fn has_effect(&self) -> bool {
        self.state != CallState::Open
    }

    /// Bytes of the reply or the error.
    pub fn reply_bytes(&self) -> usize {
        match &self.state {
            CallState::Returned(Some(reply)) => reply.len(),
            CallState::Failed(failed) => failed.bytes(),
            _ => 0,
        }
    }

    fn cost(&self) -> usize {
        let names = self.callee.kind.as_str().len() + self.callee.key.as_str().len() + self.method.len();
        CALL_COST + names + self.handled.as_ref().map_or(0, |handled| handled.bytes())
    }
}

impl RecordedError {
    pub fn code_only(&self) -> Arc<RecordedError> {
        Arc::new(RecordedError {
            code: self.code.clone(),
            detail: "".into(),
            error: None,
            status: None,
        })
    }

    fn bytes(&self) -> usize {
        self.detail.len() + self.error.as_ref().map_or(0, |error| error.len())
    }
}

impl CallRecord {
    /// Bytes that the record counts for in limits.
    pub fn cost(&self) -> usize {
        self.calls.iter().map(|call| call.cost() + call.reply_bytes()).sum()
    }

    /// Whether any call has changed its callee, or may have.
    pub fn has_effects(&self) -> bool {
        self.calls.iter().any(RecordedCall::has_effect)
    }

    /// Makes the next attempt call again those callees that returned an error. Only a forced one makes the calls whose
    /// failure was handled.
    pub fn repeat_failed(&mut self) {
        for call in &mut self.calls {
            call.handled.take_if(|_| self.is_forced);
            if call.handled.is_none() && matches!(call.state, CallState::Failed(_)) {
                (call.state, call.repeats) = (CallState::Open, call.repeats.saturating_add(1));
            }
        }
    }
}

/// Cuts a list of calls down to a record's limits, and its replies to `reply_bytes`.
pub fn trim(calls: &mut Vec<RecordedCall>, mut reply_bytes: usize) {
    let mut bytes = 0;
    let is_beyond = |call: &RecordedCall| {
        bytes += call.cost();
        bytes > RECORD_LIMIT
    };
    if let Some(first) = calls.iter().position(is_beyond) {
        calls.truncate(first + 1);
        let last = &mut calls[first];
        (last.id, last.depth, last.state, last.handled) = (CallId([0; 16]), 0, CallState::Overflow, None);
        // No retry may omit what the marker stands for.
        last.is_of_activate = false;
    }
    for call in calls.iter_mut().filter(|call| call.reply_bytes() > SMALL_REPLY) {
        match reply_bytes.checked_sub(call.reply_bytes()) {
            Some(left) => reply_bytes = left,
            None => call.state = CallState::Returned(None),
        }
    }
}

impl Encoding for CallState {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            CallState::Open => 0_u32.put(out),
            CallState::InDoubt(since_ms) => (1_u32, *since_ms).put(out),
            CallState::Returned(reply) => {
                2_u32.put(out);
                reply.put(out);
            }
            CallState::Failed(failed) => (3_u32, failed.clone()).put(out),
            CallState::Overflow => 4_u32.put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<CallState, DecodeError> {
        match u32::take(reader)? {
            0 => Ok(CallState::Open),
            1 => Encoding::take(reader).map(CallState::InDoubt),
            2 => Encoding::take(reader).map(CallState::Returned),
            3 => Encoding::take(reader).map(CallState::Failed),
            4 => Ok(CallState::Overflow),
            _ => Err(reader.error("a call's state from 0 to 4")),
        }
    }
}

impl Encoding for Aftermath {
    fn put(&self, out: &mut Vec<u8>) {
        let Aftermath::Undone(verdict, calls) = self else {
            return 0_u32.put(out);
        };
        match verdict {
            Verdict::Transient(for_ms) => (1_u32, *for_ms).put(out),
            Verdict::Trap => 2_u32.put(out),
            Verdict::Final => 3_u32.put(out),
            Verdict::PartlyApplied => 4_u32.put(out),
        }
        calls.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Aftermath, DecodeError> {
        let verdict = match u32::take(reader)? {
            0 => return Ok(Aftermath::NotRun),
            1 => Verdict::Transient(u64::take(reader)?),
            2 => Verdict::Trap,
            3 => Verdict::Final,
            4 => Verdict::PartlyApplied,
            _ => return Err(reader.error("a failure's aftermath from 0 to 4")),
        };
        Ok(Aftermath::Undone(verdict, Encoding::take(reader)?))
    }
}
