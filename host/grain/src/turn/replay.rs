//! One attempt of a message, schedule or callback, or of a call below one: which of its writing calls are answered from
//! the [`CallRecord`], and whether the turn commits, is retried or is given up.
//!
//! 1. A call that took effect in an earlier attempt gets its recorded reply and is not sent.
//! 2. A call in doubt is sent again under the same ID, but only while its callee would still have a stored reply.
//! 3. The attempt *stops* if it makes a new writing call before it has matched all that took effect, or ends without
//!    matching them. The new call may be the same payment with other arguments. A stopped turn is undone even if the
//!    guest catches the failure, and so is every turn above it.
//! 4. A call whose failure the guest has handled, and followed with a call that took effect, fails again and is not
//!    sent. Otherwise a retry could pay through both the first choice and its fallback.
//! 5. A turn that *compensates* is not retried: it has changed a grain before the failure that it passes on, and again
//!    after it. A retry would get the first call's recorded reply, although the second may have reversed it. Rule 4
//!    covers its failed call, so that an operator's retry does not send it either.
//! 6. A retry may omit the calls of `activate`, which runs only until some turn has created the state. If it runs again,
//!    rule 3 applies among them too.
//!
//! **Not here:** the calls' IDs ([`child_calls`](super::child_calls)), and when the next attempt runs (the ledger).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed, PROPAGATED};
use granary_core::id::{CallId, GrainName};
use granary_core::reply_table::{Outcome, Window};
use granary_core::system::{
    Aftermath, CallRecord, CallState, RECORD_REPLY_LIMIT, RecordedCall, RecordedError, SMALL_REPLY, Verdict, trim,
};

use crate::rules::Rule;
use crate::turn::TurnEnd;

/// How long a call may be under way before its callee looks for a stored reply.
const TRANSIT_MS: u64 = 30_000;

/// The calls of one attempt and of those before it.
#[derive(Debug)]
pub(crate) struct Replay {
    is_forced: bool,
    /// Whether the guest is running `activate`.
    pub is_activating: bool,
    entries: Vec<Entry>,
    by_id: BTreeMap<CallId, usize>,
    /// Required entries whose call this attempt has not made yet.
    unmatched: usize,
    /// The same for those that `activate` has to make if it runs.
    unmatched_of_activate: usize,
    reply_bytes: usize,
    /// Why the attempt has stopped.
    stop: Option<String>,
    /// The codes of the transient failures that the guest has seen.
    transient: Vec<Code>,
    /// Whether the guest's last calls or effect met a transient failure, or have not returned.
    is_last_transient: bool,
    /// Counts the guest's effects, and the groups of calls that it has made at once.
    step: u32,
    /// The last step that failed with each code.
    failed_in: Vec<(Code, u32)>,
}

#[derive(Debug)]
struct Entry {
    call: RecordedCall,
    /// The callee's own record.
    nested: Vec<RecordedCall>,
    is_matched: bool,
    /// While the call is under way: its state before it left.
    before: Option<CallState>,
    /// The step in which this attempt has made the call.
    step: Option<u32>,
    /// Its failure in this attempt, unless the callee has committed.
    failure: Option<Arc<RecordedError>>,
}

/// What becomes of a writing call.
#[derive(Debug)]
pub(crate) enum Step {
    /// The guest gets this, and nothing is sent.
    Answer(Result<Vec<u8>, CallFailure>),
    /// Send the call under this ID with this record, and give its result to [`Replay::end`].
    Send(CallId, Arc<CallRecord>),
}

impl Replay {
    /// Begins an attempt.
    pub(crate) fn new(record: &CallRecord) -> Replay {
        let mut entries: Vec<Entry> = Vec::new();
        for call in record.calls.iter().filter(|_| Rule::FollowRecord.holds()) {
            match (entries.last_mut(), call.depth.checked_sub(1)) {
                (Some(parent), Some(depth)) => parent.nested.push(RecordedCall { depth, ..call.clone() }),
                _ => entries.push(Entry::new(call.clone(), false)),
            }
        }
        Replay {
            is_forced: record.is_forced,
            is_activating: false,
            by_id: entries.iter().map(|entry| entry.call.id).zip(0..).collect(),
            unmatched: entries.iter().filter(|entry| entry.is_required()).count(),
            unmatched_of_activate: entries.iter().filter(|entry| entry.binds_activate()).count(),
            reply_bytes: record.calls.iter().map(RecordedCall::reply_bytes).sum(),
            entries,
            stop: None,
            transient: Vec::new(),
            is_last_transient: false,
            step: 0,
            failed_in: Vec::new(),
        }
    }

