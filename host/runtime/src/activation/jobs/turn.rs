//! A request runs on its grain's instance, and leaves what it has changed.
//!
//! **Not here:** what a turn's end means for its grain (the machine), the guest's calls to other grains
//! ([`turn_calls`](super::turn_calls)).

use std::sync::Arc;

use granary_base::spans::{OpenSpan, SpanKind};
use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::guest::{Answer, FaultKind, LogLevel, TurnFailure};
use granary_core::id::{Lsn, Seq};
use granary_core::message::{Caller, Request, Work};
use granary_core::reply_table::Outcome;
use granary_grain::activation::TurnEnd;
use granary_grain::staged::TurnEffects;
use granary_grain::turn::rerun::Interruption;
use granary_schema::description::Contract;
use granary_wasm::Instance;

use super::admission::admit_soon;
use super::answer::{cause, turn_end, turn_failure};
use super::effects::Recorder;
use super::tasks::{self, Admitted, Guest, Plan};
use super::translate::translate;
use super::turn_calls::TurnCalls;
use super::{row, unheard};
use crate::activation::grain::Grain;
use crate::activation::memory::near_limit;
use crate::activation::resident_instance::ResidentInstance;

/// A turn that is over.
pub(in crate::activation) struct Turn {
    pub(in crate::activation) end: TurnEnd,
    /// The turn's changes, if they may stand.
    pub(in crate::activation) changes: Option<Delta>,
    /// The highest place in the log that the replies to the turn's calls rest on.
    pub(in crate::activation) seen: Lsn,
    /// The request, if it has to run again because its revision was replaced.
    pub(in crate::activation) rerun: Option<Box<Request>>,
}

/// Runs a request. `seq` is the grain's last commit, and `exists` whether it has a state. Returns `effects` with
/// those that the turn has added.
pub(in crate::activation) async fn run(
    grain: &Arc<Grain>,
    (seq, exists): (Seq, bool),
    resident: &mut ResidentInstance,
    mut request: Request,
    mut effects: TurnEffects,
) -> (Turn, TurnEffects) {
    resident.is_resting = false;
    grain.parts.metrics.turns.inc();
    let span = begin_span(grain, &mut request);
    let has_listener = effects.is_awaited || effects.step.is_some();
    let recorder = Recorder::new(&resident.deployment, &request, &mut effects);
    let calls = TurnCalls::new(grain, seq, (&request, &resident.deployment), recorder, !exists);
    let (may_commit, memory_before) = (request.may_commit(), resident.memory_bytes());
    let admitted = match admit_soon(grain, &request).await {
        Ok(()) if may_commit && calls.involves_tasks() => {
            Box::pin(tasks::admit(grain, &calls, request, &resident.deployment)).await
        }
        Ok(()) => translate(grain, request, &resident.deployment)
            .await
            .map(|request| Admitted::Runs(request, None)),
        Err(failure) => Err(failure),
    };
    let contract = &*resident.deployment.contract;
    let (mut end, rerun) = match admitted {
        Ok(Admitted::Runs(request, plan)) => {
            call(
                grain,
                &calls,
                (&mut resident.instance, contract),
                request,
                (plan, has_listener),
            )
            .await
        }
        Ok(Admitted::Refers(task)) => {
            let end = TurnEnd::Done(Outcome::Value(tasks::started(task)));
            (calls.conclude(end, None, contract), None)
        }
        Err(failure) => (TurnEnd::Refused(failure), None),
    };
    let mut effects = calls.take_effects().unwrap_or(effects);
    if may_commit && needs_row(resident, &end, &effects) {
        let evaluated = Box::pin(row::after_turn(
            grain,
            resident,
            (&mut effects, calls.id),
            calls.claimer(),
        ))
        .await;
        end = evaluated.map_or_else(
            |undone| calls.conclude(undone, None, &resident.deployment.contract),
            |()| end,
        );
    }
    drop(span);
    let changes = changes(grain, resident, &end, (may_commit, memory_before)).unwrap_or_else(|failure| {
        end = calls.conclude(TurnEnd::Failed(failure), None, &resident.deployment.contract);
        None
    });
    let seen = calls.seen();
    (
        Turn {
            end,
            changes,
            seen,
            rerun,
        },
        effects,
    )
}

/// Whether the commit of a turn that has ended like this has a row.
pub(super) fn needs_row(resident: &ResidentInstance, end: &TurnEnd, effects: &TurnEffects) -> bool {
    resident.deployment.contract.row.is_some() && matches!(end, TurnEnd::Done(_)) && !effects.deletes()
}

/// Captures what a turn has changed, if that may stand. After a failure the turn must be undone.
pub(super) fn changes(
    grain: &Grain,
    resident: &mut ResidentInstance,
    end: &TurnEnd,
    (may_commit, memory_before): (bool, u64),
) -> Result<Option<Delta>, CallFailure> {
    if !matches!(end, TurnEnd::Done(_)) {
        return Ok(None);
    }
    near_limit::note_growth(grain, memory_before, resident.memory_bytes());
    may_commit.then(|| resident.take_delta()).transpose().map_err(|error| {
        tracing::error!(grain = %grain.name, %error, "cannot capture a turn's changes; rolling it back");
        CallFailure::before(Code::Internal, "the turn could not be committed")
    })
}

