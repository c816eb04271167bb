//! Runs one method within a turn: admits it, calls the guest, concludes how it has ended, and evaluates the row.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{Answer, FaultKind, TurnFailure};
use granary_core::id::{Lsn, Seq};
use granary_core::message::{Caller, Request, Work};
use granary_core::reply_table::Outcome;
use granary_core::system::Abort;

use super::answer::{cause, turn_end, turn_failure};
use super::host::Imports;
use super::rerun::Interruption;
use super::scope::Scope;
use super::translate::{is_native, translate};
use crate::blobs::urls;
use crate::deployed::Deployed;
use crate::environment::{Environment, Guest};
use crate::report::Report;
use crate::rows::evaluation;
use crate::staged::TurnEffects;
use crate::tasks::admission;
use crate::tasks::admission::{Admitted, Plan};
use crate::tasks::guest::{TaskGuest, started};
use crate::transactions::conclusion;
use crate::transactions::context::Context;
use crate::turn::TurnEnd;

/// A turn in progress. Most call one method, and a batch of WebSocket frames calls one for each frame.
pub(crate) struct Turn<'a, G> {
    pub(crate) env: &'a Arc<dyn Environment>,
    pub(crate) running: &'a Arc<Deployed>,
    pub(crate) guest: &'a mut G,
    /// The grain's last commit.
    pub(crate) seq: Seq,
    /// Whether this turn would create the grain's state.
    pub(crate) is_new: bool,
    pub(crate) effects: &'a mut TurnEffects,
    /// The highest position in the log that a reply to its calls rests on.
    pub(crate) seen: Lsn,
    /// Whether it has called a method that may write.
    pub(crate) has_written: bool,
    /// Its request, if that has to run again because the revision was replaced.
    pub(crate) rerun: Option<Box<Request>>,
    /// Those of its last method.
    pub(crate) imports: Option<Arc<Imports>>,
    /// Its request, if its last method has run in a transaction.
    pub(crate) request: Option<Box<Request>>,
    /// Whether its changes are undone even if it ends with a value.
    pub(crate) is_discarded: bool,
}

impl<G: Guest> Turn<'_, G> {
    pub(crate) async fn run_method(&mut self, request: Box<Request>) -> TurnEnd {
        let (env, running, may_commit) = (self.env, self.running, request.may_commit());
        let has_listener = self.effects.is_awaited || self.effects.step.is_some();
        let involves_tasks = may_commit && (running.contract.tasks.is_some() || self.effects.step.is_some());
        let bound = urls::completed_by(&request).map_or(Ok(()), |upload| self.effects.bind_upload(upload));
        let imports = Imports::new(Scope::new(env, running, &request), self.seq, &request, self.effects);
        // Boxed here and below, to keep the future of every turn small.
        let admitted = match involves_tasks {
            true => Box::pin(admission::admit(&imports, request, self.is_new)).await,
            false if is_native(&request, running) => Ok(Admitted::Runs(request, None)),
            false => (Box::pin(translate(&**env, request, running)).await).map(|it| Admitted::Runs(it, None)),
        };
        self.request = None;
        let mut end = match bound
            .and(admitted)
            .and_then(|admitted| enter_transaction(&imports, admitted))
        {
            Ok(Admitted::Runs(request, plan)) => self.call(&imports, request, plan, has_listener).await,
            Ok(Admitted::Refers(task)) => {
                let end = TurnEnd::Done(Outcome::Value(started(task)));
                imports.calls().conclude(end, None, &running.contract)
            }
            Err(failure) => TurnEnd::Refused(failure),
        };
        imports.return_effects(self.effects);
        let commits = may_commit && matches!(end, TurnEnd::Done(_)) && !self.is_discarded;
        if commits
            && (running.contract.row.is_some() || self.effects.committed_row().is_some())
            && !self.effects.deletes()
            && let Err(undone) = Box::pin(evaluation::after_method(&imports.scope, self.guest, self.effects)).await
        {
            end = imports.calls().conclude(undone, None, &running.contract);
        }
        {
            let calls = imports.calls();
            (self.seen, self.has_written) = (self.seen.max(calls.seen), self.has_written || calls.has_written);
        }
        self.has_written |= imports.scope.transaction().is_some_and(Context::has_participants);
        self.imports = Some(imports);
        end
    }

    /// Whether a turn that has ended in this way must leave no trace in the memory. What a read changes stays there.
    pub(super) fn is_undone(&self, end: &TurnEnd, may_commit: bool) -> bool {
        self.is_discarded || matches!(end, TurnEnd::Failed(_)) || (may_commit && matches!(end, TurnEnd::Undone(_)))
    }

    /// Captures the changes of a turn whose methods have ended well, or else fails it.
    pub(super) fn keep_changes(&mut self, end: TurnEnd, may_commit: bool) -> TurnEnd {
        let stands = matches!(end, TurnEnd::Done(_)) && !self.is_discarded;
        let Some(Err(failure)) = stands.then(|| self.guest.keep_changes(may_commit)) else {
            return end;
        };
        match &self.imports {
            Some(imports) => (imports.calls()).conclude(TurnEnd::Failed(failure), None, &self.running.contract),
            None => TurnEnd::Failed(failure),
        }
    }

    /// `plan` is set if the method involves tasks, and `has_listener` if a task learns how this delivery ends.
    async fn call(
        &mut self,
        imports: &Arc<Imports>,
        mut request: Box<Request>,
        plan: Option<Plan>,
        has_listener: bool,
    ) -> TurnEnd {
        let Work::Call { method, args, .. } = &request.work else {
            unreachable!("the activation deletes without a turn");
        };
        let (env, contract) = (&**self.env, &*self.running.contract);
        let method = contract.current_name(method);
        let exact = contract.exact_args(method, args);
        let mut digits = [0; 32];
        let (id, args) = (request.id.to_hex(&mut digits), exact.as_ref().unwrap_or(args));
        let key = env.name().key.as_str();
        let transaction = imports.scope.transaction();
        let is_atomic_read = !request.may_commit() && transaction.is_some_and(|it| it.is_atomic);
        self.is_discarded = self.is_new && is_atomic_read;
        let activates_apart = self.is_new
            && (is_atomic_read
                || matches!(plan, Some(Plan::Step(..)))
                || imports.calls().activates_apart(contract, &request));
        let failed = match activates_apart {
            true => Box::pin(activate(imports, self.guest, key, id)).await,
            false => None,
        };
        let has_activated = activates_apart && failed.is_none();
        let answer = match (failed, plan) {
            (Some(answer), _) => answer,
            (None, None) if is_atomic_read && !contract.description.stateless => {
                Box::pin(read_only(imports, self.guest, id, method, args)).await
            }
            (None, None) => self.guest.call(imports.clone(), key, id, method, args).await,
            (None, Some(plan)) => Box::pin(TaskGuest::new(imports, self.guest, id).run(plan, method, args)).await,
        };
        let (calls, cause) = (imports.calls(), cause(&answer));
        let end = match (&calls.overtaking.interruption, turn_end(answer)) {
            // That trap is no fault of the guest's.
            (None, Err(_)) if let Some(Err(failure)) = transaction.map(Context::check) => TurnEnd::Failed(failure),
            // A guest may trap on the failure that has interrupted it, so the instance is not used again.
            (Some(interruption), _) => {
                let failure = &interruption.failure();
                env.report(request.id, Report::Interrupted { method, failure });
                TurnEnd::Failed(failure.clone())
            }
            (None, Ok(end)) => calls.restore(end),
            // A refusal would keep the state that `activate` has made, and lose its effects and its record.
            (None, Err(failure)) if failure.did_not_run() => match has_activated {
                true => TurnEnd::Failed(CallFailure::before(Code::Overloaded, failure.to_string())),
                false => TurnEnd::Refused(CallFailure::before(Code::Overloaded, failure.to_string())),
            },
            (None, Err(ref failure)) => {
                env.report(request.id, Report::Trapped { method, failure });
                TurnEnd::Failed(turn_failure(failure))
            }
        };
        let end = calls.conclude(end, cause, contract);
        if let Some(transaction) = transaction.filter(|_| calls.overtaking.interruption.is_none()) {
            let (end, is_discarded) = conclusion::judge(transaction, &request, end);
            (self.request, self.is_discarded) = (Some(request), self.is_discarded || is_discarded);
            return conclusion::overrule(transaction, end);
        }
        report_delivery(env, &request, method, has_listener, &end);
        if let Some(Interruption::Rerun(rerun)) = &calls.overtaking.interruption {
            request.rerun = Some(rerun.clone());
            self.rerun = Some(request);
        }
        end
    }
}

