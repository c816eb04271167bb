//! Starts a task's method again: on new code at a restart point, or when an operator reruns it.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    EventKind, Message, Progress, TASK_LIMIT, Task, TaskId, TaskRerun, TaskRun, Wait, WaitId, WaitKind, Withholding,
};

use super::staged::full;
use super::{endings, repeats, reports, table};
use crate::ledger::Ledger;
use crate::rules::Rule;

/// Queues the tasks that wait at restart points, for the commit that moves the grain to other code.
pub(crate) fn restart_tasks(ledger: &mut Ledger) {
    let live = ledger
        .tasks()
        .into_iter()
        .flat_map(|tasks| tasks.unfinished())
        .filter(|(.., it)| it.is_live);
    for (id, method) in Vec::from_iter(live.map(|(id, task, _)| (id, task.call.method.clone()))) {
        if let Some(due_ms) = rewind(ledger, id) {
            endings::release_waits(ledger, id, false, endings::PARENT_RUNS_AGAIN);
            drop_function(ledger, id, due_ms);
            table::note(ledger, id, EventKind::Restarted, method, None);
        }
    }
}

/// Lets the upgrade drop the tasks whose restart point is a sleep that has just won its race. Until now another
/// wait could have ended first, which the restarted method would have missed.
pub(crate) fn unpin_due(ledger: &mut Ledger) {
    let (Some(tasks), wall_ms) = (ledger.tasks(), ledger.wall_ms) else {
        return;
    };
    let is_due = |id: &TaskId| {
        let (_, task, progress) = tasks.entry(*id)?;
        let first = tasks.waits.get(&tasks.ended_waits(*id, wall_ms).first()?.wait)?;
        let has_won = first.kind == WaitKind::Sleep && tasks.marked_wait(*id) == Some(first);
        let is_undisturbed = progress.pins && !progress.is_ready && !progress.is_cancelled && progress.traps == 0;
        Some(has_won && is_undisturbed && !table::has_earlier_rules(task))
    };
    let due = tasks
        .by_due
        .iter()
        .take_while(|(due_ms, ..)| *due_ms <= wall_ms)
        .map(|(.., id)| *id);
    for id in Vec::from_iter(due.filter(|id| is_due(id) == Some(true))) {
        table::update(ledger, id, |progress| progress.pins = false);
    }
}

/// Has a task remember the arguments of a restart point that a step has left.
pub(super) fn pass(ledger: &mut Ledger, id: TaskId, wait: &Wait) {
    let has_come = wait.kind != WaitKind::Sleep || wait.number <= ledger.wall_ms;
    if has_come && wait.restart.is_some() && table::task_of(ledger, id).is_some_and(|task| task.run.is_some()) {
        set_call(ledger, id, wait.restart.as_deref());
    }
}

/// Lets the first timer among a restarted task's new waits end no later than the one that it replaces.
pub(super) fn keep_timeout(ledger: &Ledger, id: TaskId, waits: &mut [(WaitId, Wait)]) {
    let timeout_ms =
        table::progress_of(ledger, id).and_then(|it| it.standing.timeout_ms.filter(|_| it.standing.must_wait));
    let timers = waits
        .iter_mut()
        .map(|(_, it)| it)
        .filter(|it| it.kind == WaitKind::Sleep);
    if let Some((timeout_ms, first)) = timeout_ms.zip(timers.min_by_key(|it| it.number)) {
        first.number = first.number.min(timeout_ms);
    }
}

/// If a task could start again without repeating anything, gives it the arguments for that, and returns when it would.
pub(super) fn rewind(ledger: &mut Ledger, id: TaskId) -> Option<u64> {
    let (_, task, progress) = ledger.tasks()?.entry(id)?;
    if !progress.is_live {
        let is_sleeping = progress.steps > 0 && !progress.awaits_upgrade;
        return progress.due_ms.filter(|_| is_sleeping).or(Some(ledger.wall_ms));
    }
    let point = ledger.tasks()?.marked_wait(id)?.clone();
    let must_wait = point.kind != WaitKind::Sleep && !table::has_earlier_rules(task);
    let timers = ledger
        .tasks()?
        .awaited(id)
        .filter(|it| must_wait && it.kind == WaitKind::Sleep);
    let timeout_ms = timers.map(|it| it.number).min();
    set_call(ledger, id, point.restart.as_deref());
    table::update(ledger, id, |it| {
        (it.standing.must_wait, it.standing.timeout_ms) = (must_wait, timeout_ms)
    });
    Some(if point.kind == WaitKind::Sleep {
        point.number
    } else {
        ledger.wall_ms
    })
}

fn set_call(ledger: &mut Ledger, id: TaskId, call: Option<&Message>) {
    let Some(call) = call else { return };
    table::update_task(ledger, id, |task| {
        task.first_call = task.is_workflow.then(|| task.first_call().clone());
        task.call = Arc::new(Message {
            on_behalf_of: task.call.on_behalf_of.clone(),
            ..call.clone()
        });
    });
}