    /// Announces the calls that the guest makes at once, before [`Replay::begin`] for any of them: their order is free.
    pub(crate) fn announce(&mut self, calls: impl IntoIterator<Item = CallId>) {
        self.is_last_transient = true;
        for index in calls.into_iter().filter_map(|id| self.by_id.get(&id)) {
            let entry = &mut self.entries[*index];
            let is_first = !std::mem::replace(&mut entry.is_matched, true);
            self.unmatched -= usize::from(is_first && entry.is_required());
            self.unmatched_of_activate -= usize::from(is_first && entry.binds_activate());
        }
    }

    /// Decides about a writing call. `window` is how long its callee stores replies.
    pub(crate) fn begin(
        &mut self,
        id: CallId,
        (callee, method): (&GrainName, &Arc<str>),
        window: Window,
        now_ms: u64,
    ) -> Step {
        if let Some(why) = self.objection(id, (callee, method), window, now_ms) {
            self.stop.get_or_insert(why);
        }
        if let Some(why) = &self.stop {
            return Step::Answer(Err(CallFailure::before(Code::PartlyApplied, why.clone())));
        }
        let index = *self.by_id.entry(id).or_insert_with(|| {
            let call = RecordedCall {
                id,
                depth: 0,
                callee: callee.clone(),
                method: method.clone(),
                repeats: 0,
                state: CallState::Open,
                handled: None,
                is_of_activate: self.is_activating,
            };
            self.entries.push(Entry::new(call, true));
            self.entries.len() - 1
        });
        let entry = &mut self.entries[index];
        entry.step = Some(self.step);
        let (since_ms, committed) = match &entry.call.state {
            CallState::Open | CallState::Overflow => (now_ms, Committed::No),
            CallState::InDoubt(since_ms) => (*since_ms, Committed::Unknown),
            CallState::Returned(Some(reply)) => return Step::Answer(Ok(reply.to_vec())),
            CallState::Returned(None) => return Step::Answer(Err(reply_not_kept())),
            CallState::Failed(failed) => return Step::Answer(Err(failed.to_failure(Committed::Yes))),
        };
        if let Some(handled) = &entry.call.handled {
            // The guest must see what it saw before, even if an attempt before that one has left a doubt.
            let mut failure = handled.to_failure(Committed::No);
            if !failure.code.means_no_effect_to_guests() {
                failure.committed = committed;
            }
            return Step::Answer(Err(failure));
        }
        // If the turn is cut off while it waits, the call stays in doubt.
        entry.before = Some(std::mem::replace(&mut entry.call.state, CallState::InDoubt(since_ms)));
        let record = CallRecord {
            calls: entry.nested.clone(),
            is_forced: self.is_forced,
        };
        Step::Send(sent_id(id, entry.call.repeats), Arc::new(record))
    }

    /// Records the result of a call that [`Replay::begin`] has sent.
    pub(crate) fn end(&mut self, id: CallId, result: &Result<Vec<u8>, CallFailure>) {
        let Some(entry) = self.by_id.get(&id).map(|index| &mut self.entries[*index]) else {
            return;
        };
        let Some(before) = entry.before.take() else {
            return;
        };
        let failure = match result {
            Err(failure) if failure.committed != Committed::Yes => failure,
            committed => {
                // The guest may have repeated the call within this attempt.
                (entry.nested, entry.failure) = (Vec::new(), None);
                let room = RECORD_REPLY_LIMIT.saturating_sub(self.reply_bytes).max(SMALL_REPLY);
                entry.call.state = committed_state(committed, room);
                self.reply_bytes += entry.call.reply_bytes();
                return;
            }
        };
        let is_unknown = failure.committed == Committed::Unknown;
        entry.failure = Some(recorded(&failure.clone().with_evident_doubt()));
        match failure.aftermath.as_deref() {
            Some(Aftermath::Undone(verdict, nested)) => {
                entry.nested.clone_from(nested);
                // A doubt outlasts this: the run whose reply was lost may have made calls that this one did not reach.
                if !is_unknown {
                    entry.call.state = before;
                }
                if *verdict == Verdict::PartlyApplied {
                    self.stop.get_or_insert_with(|| failure.detail.clone());
                }
            }
            None if is_unknown => {}
            Some(Aftermath::NotRun) | None => entry.call.state = before,
        }
    }