pub(super) fn report_delivery(
    env: &dyn Environment,
    request: &Request,
    method: &str,
    has_listener: bool,
    end: &TurnEnd,
) {
    if request.caller == Caller::Effect {
        let caller = &request.identity;
        env.report(
            request.id,
            Report::Delivered {
                method,
                caller,
                has_listener,
                end,
            },
        );
    }
}

/// Has an admitted method begin or join a transaction, if it is one that does.
fn enter_transaction(imports: &Imports, admitted: Admitted) -> Result<Admitted, CallFailure> {
    if let Admitted::Runs(request, None | Some(Plan::Ordinary | Plan::Signal(..))) = &admitted
        && let Some(context) = Context::of(&imports.scope.running.contract, request)?
    {
        imports.scope.transaction.get_or_init(|| context);
        imports.calls().enter_transaction();
    }
    Ok(admitted)
}

/// Calls an atomic read method, which fails if it is seen to change the state.
async fn read_only(
    imports: &Arc<Imports>,
    guest: &mut impl Guest,
    id: &str,
    method: &str,
    args: &[u8],
) -> Result<Answer, TurnFailure> {
    let unsaved =
        |failure: CallFailure| TurnFailure::Abi(format!("cannot save the state to check a read: {}", failure.detail));
    let before = guest.saved_state().await.map_err(unsaved)?;
    let answer = guest
        .call(imports.clone(), imports.scope.env.name().key.as_str(), id, method, args)
        .await?;
    if before.is_some()
        && let after @ Some(_) = guest.saved_state().await.map_err(unsaved)?
        && after != before
        && let Some(transaction) = imports.scope.transaction()
    {
        let detail = format!(
            "the read method `{method}` has changed the grain's state: work on a copy, or make it a writing method"
        );
        transaction.abort(Abort::Refused, CallFailure::before(Code::EffectNotAllowed, detail));
    }
    Ok(answer)
}

/// Has the guest create its state, by calling a method that cannot exist. Returns the answer if that has failed.
async fn activate(
    imports: &Arc<Imports>,
    guest: &mut impl Guest,
    key: &str,
    id: &str,
) -> Option<Result<Answer, TurnFailure>> {
    imports.calls().set_activating(true);
    let is_dry_run = !imports.scope.may_commit && imports.scope.transaction().is_some();
    imports.scope.is_dry_run.store(is_dry_run, Ordering::Relaxed);
    let answer = guest.call(imports.clone(), key, id, "", b"[]").await;
    imports.calls().set_activating(false);
    imports.scope.is_dry_run.store(false, Ordering::Relaxed);
    match &answer {
        Ok(Err(fault)) if fault.kind == FaultKind::UnknownMethod => None,
        Ok(Ok(_)) => None,
        _ => Some(answer),
    }
}