fn drop_function(ledger: &mut Ledger, id: TaskId, due_ms: u64) {
    table::unpause(ledger, id);
    table::update(ledger, id, |progress| {
        (
            progress.is_live,
            progress.pins,
            progress.is_ready,
            progress.standing.is_drained,
        ) = Default::default();
        progress.due_ms = Some(due_ms);
        if Rule::FreshWaitIds.holds() {
            progress.wait_base = progress.last_wait;
        }
    });
}

/// `is_held` is whether tasks keep the grain from its type's current revision.
pub(crate) fn rerun(ledger: &mut Ledger, request: &TaskRerun, is_held: bool) -> Result<(), CallFailure> {
    let id = request.id;
    let (task, progress) = (table::task_of(ledger, id).zip(table::progress_of(ledger, id)))
        .ok_or_else(|| CallFailure::before(Code::UnknownTask, format!("the grain has no task {id}")))?;
    check_rerun(ledger, request, &task, &progress)?;
    let has_ended = progress.end.is_some();
    if is_held && !has_ended && task.callers.iter().any(|(grain, _)| *grain == task.call.target) {
        let detail = format!(
            "cannot rerun task {id}, because the task that awaits it keeps their grain on the old code: rerun or kill that one"
        );
        return Err(CallFailure::before(Code::PreconditionFailed, detail));
    }
    let resume_ms = if has_ended {
        progress.standing.resume_ms
    } else {
        rewind(ledger, id)
    };
    let due_ms = resume_ms.unwrap_or(0).max(ledger.wall_ms);
    if !has_ended {
        repeats::drop_unsent(ledger, id);
        endings::release_waits(ledger, id, true, endings::PARENT_RUNS_AGAIN);
    }
    reports::remove_report(ledger, id);
    let given = request.args.clone().map(|args| Message {
        args,
        revision: request.revision,
        ..Message::clone(&task.call)
    });
    set_call(ledger, id, given.as_ref());
    table::update_task(ledger, id, |task| {
        task.run.get_or_insert_with(Arc::<TaskRun>::default);
        // They have had their replies.
        task.callers.retain(|_| !has_ended);
    });
    drop_function(ledger, id, due_ms);
    let place = progress.standing.place.as_ref().filter(|_| has_ended);
    let is_in_line = place
        .zip(ledger.tasks())
        .is_some_and(|(it, tasks)| tasks.groups.is_full(&it.group, it.limit));
    let is_awaited = !has_ended && !task.callers.is_empty();
    // At the end of the line, because those in it have not had their turn yet.
    let order = if is_in_line {
        ledger.next_number()
    } else {
        progress.order
    };
    table::update(ledger, id, |it| {
        (it.end, it.order, it.is_cancelled) = (None, order, false);
        (it.standing.withholding, it.standing.resume_ms) = (Withholding::Nothing, Some(due_ms));
        it.standing.must_wait &= !request.repeats_effects && resume_ms.is_some();
        if let Some(place) = it.standing.place.as_mut().filter(|_| has_ended) {
            place.since_ms = (!is_in_line).then_some(due_ms);
        }
        // If no other task pins the grain, this commit releases it again.
        (it.awaits_upgrade, it.needs_new_code) = (is_held && !is_in_line, is_held && !is_in_line);
        // One that is awaited stays due, for the search for cycles.
        it.due_ms.take_if(|_| is_in_line || is_held && !is_awaited);
    });
    table::note(ledger, id, EventKind::Rerun, task.call.method.clone(), None);
    Ok(())
}

fn check_rerun(ledger: &Ledger, request: &TaskRerun, task: &Task, progress: &Progress) -> Result<(), CallFailure> {
    let (id, tasks) = (request.id, ledger.tasks().expect("the grain has this task"));
    let has_failed = progress.end.as_ref().is_some_and(|(_, result)| result.is_err());
    let is_untouched = match has_failed {
        true => progress.standing.resume_ms.is_some(),
        false => !progress.is_live || tasks.marked_wait(id).is_some(),
    };
    let why = match () {
        () if !has_failed && !progress.is_stalled() => {
            format!(
                "it is {}, and only one that is stalled, paused or has failed can run again",
                progress.state(ledger.wall_ms).as_str()
            )
        }
        () if task.run.as_ref().is_some_and(|run| run.is_handler) => {
            "it is an HTTP handler, whose client has to repeat the request".into()
        }
        () if task.call.args.is_empty() && request.args.is_none() => {
            "its arguments were not kept: give them with `--args`".into()
        }
        () if has_failed && tasks.unfinished.len() >= TASK_LIMIT => {
            return Err(full(format!("the grain already has {TASK_LIMIT} unfinished tasks")));
        }
        () if request.repeats_effects => return Ok(()),
        () if !is_untouched => {
            "it would repeat its calls, requests and changes since its start or last restart point, under \
                                new idempotency keys: confirm that with `--repeat-effects`"
                .into()
        }
        () if has_failed && !task.callers.is_empty() => {
            "the task that awaited it has already acted on its failure: confirm with `--repeat-effects`".into()
        }
        () => return Ok(()),
    };
    Err(CallFailure::before(
        Code::PreconditionFailed,
        format!("cannot rerun task {id}, because {why}"),
    ))
}
