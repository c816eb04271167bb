//! What the commit of a step, or its failure, does to its task.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{
    EventKind, Message, Place, Progress, Standing, TRAP_LIMIT, Task, TaskEdit, TaskId, Tasks, Wait, WaitId, WaitKind,
    Withholding,
};

use super::table::shortened;
use super::{
    StagedStep, StagedTasks, backoff, cancellation, endings, groups, held, repeats, replies, reports, restarts,
    results, signals, streams, table,
};
use crate::deliveries::listing::without_arguments;
use crate::ledger::Ledger;
use crate::messages::lanes::backoff_ms;
use crate::requests::bodies;
use crate::rules::Rule;

/// `caller` is the task that waits for the turn's call. It is taken if that call has started a task.
pub(crate) fn accept_tasks(ledger: &mut Ledger, staged: StagedTasks, caller: &mut Option<(GrainName, WaitId)>) {
    if let Some((id, task)) = staged.called.zip(staged.created) {
        create(ledger, id, task, staged.place, caller.take());
    } else if let Some((id, caller)) = staged.called.and_then(|id| Some((id, caller.take()?))) {
        replies::add_caller(ledger, id, caller);
    }
    if let Some(id) = staged
        .called
        .filter(|id| ledger.tasks().is_some_and(|tasks| held::may_await_itself(tasks, *id)))
    {
        ledger.suspects.push(id);
    }
    if let Some((id, until_ms)) = staged.queued {
        hold_for_upgrade(ledger, id, until_ms, 0);
    }
    staged.step.into_iter().for_each(|step| accept_step(ledger, step));
    staged
        .signals
        .into_iter()
        .for_each(|signal| signals::accept_signal(ledger, signal));
    staged.woken.into_iter().for_each(|id| table::wake(ledger, id));
    signals::offer_shared(ledger);
}

fn create(ledger: &mut Ledger, id: TaskId, mut task: Task, place: Option<Place>, caller: Option<(GrainName, WaitId)>) {
    let progress = Progress {
        order: ledger.next_number(),
        standing: Standing {
            place,
            ..Standing::default()
        },
        ..Progress::default()
    };
    let (method, is_workflow) = (task.call.method.clone(), task.is_workflow);
    task.run
        .iter_mut()
        .for_each(|run| Arc::make_mut(run).parent = caller.clone());
    task.callers.extend(caller);
    table::edit_tasks(ledger, TaskEdit::Task(id, Some(Arc::new(task))));
    table::edit_tasks(ledger, TaskEdit::Progress(id, Some(Arc::new(progress))));
    table::note(ledger, id, EventKind::Created, method, None);
    if is_workflow {
        signals::keep_early(ledger);
    }
}

/// Lets a task start when no other pins the grain, or at `until_ms`. Without that, an awaited one is due after `pause_ms`
/// for the search for cycles.
fn hold_for_upgrade(ledger: &mut Ledger, id: TaskId, until_ms: Option<u64>, pause_ms: u64) {
    let is_awaited = table::task_of(ledger, id).is_some_and(|task| !task.callers.is_empty());
    let due_ms = until_ms.or(is_awaited.then_some(ledger.wall_ms + pause_ms));
    table::update(ledger, id, |it| {
        (it.awaits_upgrade, it.needs_new_code, it.is_ready, it.due_ms) = (true, until_ms.is_none(), false, due_ms)
    });
}

fn accept_step(ledger: &mut Ledger, mut step: StagedStep) {
    let task = step.task;
    let last_wait = step.waits.iter().map(|(id, _)| id.number).max().unwrap_or(0);
    let sent = streams::Sent::by(&step.waits);
    accept_waits(ledger, &mut step);
    let Some((tasks, (_, stored, _))) = ledger.tasks().and_then(|tasks| Some((tasks, tasks.entry(task)?))) else {
        return;
    };
    let due = |(_, wait): (_, &Arc<Wait>)| wait.is_timed().then_some(wait.number).or_else(|| backoff::due_ms(wait));
    let (due_ms, is_at_restart) = (
        tasks.waits_of(task).filter_map(due).min(),
        tasks.restart_point(task).is_some(),
    );
    let rules = stored.run.as_ref().map(|run| run.rules);
    if rules.is_some_and(|rules| rules != step.rules) {
        table::update_task(ledger, task, |it| {
            it.run.iter_mut().for_each(|run| Arc::make_mut(run).rules = step.rules)
        });
    }
    table::update(ledger, task, |progress| {
        (progress.revision, progress.is_live, progress.awaits_upgrade) = (step.revision, true, false);
        (progress.is_ready, progress.due_ms, progress.traps) = (false, due_ms, 0);
        // A restart would lose the cancellation.
        progress.pins = !is_at_restart || progress.is_cancelled;
        progress.steps += 1;
        progress.last_wait = progress.last_wait.max(last_wait);
        let standing = &mut progress.standing;
        (
            standing.withholding,
            standing.must_wait,
            standing.timeout_ms,
            standing.resume_ms,
        ) = Default::default();
        // A deploy may have changed the limit while the task was in line.
        standing
            .place
            .iter_mut()
            .for_each(|place| place.limit = step.limit.unwrap_or(place.limit));
    });
    let standing = table::progress_of(ledger, task)
        .map(|it| it.standing.clone())
        .unwrap_or_default();
    if let Some(place) = &standing.place {
        groups::fill_places(ledger, &place.group, place.limit);
    }
    if let Some(result) = step.outcome {
        return endings::end_task(ledger, task, result, false);
    }
    drop_request(ledger, task);
    if rules.is_some() && streams::review(ledger, task, sent, step.stream_drain_ms).is_break() {
        return;
    }
    ledger.unsynced_steps.push((task, None));
    if standing.report.is_some() {
        reports::review_stall(ledger, task);
    }
    if table::has_ended_waits(ledger, task) {
        table::wake(ledger, task);
    }
}