    /// Notes the failures, as the guest sees them, of the calls that it made at once or of one effect.
    pub(crate) fn observe<'a>(&mut self, failures: impl IntoIterator<Item = &'a CallFailure>) {
        self.is_last_transient = false;
        for failure in failures {
            self.failed_in.retain(|(code, _)| *code != failure.code);
            self.failed_in.push((failure.code, self.step));
            self.is_last_transient |= is_transient(failure);
            if is_transient(failure) && !self.transient.contains(&failure.code) {
                self.transient.push(failure.code);
            }
        }
        self.step = self.step.saturating_add(1);
    }

    /// The cause to assume for a guest that names none: the last failure that it has seen, if it ends with an error.
    pub(crate) fn presumed_cause(&self, end: &TurnEnd) -> Option<Code> {
        let is_error = matches!(end, TurnEnd::Done(outcome) if !matches!(outcome, Outcome::Value(_)));
        self.failed_in.last().filter(|_| is_error).map(|(code, _)| *code)
    }

    /// Decides whether the turn commits. If not, its failure carries the record and the [`Verdict`].
    ///
    /// `cause` is the code of the failed call or effect to which the guest attributes its error.
    pub(crate) fn conclude(&self, end: TurnEnd, cause: Option<Code>, retry_for: Window) -> TurnEnd {
        let transient = Verdict::Transient(retry_for.as_millis());
        // The guest names only a code, which is taken to mean the last failure with that code.
        let blamed = self.failed_in.iter().find(|(code, _)| Some(*code) == cause);
        let blamed = blamed.map(|(_, step)| *step);
        // It has passed on a failure that seemed handled, so the next attempt makes that call again.
        let is_replayed = |entry: &Entry| entry.step == blamed && entry.call.handled.is_some();
        let by_cause = match cause {
            Some(_) if blamed.is_some() && self.entries.iter().any(is_replayed) => transient,
            Some(code) if self.transient.contains(&code) => transient,
            _ => Verdict::Final,
        };
        let (failure, verdict, is_usable) = match end {
            TurnEnd::Done(outcome) => match self.undoing(&outcome, cause) {
                Some(failure) if failure.code == Code::PartlyApplied => (failure, Verdict::PartlyApplied, true),
                Some(failure) => (self.naming_callee(failure, blamed), by_cause, true),
                None => return TurnEnd::Done(outcome),
            },
            TurnEnd::Refused(_) => return end,
            TurnEnd::Undone(failure) => (failure, by_cause, true),
            // The host lacks memory, which is no fault of the message.
            TurnEnd::Failed(failure) if failure.code == Code::Overloaded => {
                (failure, Verdict::Transient(u64::MAX), false)
            }
            TurnEnd::Failed(failure) if self.is_last_transient => (failure, transient, false),
            TurnEnd::Failed(failure) => (failure, Verdict::Trap, false),
        };
        let compensation = blamed.and_then(|step| self.compensation(step, &failure));
        // Without the blame the failure counts as handled, so that an operator's retry does not send the call either.
        let blamed = blamed.filter(|_| compensation.is_none());
        // A final failure keeps its own code, since the host does not retry it anyway.
        let compensation = compensation.filter(|_| verdict != Verdict::Final);
        let (failure, verdict) = match self.stop.as_ref().or(compensation.as_ref()) {
            Some(why) => (
                CallFailure::before(Code::PartlyApplied, why.clone()),
                Verdict::PartlyApplied,
            ),
            None => (failure, verdict),
        };
        let failure = CallFailure {
            committed: Committed::No,
            aftermath: Some(Box::new(Aftermath::Undone(verdict, self.calls(blamed)))),
            ..failure
        };
        match is_usable {
            true => TurnEnd::Undone(failure),
            false => TurnEnd::Failed(failure),
        }
    }

    /// Describes a call with which the turn has changed a grain again, after the `failure` in `step`.
    fn compensation(&self, step: u32, failure: &CallFailure) -> Option<String> {
        let made = self.entries.iter().filter(|it| it.has_effect() && it.step.is_some());
        let (before, after): (Vec<&Entry>, Vec<&Entry>) = made.partition(|entry| entry.step <= Some(step));
        // The turn may also reverse what an undone callee has left behind.
        let changed: BTreeSet<&GrainName> = before.into_iter().flat_map(Entry::changed).collect();
        let again = after
            .into_iter()
            .find(|it| it.changed().any(|grain| changed.contains(grain)));
        let RecordedCall { callee, method, .. } = &again.filter(|_| Rule::StopCompensation.holds())?.call;
        Some(format!(
            "the method called `{method}` of `{callee}` after a failure, so a retry could rely on an earlier call that \
             it has reversed: pass a failure on at once, make the calls concurrently, or handle it. The failure: {failure}"
        ))
    }

    /// Says which call has failed, in place of a prefix that also stands for effects.
    fn naming_callee(&self, failure: CallFailure, blamed: Option<u32>) -> CallFailure {
        let Some(cause) = failure.detail.strip_prefix(PROPAGATED) else {
            return failure;
        };
        let mut made = self.entries.iter().filter(|it| it.step.is_some() && it.step == blamed);
        let detail = match made.find(|entry| entry.has_failed_with(failure.code)) {
            Some(Entry { call, .. }) => format!("its call of `{}` of `{}` failed: {cause}", call.method, call.callee),
            None => cause.to_owned(),
        };
        CallFailure { detail, ..failure }
    }

    /// Why a turn that has run to its end must not commit.
    fn undoing(&self, outcome: &Outcome, cause: Option<Code>) -> Option<CallFailure> {
        if let Some(why) = &self.stop {
            return Some(CallFailure::before(Code::PartlyApplied, why.clone()));
        }
        if cause.is_some() && Rule::UndoOnFailedCall.holds() {
            return outcome.clone().into_result().err();
        }
        let why = format!("the retry ended without its call of {}", self.first_unmatched()?);
        Some(CallFailure::before(Code::PartlyApplied, why))
    }

    /// Why a call must not be sent.
    fn objection(&self, id: CallId, call: (&GrainName, &Arc<str>), window: Window, now_ms: u64) -> Option<String> {
        let ((callee, method), window_ms) = (call, window.as_millis());
        let safe_ms = window_ms - TRANSIT_MS.min(window_ms / 2);
        let recorded = self.by_id.get(&id).map(|index| &self.entries[*index].call);
        if recorded.is_some_and(|call| call.handled.is_some()) {
            return None;
        }
        match recorded.map(|call| &call.state) {
            None => {
                let missed = self.first_unmatched()?;
                Some(format!(
                    "the retry calls `{method}` of `{callee}` before, or instead of, its call of {missed}"
                ))
            }
            Some(CallState::InDoubt(since_ms)) if now_ms.saturating_sub(*since_ms) >= safe_ms => (!self.is_forced
                && Rule::ExpireDoubts.holds())
            .then(|| format!("the call of `{method}` of `{callee}` may have taken effect, and its reply has expired")),
            Some(_) => None,
        }
    }

    /// Describes the first call with an effect that this attempt has not made, unless the retry is forced.
    fn first_unmatched(&self) -> Option<String> {
        let (count, is_needed): (usize, fn(&Entry) -> bool) = match self.is_activating {
            true => (self.unmatched_of_activate, Entry::binds_activate),
            false => (self.unmatched, Entry::is_required),
        };
        if count == 0 || self.is_forced || !Rule::MatchRecord.holds() {
            return None;
        }
        let mut unmatched = self.entries.iter().filter(|entry| !entry.is_matched);
        let RecordedCall { callee, method, .. } = &unmatched.find(|entry| is_needed(entry))?.call;
        Some(format!(
            "`{method}` of `{callee}`, which an earlier attempt has made with other arguments or in another state"
        ))
    }

    /// The next record. `blamed` is the step whose failure the guest has passed on.
    fn calls(&self, blamed: Option<u32>) -> Vec<RecordedCall> {
        let effects = self.entries.iter().filter(|entry| entry.has_effect());
        let last_effect = effects.clone().filter_map(|entry| entry.step).max();
        // Callees that have all returned errors may be called again together.
        let successes = effects.filter(|entry| !matches!(entry.call.state, CallState::Failed(_)));
        let last_success = successes.filter_map(|entry| entry.step).max();
        // A call without an effect is recorded so that it does not count as new when it precedes one that has one.
        let has_effects = self.entries.iter().any(Entry::has_effect);
        let mut calls = Vec::new();
        for entry in &self.entries {
            let is_repeated = entry.calls().any(|call| call.repeats > 0);
            if entry.has_effect() || is_repeated || (has_effects && (entry.is_matched || self.unmatched > 0)) {
                let handled = match (entry.step, &entry.call.state) {
                    (Some(_), _) if entry.step == blamed => None,
                    (Some(_), CallState::Failed(failed)) if entry.step < last_success => Some(failed.code_only()),
                    (Some(_), _) if entry.step < last_effect && entry.failure.is_some() => entry.failure.clone(),
                    _ => entry.call.handled.clone(),
                };
                calls.push(RecordedCall {
                    handled,
                    ..entry.call.clone()
                });
                calls.extend(entry.nested.iter().map(|call| RecordedCall {
                    depth: call.depth.saturating_add(1),
                    ..call.clone()
                }));
            }
        }
        trim(&mut calls, RECORD_REPLY_LIMIT);
        calls
    }
}

