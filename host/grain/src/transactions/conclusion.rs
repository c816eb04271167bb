//! The end of a method in a transaction: whether it stands, and then a callee's reply or the root's vote among its participants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::backoff::Backoff;
use granary_core::commit::Delta;
use granary_core::id::{CallId, GrainId, GrainName};
use granary_core::message::{Caller, NextRun, Request};
use granary_core::reply_table::{Outcome, Window};
use granary_core::system::{
    Abort, Aftermath, Branch, BranchReply, Encoding, Participant, RecordedError, RunHistory, TransactionRequest,
    TransactionVerb, Verdict,
};
use granary_core::time::Time;

use super::context::{Context, State};
use super::failures::{conflict, is_trap};
use super::messages::{ROUND_TIMEOUT, TransactionMessage, decode, request_all};
use crate::environment::Environment;
use crate::rules::Rule;
use crate::turn::TurnEnd;

const PAUSE: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_secs(1));
/// Pauses and runs of one request. They end a request that has no deadline, as in a test.
const PAUSE_LIMIT: u32 = 128;
const RUN_LIMIT: u32 = 1000;
/// After so many pauses, a delivery is retried like any that has failed, which operators can see.
const DELIVERY_PAUSE_LIMIT: u32 = 6;

/// What a turn in a transaction leaves to its activation.
#[derive(Debug)]
pub(crate) struct Conclusion {
    /// Whether the turn's changes are discarded, even if it has a value.
    pub(crate) is_undone: bool,
    pub(crate) next: Next,
    /// Frees the grains of a run that does not commit.
    pub(crate) release: Option<TransactionMessage>,
}

#[derive(Debug)]
pub(crate) enum Next {
    /// The request ends as its [`TurnEnd`] says.
    End,
    /// The same with an application error, which is the request's final outcome.
    Error,
    /// The turn's commit is the decision for these prepared participants.
    Decide(CallId, Arc<Vec<GrainName>>),
    /// The request runs again.
    Rerun(Box<Request>),
    /// A callee replies.
    Reply {
        reply: Vec<u8>,
        /// Whether the grain is held from now on.
        is_held: bool,
        /// The changes of a writing call that stands.
        changes: Option<Delta>,
    },
}

/// Applies the rule that an error undoes an atomic method. Also returns whether a value is sent although it is undone.
pub(crate) fn judge(context: &Context, request: &Request, end: TurnEnd) -> (TurnEnd, bool) {
    match end {
        TurnEnd::Done(Outcome::Value(value)) => {
            if !(context.is_atomic && request.may_commit() && is_failed_response(context, &value)) {
                return (TurnEnd::Done(Outcome::Value(value)), false);
            }
            match request.caller {
                Caller::Effect => (TurnEnd::Undone(failed_response()), false),
                _ => (TurnEnd::Done(Outcome::Value(value)), true),
            }
        }
        TurnEnd::Done(outcome) if context.is_atomic => {
            let mut failure = outcome.into_result().expect_err("values are matched above");
            failure.committed = Committed::No;
            (TurnEnd::Undone(failure), false)
        }
        end => (end, false),
    }
}

/// Why a method is undone although its value is sent.
pub(crate) fn failed_response() -> CallFailure {
    let detail = "it has responded with a status of 500 or above, or has left a webhook unrecorded";
    CallFailure::before(Code::GuestError, detail)
}

/// Frameworks turn exceptions into responses, and a webhook's sender repeats whatever is not recorded.
fn is_failed_response(context: &Context, value: &[u8]) -> bool {
    let status = || {
        let fields: BTreeMap<String, &serde_json::value::RawValue> = serde_json::from_slice(value).ok()?;
        fields.get("status")?.get().parse::<u16>().ok()
    };
    !context.state().open_webhooks.is_empty() || (context.is_handler && status().is_none_or(|status| status >= 500))
}