/// Begins the span of a turn, if its request is traced.
pub(super) fn begin_span(grain: &Grain, request: &mut Request) -> Option<OpenSpan> {
    // A message has no call around its turn, so the turn's span says what it is.
    let method = match &request.work {
        Work::Call { method, .. } if request.caller == Caller::Effect => Some(method),
        _ => None,
    };
    let name = || method.map_or_else(|| "turn".to_owned(), |method| format!("{}.{method}", grain.name.kind));
    let spans = &grain.parts.spans;
    let mut span = spans.begin(request.id, &mut request.span, SpanKind::Internal, name)?;
    if let Some(method) = method {
        span.set_attribute("granary.type", grain.name.kind.as_str());
        span.set_attribute("granary.key", grain.name.key.as_str());
        span.set_attribute("granary.method", &**method);
    }
    Some(span)
}

/// Calls the request's method. Also returns the request if the turn has to be undone and run again.
///
/// `plan` is set if the turn involves tasks, and `has_listener` if a task learns how this delivery ends.
pub(super) async fn call(
    grain: &Grain,
    calls: &Arc<TurnCalls>,
    (instance, contract): (&mut Instance, &Contract),
    mut request: Request,
    (plan, has_listener): (Option<Plan>, bool),
) -> (TurnEnd, Option<Box<Request>>) {
    let Work::Call { method, args, .. } = &request.work else {
        unreachable!("the machine deletes without a turn");
    };
    let method = contract.current_name(method);
    let exact = contract.exact_args(method, args);
    let (id, args) = (request.id.to_string(), exact.as_ref().unwrap_or(args));
    let key = grain.name.key.as_str();
    // Boxed, to keep the future of every turn small.
    let activates_apart = calls.activates_apart || calls.is_new && matches!(plan, Some(Plan::Step(..)));
    let failed = match activates_apart {
        true => Box::pin(activate(calls, instance, key, &id)).await,
        false => None,
    };
    let has_activated = activates_apart && failed.is_none();
    let answer = match (failed, plan) {
        (Some(answer), _) => answer,
        (None, None) => instance.call(calls.clone(), key, &id, method, args).await,
        (None, Some(plan)) => {
            Box::pin(
                Guest {
                    calls,
                    instance,
                    key,
                    request_id: &id,
                }
                .run(plan, method, args),
            )
            .await
        }
    };
    let (cause, interruption) = (cause(&answer), calls.interruption());
    let end = match (&interruption, turn_end(answer)) {
        // A guest may trap on the failure that has interrupted it, so the instance is not used again.
        (Some(interruption), _) => {
            let failure = interruption.failure();
            let message = format!("`{method}` was undone: {}", failure.detail);
            grain
                .parts
                .records
                .note(&grain.name, request.id, LogLevel::Warn, message);
            TurnEnd::Failed(failure)
        }
        (None, Ok(end)) => calls.callee_traps.restore(calls.callee_statuses.restore(end)),
        (None, Err(failure)) if failure.did_not_run() => {
            let failure = CallFailure::before(Code::Overloaded, failure.to_string());
            // A refusal would keep the state that `activate` has made, and lose its effects and its record.
            match has_activated {
                true => TurnEnd::Failed(failure),
                false => TurnEnd::Refused(failure),
            }
        }
        (None, Err(failure)) => {
            grain.parts.metrics.failed_turns.inc();
            tracing::warn!(grain = %grain.name, %method, request = id, %failure, "turn failed; the grain's state is unchanged");
            let message = format!("`{method}` failed: {failure}");
            grain
                .parts
                .records
                .note(&grain.name, request.id, LogLevel::Error, message);
            TurnEnd::Failed(turn_failure(&failure))
        }
    };
    let end = calls.conclude(end, cause, contract);
    if request.caller == Caller::Effect {
        unheard::record(grain, method, (&request, has_listener), &end);
    }
    let Some(Interruption::Rerun(rerun)) = interruption else {
        return (end, None);
    };
    request.rerun = Some(rerun);
    (end, Some(Box::new(request)))
}

/// Has the guest create its state, by calling a method that cannot exist. Returns the answer if that has failed.
async fn activate(
    calls: &Arc<TurnCalls>,
    instance: &mut Instance,
    key: &str,
    id: &str,
) -> Option<Result<Answer, TurnFailure>> {
    calls.set_activating(true);
    let answer = instance.call(calls.clone(), key, id, "", b"[]").await;
    calls.set_activating(false);
    match &answer {
        Ok(Err(fault)) if fault.kind == FaultKind::UnknownMethod => None,
        Ok(Ok(_)) => None,
        _ => Some(answer),
    }
}