/// Frees the request of a handler that was queued. Nothing starts it again, and its body counts towards its user's allowance.
fn drop_request(ledger: &mut Ledger, id: TaskId) {
    let has_request = |task: Arc<Task>| task.is_handler() && !task.is_workflow && !task.call.args.is_empty();
    if table::task_of(ledger, id).is_some_and(has_request) {
        table::update_task(ledger, id, |task| {
            task.call = Arc::new(Message {
                on_behalf_of: task.call.on_behalf_of.clone(),
                ..Arc::unwrap_or_clone(without_arguments(&task.call))
            });
        });
    }
}

fn accept_waits(ledger: &mut Ledger, step: &mut StagedStep) {
    let left = step
        .offered
        .iter()
        .map(|ended| ended.wait)
        .chain(step.withdrawn.iter().copied());
    for wait in Vec::from_iter(left.filter_map(|id| table::wait_of(ledger, id).filter(|it| it.restart.is_some()))) {
        restarts::pass(ledger, step.task, &wait);
    }
    for ended in step.offered.iter().filter(|it| !step.withdrawn.contains(&it.wait)) {
        if Rule::ConsumeResults.holds() {
            results::remove_wait(ledger, ended.wait, Some(ended.at_ms));
        }
        ended
            .signal
            .into_iter()
            .for_each(|id| table::edit_tasks(ledger, TaskEdit::Signal(id, None)));
    }
    for (id, mut wait) in step.repeated.drain(..) {
        let end = wait.end.take();
        repeats::note_failure(ledger, id, &wait);
        table::set_wait(ledger, id, wait);
        end.into_iter()
            .for_each(|(_, result)| results::end_wait(ledger, id, Arc::unwrap_or_clone(result)));
    }
    step.withdrawn
        .iter()
        .for_each(|id| endings::withdraw(ledger, *id, true));
    restarts::keep_timeout(ledger, step.task, &mut step.waits);
    for (id, mut wait) in step.waits.drain(..) {
        bodies::check_body_wait(ledger, id, &mut wait);
        if wait.is_unsent() {
            repeats::note_failure(ledger, id, &wait);
        }
        table::set_wait(ledger, id, wait);
    }
}

/// Notes a step that was undone. Returns false if that changes nothing, because the host was at fault.
///
/// `is_behind` is whether the grain has yet to reach its type's current revision.
pub(crate) fn fail_step(
    ledger: &mut Ledger,
    id: TaskId,
    failure: &CallFailure,
    has_run: bool,
    is_behind: bool,
) -> bool {
    let (Some(progress), is_pinned) = (
        table::progress_of(ledger, id),
        ledger.tasks().is_some_and(Tasks::is_pinned),
    ) else {
        return false;
    };
    let is_misfit =
        !progress.is_live && matches!(failure.code, Code::UnknownMethod | Code::BadArguments | Code::Forbidden);
    if is_misfit && is_behind {
        if is_pinned {
            hold_for_upgrade(ledger, id, None, backoff_ms(u32::MAX));
        }
        return is_pinned;
    }
    if is_misfit && progress.steps == 0 {
        endings::end_task(ledger, id, Err(failure.clone().into()), false);
    } else if is_misfit || has_run && failure.code != Code::Overloaded {
        trap(ledger, id, &progress, failure, is_misfit);
    } else {
        return false;
    }
    true
}

fn trap(ledger: &mut Ledger, id: TaskId, progress: &Progress, failure: &CallFailure, is_misfit: bool) {
    let mut advice = match failure.code {
        Code::Duplicate => "; to handle that in the task, claim the value with `ctx.claim` first".to_owned(),
        _ => String::new(),
    };
    let withholding = progress.standing.withholding;
    let is_cancelling = matches!(withholding, Withholding::Passive | Withholding::All);
    if is_cancelling {
        table::note(
            ledger,
            id,
            EventKind::Trapped,
            Arc::default(),
            Some(&failure.to_string()),
        );
        let Err(wait) = cancellation::withhold_results(ledger, id, withholding) else {
            return;
        };
        advice = format!("; it can compensate only without the result of {wait}: cancel it with `--discard-results`");
    }
    let (traps, wall_ms) = (progress.traps + 1, ledger.wall_ms);
    let pause_ms = if ledger.backs_off_after_traps {
        backoff_ms(traps)
    } else {
        0
    };
    let due_ms = (traps < TRAP_LIMIT && !is_misfit && !is_cancelling).then_some(wall_ms + pause_ms);
    table::update(ledger, id, |it| {
        (it.traps, it.due_ms, it.is_ready, it.awaits_upgrade) = (traps, due_ms, false, false)
    });
    match table::task_of(ledger, id).filter(|_| due_ms.is_none()) {
        None => table::note(
            ledger,
            id,
            EventKind::Trapped,
            Arc::default(),
            Some(&failure.to_string()),
        ),
        Some(task) => {
            let detail = format!("is paused: {}{advice}", shortened(&failure.detail));
            let number = reports::add_letter(ledger, id, &task, failure.code.as_str(), &detail);
            table::update(ledger, id, |progress| progress.dead_letter = Some(number));
            let error = match is_cancelling {
                true => format!("{}: {}", &advice[2..], failure),
                false => failure.to_string(),
            };
            table::note(ledger, id, EventKind::Paused, Arc::default(), Some(&error));
        }
    }
    // This task may have been chosen among several whose conditions hold. Any step finds the next.
    table::wake_oldest(ledger, |tasks, id, _| {
        tasks.awaited(id).any(|wait| wait.kind == WaitKind::Condition)
    });
    signals::offer_shared(ledger);
}