/// Replaces the end of a method whose run is aborted.
pub(crate) fn overrule(context: &Context, end: TurnEnd) -> TurnEnd {
    if let TurnEnd::Failed(failure) | TurnEnd::Refused(failure) = &end
        && failure.code.is_retryable()
    {
        context.abort(Abort::Refused, failure.clone());
    }
    match (context.check(), end) {
        (Ok(()), end) => end,
        (Err(failure), TurnEnd::Failed(_)) => TurnEnd::Failed(failure),
        (Err(failure), _) => TurnEnd::Undone(failure),
    }
}

/// How a callee's method has ended.
pub(crate) struct Called {
    pub(crate) result: Result<Vec<u8>, CallFailure>,
    /// Whether it has written, and that stands.
    pub(crate) stands: bool,
    /// The version of its grain's state; `None` for a stateless type.
    pub(crate) version: Option<u64>,
}

/// Returns a callee's encoded reply.
pub(crate) fn reply(context: &Context, env: &dyn Environment, branch: &Branch, called: Called) -> Vec<u8> {
    let Called {
        result,
        stands,
        version,
    } = called;
    let state = &mut *context.state();
    let (mut participants, mut reads) = (state.reached.clone(), std::mem::take(&mut state.reads));
    if !stands && Rule::UndoNestedCalls.holds() {
        // They stay held, because the error or value rests on their states.
        for (grain, participant) in &mut participants {
            let before = branch
                .participants
                .get(grain)
                .filter(|_| Rule::KeepEarlierCalls.holds());
            participant.calls = before.map_or(0, |before| before.calls);
        }
    }
    match version {
        Some(version) if branch.holds_callee => {
            let mut own = branch.callee.unwrap_or(Participant { calls: 0, version });
            own.calls += u32::from(stands);
            participants.insert(env.name().clone(), own);
        }
        version => reads.extend(version.map(|version| (env.id(), version))),
    }
    let reply = BranchReply {
        has_trapped: state.has_trapped || result.as_ref().is_err_and(is_trap),
        result: result.map(Box::from).map_err(|failure| RecordedError::from(&failure)),
        stands,
        abort: state.abort.as_ref().map(|(abort, _)| *abort),
        participants,
        reads,
        call_count: state.call_count,
    };
    reply.to_bytes()
}

/// Has a root's participants prepare, or else release and confirm that they were still held. Aborts the run unless all agree.
/// Returns whether it has asked them.
pub(crate) async fn vote(context: &Context, env: &dyn Environment, verb: TransactionVerb, deadline: Time) -> bool {
    let (id, participants, is_stale) = {
        let state = context.state();
        let Some((run, _)) = state.run.as_ref().filter(|_| state.abort.is_none()) else {
            return false;
        };
        (run.id, state.reached.clone(), !stale_reads(&state).is_empty())
    };
    if is_stale && Rule::ValidateReads.holds() {
        context.abort(Abort::Conflict, conflict());
        return false;
    }
    let requests = participants.iter().map(|(grain, it)| {
        let is_skipped = it.calls == 0 && !Rule::PrepareReaders.holds();
        let verb = if is_skipped { TransactionVerb::Release } else { verb };
        (
            grain,
            TransactionRequest {
                id,
                verb,
                calls: it.calls,
            },
        )
    });
    let until = deadline.min(env.time().plus_nanos(ROUND_TIMEOUT.as_nanos() as u64));
    let (votes, seen) = request_all(env, requests.collect(), until).await;
    for (grain, vote) in participants.keys().zip(votes) {
        match decode(vote) {
            Ok(true) => {}
            Ok(false) if verb == TransactionVerb::Release && !Rule::ConfirmRelease.holds() => {}
            Ok(false) => drop(context.abort(Abort::Conflict, conflict())),
            Err(failure) => drop(context.abort(Abort::Refused, context.on_failure(env, grain, deadline, failure))),
        }
    }
    let mut state = context.state();
    state.seen = state.seen.max(seen);
    true
}

