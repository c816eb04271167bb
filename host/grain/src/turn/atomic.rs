//! Ends a turn whose last method has run in a transaction. The rules are in [`conclusion`].

use granary_core::message::{Caller, Request, Work};
use granary_core::system::{Branch, TransactionVerb};

use super::answer::result_alone;
use super::method::{Turn, report_delivery};
use super::scope::Scope;
use crate::environment::Guest;
use crate::report::Report;
use crate::sockets::batch;
use crate::transactions::conclusion::{self, Called, Conclusion, Next};
use crate::transactions::context::{Context, Role};
use crate::turn::TurnEnd;

/// Whether there is nothing to conclude, as for most calls: the method has returned a value to a client without calling anybody.
pub(super) fn is_ordinary(turn: &Turn<'_, impl Guest>, request: &Request, end: &TurnEnd) -> bool {
    let context = turn.imports.as_ref().and_then(|imports| imports.scope.transaction());
    matches!(end, TurnEnd::Done(_))
        && request.caller == Caller::Outside
        && request.record.is_none()
        && !turn.is_discarded
        && !batch::is_batch(request)
        && context.is_some_and(Context::is_alone)
}

/// Returns no conclusion if the turn ends like any other. `version` is that of the grain's state.
pub(super) async fn conclude(
    turn: &mut Turn<'_, impl Guest>,
    mut request: Box<Request>,
    version: Option<u64>,
    end: TurnEnd,
) -> (TurnEnd, Option<Box<Conclusion>>) {
    let imports = turn.imports.clone().expect("a method has run");
    let context = imports
        .scope
        .transaction()
        .expect("only a transaction keeps its request");
    let end = conclusion::overrule(context, end);
    let (mut end, mut conclusion) = match &context.role {
        Role::Callee(branch) => reply(turn, &imports.scope, branch, version, end),
        Role::Root(_) | Role::Stateless => decide(turn, &imports.scope, end).await,
    };
    turn.seen = turn.seen.max(context.seen());
    if let Role::Root(history) = &context.role
        && let Some((abort, next_run)) = conclusion::next_run(context, &**turn.env, history, &request)
    {
        turn.env.report(request.id, Report::Rerun(abort));
        request.next_run = Some(Box::new(next_run));
        conclusion.next = Next::Rerun(request);
        return (end, Some(Box::new(conclusion)));
    }
    if batch::is_batch(&request) {
        batch::end_transaction(&imports.scope, context, &mut end);
    }
    if matches!(conclusion.next, Next::End) {
        conclusion.next = conclusion::classify(context, &request, &mut end, turn.running.contract.retry_for);
    }
    report(turn, context, &request, &conclusion.next, &end);
    let is_ordinary = matches!(conclusion.next, Next::End) && !conclusion.is_undone && conclusion.release.is_none();
    (end, (!is_ordinary).then(|| Box::new(conclusion)))
}

fn reply(
    turn: &mut Turn<'_, impl Guest>,
    scope: &Scope,
    branch: &Branch,
    version: Option<u64>,
    end: TurnEnd,
) -> (TurnEnd, Conclusion) {
    let context = scope.transaction().expect("a callee is in a transaction");
    let end = turn.keep_changes(end, scope.may_commit);
    let is_aborted = context.check().is_err();
    let is_undone = is_aborted || turn.is_undone(&end, scope.may_commit);
    let stands = scope.may_commit && !is_undone && matches!(end, TurnEnd::Done(_));
    let result = result_alone(end.clone(), scope.may_commit);
    let next = Next::Reply {
        reply: conclusion::reply(
            context,
            &*scope.env,
            branch,
            Called {
                result,
                stands,
                version,
            },
        ),
        is_held: branch.holds_callee && !is_aborted,
        changes: stands.then(|| turn.guest.take_changes()).flatten(),
    };
    // The root may have stopped listening, and would not learn of the grains below this one.
    let release = is_aborted
        .then(|| conclusion::to_all(context, TransactionVerb::Release))
        .flatten();
    (
        end,
        Conclusion {
            is_undone,
            next,
            release,
        },
    )
}

async fn decide(turn: &mut Turn<'_, impl Guest>, scope: &Scope, end: TurnEnd) -> (TurnEnd, Conclusion) {
    let context = scope.transaction().expect("a root is in a transaction");
    let commits = scope.may_commit && !turn.is_discarded && matches!(end, TurnEnd::Done(_));
    let verb = if commits {
        TransactionVerb::Prepare
    } else {
        TransactionVerb::Release
    };
    let has_voted = context.has_participants()
        && Box::pin(conclusion::vote(context, &*scope.env, verb, scope.callees_deadline())).await;
    // Only after the vote, because kept changes cannot be undone in place.
    let end = turn.keep_changes(conclusion::overrule(context, end), scope.may_commit);
    let is_undone = context.check().is_err() || turn.is_undone(&end, scope.may_commit);
    let to_all = |verb| conclusion::to_all(context, verb);
    let (next, release) = match (has_voted, commits, is_undone) {
        (true, true, false) => (
            to_all(TransactionVerb::Commit).map_or(Next::End, |it| Next::Decide(it.id, it.grains)),
            None,
        ),
        (true, true, true) => (Next::End, to_all(TransactionVerb::Abort)),
        (true, false, _) => (Next::End, None),
        (false, ..) => (Next::End, to_all(TransactionVerb::Release)),
    };
    (
        end,
        Conclusion {
            is_undone,
            next,
            release,
        },
    )
}

fn report(turn: &Turn<'_, impl Guest>, context: &Context, request: &Request, next: &Next, end: &TurnEnd) {
    let Work::Call { method, .. } = &request.work else {
        return;
    };
    let (env, method) = (&**turn.env, turn.running.contract.current_name(method));
    if let Next::Decide(_, grains) = next {
        env.report(
            request.id,
            Report::Decided {
                method,
                participants: grains.len(),
            },
        );
    }
    let failure = match end {
        TurnEnd::Undone(failure) => Some(failure),
        TurnEnd::Done(_) if turn.is_discarded => Some(&conclusion::failed_response()),
        _ => None,
    };
    if let Some(failure) = failure
        && request.may_commit()
        && context.check().is_ok()
        && (!turn.effects.is_empty() || conclusion::changed_grains(context) > 0)
    {
        env.report(request.id, Report::Reverted { method, failure });
    }
    report_delivery(env, request, method, turn.effects.is_awaited, end);
}