impl Entry {
    fn new(call: RecordedCall, is_matched: bool) -> Entry {
        Entry {
            call,
            nested: Vec::new(),
            is_matched,
            before: None,
            step: None,
            failure: None,
        }
    }

    fn calls(&self) -> impl Iterator<Item = &RecordedCall> {
        [&self.call].into_iter().chain(&self.nested)
    }

    fn has_effect(&self) -> bool {
        self.calls().any(RecordedCall::has_effect)
    }

    /// The grains that a call with an effect has changed, and the undone callees on the way to them.
    fn changed(&self) -> impl Iterator<Item = &GrainName> {
        // Backwards, a call's caller is the next one with a lower depth.
        let mut depth = 0;
        let nested = self.nested.iter().rev().filter(move |call| {
            let counts = call.has_effect() || call.depth < depth;
            depth = if counts { call.depth } else { depth };
            counts
        });
        nested.chain([&self.call]).map(|call| &call.callee)
    }

    /// Whether an `activate` that runs again has to make the call again. An overflow may stand for its calls.
    fn binds_activate(&self) -> bool {
        self.has_effect() && (self.call.is_of_activate || self.call.state == CallState::Overflow)
    }

    /// Whether a retry has to make the call again.
    fn is_required(&self) -> bool {
        self.has_effect() && !self.call.is_of_activate
    }