/// The participants that have changed after the run had read them.
fn stale_reads(state: &State) -> Vec<GrainId> {
    let versions = BTreeMap::from_iter(state.reached.iter().map(|(grain, it)| (grain.id(), it.version)));
    let is_stale = |(grain, read): &&(GrainId, u64)| versions.get(grain).is_some_and(|joined| joined != read);
    state.reads.iter().filter(is_stale).map(|(grain, _)| *grain).collect()
}

/// A message for all grains that the method may hold, if there are any.
pub(crate) fn to_all(context: &Context, verb: TransactionVerb) -> Option<TransactionMessage> {
    let state = context.state();
    let unlisted = state
        .unanswered
        .iter()
        .filter(|grain| !state.reached.contains_key(grain));
    let grains = Vec::from_iter(state.reached.keys().chain(unlisted).cloned());
    Some(TransactionMessage {
        id: state.run.as_ref().filter(|_| !grains.is_empty())?.0.id,
        verb,
        grains: Arc::new(grains),
        after: None,
    })
}

/// Why and how an aborted root runs again, if it does.
pub(crate) fn next_run(
    context: &Context,
    env: &dyn Environment,
    history: &RunHistory,
    request: &Request,
) -> Option<(Abort, NextRun)> {
    let state = context.state();
    let abort = state.abort.as_ref()?.0;
    let mut history = state.run.as_ref().map_or(history, |(run, _)| &run.history).clone();
    let pause = match abort {
        Abort::Refused => return None,
        Abort::Conflict | Abort::Concurrent => Duration::ZERO,
        Abort::Blocked if !Rule::Pause.holds() => Duration::ZERO,
        Abort::Blocked | Abort::Unavailable => {
            let mut jitter = [0];
            env.fill_random(&mut jitter);
            history.pauses += 1;
            PAUSE.delay(history.pauses - 1) * (256 + u32::from(jitter[0])) / 512
        }
    };
    if abort == Abort::Blocked && Rule::Pause.holds() && Rule::RenewAge.holds() {
        history.arrived_ms = history.arrived_ms.max(env.wall_ms());
    }
    history.aborts += 1;
    history.held_reads.extend(stale_reads(&state));
    history.held_reads.sort();
    history.held_reads.dedup();
    // A run may have been blocked by one of its own concurrent reads.
    history.is_serial |= matches!(abort, Abort::Concurrent | Abort::Blocked) && Rule::SerialRerun.holds();
    let pause_limit = if request.caller == Caller::Effect {
        DELIVERY_PAUSE_LIMIT
    } else {
        PAUSE_LIMIT
    };
    let has_time = pause * 2 < env.time_left(request.deadline);
    let not_before = env.time().plus_nanos(pause.as_nanos() as u64);
    (has_time && history.pauses <= pause_limit && history.aborts <= RUN_LIMIT)
        .then_some((abort, NextRun { history, not_before }))
}

/// Tells a delivery, or a caller below one, whether a root's failure is worth a retry.
pub(crate) fn classify(context: &Context, request: &Request, end: &mut TurnEnd, retry_for: Window) -> Next {
    let (state, has_failed) = (context.state(), matches!(end, TurnEnd::Failed(_)));
    let (TurnEnd::Undone(failure) | TurnEnd::Failed(failure)) = end else {
        return Next::End;
    };
    let (is_delivery, is_recorded) = (request.caller == Caller::Effect, request.record.is_some());
    let verdict = match &state.abort {
        Some(_) if failure.code.is_retryable() => Verdict::Transient(retry_for.as_millis()),
        // The error may be what the guest has made of that trap.
        _ if has_failed || (state.has_trapped && (is_delivery || is_recorded)) => Verdict::Trap,
        _ => Verdict::Final,
    };
    let is_error = verdict == Verdict::Final && failure.code == Code::GuestError;
    if is_delivery || (is_recorded && !is_error) {
        failure.aftermath = Some(Box::new(Aftermath::Undone(verdict, Vec::new())));
    }
    if is_error { Next::Error } else { Next::End }
}

/// How many other grains the method has changed.
pub(crate) fn changed_grains(context: &Context) -> usize {
    context.state().reached.values().filter(|it| it.calls > 0).count()
}