    fn has_failed_with(&self, code: Code) -> bool {
        let failed = match &self.call.state {
            CallState::Failed(failed) => Some(failed),
            _ => self.failure.as_ref().or(self.call.handled.as_ref()),
        };
        failed.is_some_and(|failed| *failed.code == *code.as_str())
    }
}

/// Whether the same call or effect may succeed later. A trap counts, because a deploy or another call can end it.
fn is_transient(failure: &CallFailure) -> bool {
    use Code::{Internal, MemoryLimit, Trap, TurnTimeout, UpgradeFailed};
    match failure.aftermath.as_deref() {
        Some(Aftermath::Undone(verdict, _)) => matches!(verdict, Verdict::Transient(_) | Verdict::Trap),
        _ if failure.committed == Committed::Yes => false,
        _ => {
            let code = failure.code;
            code.is_retryable() || matches!(code, Trap | TurnTimeout | MemoryLimit | Internal | UpgradeFailed)
        }
    }
}

/// A repeat needs an ID of its own, or the callee would answer with the error that it has stored.
fn sent_id(id: CallId, repeats: u32) -> CallId {
    if repeats == 0 {
        return id;
    }
    let (mut sent, mut hasher) = ([0; 16], blake3::Hasher::new_derive_key("granary 2026 repeat of a call"));
    hasher.update(&id.0).update(&repeats.to_le_bytes());
    hasher.finalize_xof().fill(&mut sent);
    CallId(sent)
}

fn committed_state(result: &Result<Vec<u8>, CallFailure>, room: usize) -> CallState {
    match result {
        Ok(reply) => CallState::Returned((reply.len() <= room).then(|| reply[..].into())),
        Err(failure) if failure.code == Code::ReplyNotKept => CallState::Returned(None),
        Err(failure) if failure.detail.len() + failure.error.as_ref().map_or(0, Vec::len) > room => {
            CallState::Returned(None)
        }
        Err(failure) => CallState::Failed(recorded(failure)),
    }
}

fn recorded(failure: &CallFailure) -> Arc<RecordedError> {
    Arc::new(failure.into())
}

fn reply_not_kept() -> CallFailure {
    let detail = "an earlier attempt has made this call, but its reply was too large to be recorded";
    CallFailure {
        committed: Committed::Yes,
        ..CallFailure::before(Code::ReplyNotKept, detail)
    }
}
