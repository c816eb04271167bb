//! What the commit of a step, or its failure, does to its task.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{
    DeadLetter, Edit, EventKind, Message, Progress, TRAP_LIMIT, Task, TaskEdit, TaskId, Tasks, WaitId,
};

use super::table::shortened;
use super::{StagedStep, StagedTasks, endings, replies, results, table};
use crate::deliveries::listing::without_arguments;
use crate::ledger::Ledger;
use crate::messages::lanes::backoff_ms;
use crate::requests::bodies;
use crate::rules::Rule;

/// `caller` is the task that waits for the turn's call. It is taken if that call has started a task.
pub(crate) fn accept_tasks(ledger: &mut Ledger, staged: StagedTasks, caller: &mut Option<(GrainName, WaitId)>) {
    if let Some((id, task)) = staged.called.zip(staged.created) {
        let needs_new_code = staged.queued == Some(None);
        let progress = Progress {
            order: ledger.next_number(),
            awaits_upgrade: staged.queued.is_some(),
            needs_new_code,
            due_ms: (staged.queued.flatten()).or((needs_new_code && caller.is_some()).then_some(ledger.wall_ms)),
            ..Progress::default()
        };
        let (method, callers) = (task.call.method.clone(), caller.take().into_iter().collect());
        table::edit_tasks(ledger, TaskEdit::Task(id, Some(Arc::new(Task { callers, ..task }))));
        table::edit_tasks(ledger, TaskEdit::Progress(id, Some(Arc::new(progress))));
        table::note(ledger, id, EventKind::Created, method, None);
    } else if let Some(id) = staged.called {
        caller
            .take()
            .into_iter()
            .for_each(|caller| replies::add_caller(ledger, id, caller));
    }
    staged.step.into_iter().for_each(|step| accept_step(ledger, step));
    for (task, signal) in staged.signals {
        let number = ledger.next_number();
        table::edit_tasks(
            ledger,
            TaskEdit::Signal(WaitId { task, number }, Some(Arc::new(signal))),
        );
        if table::has_ended_waits(ledger, task) {
            table::wake(ledger, task);
        }
    }
    staged.woken.into_iter().for_each(|id| table::wake(ledger, id));
}

fn accept_step(ledger: &mut Ledger, step: StagedStep) {
    let task = step.task;
    for ended in step.offered.iter().filter(|it| !step.withdrawn.contains(&it.wait)) {
        if Rule::ConsumeResults.holds() {
            results::remove_wait(ledger, ended.wait, Some(ended.at_ms));
        }
        ended
            .signal
            .into_iter()
            .for_each(|id| table::edit_tasks(ledger, TaskEdit::Signal(id, None)));
    }
    step.withdrawn
        .into_iter()
        .for_each(|id| endings::withdraw(ledger, id, true));
    let last_wait = step.waits.iter().map(|(id, _)| id.number).max().unwrap_or(0);
    for (id, mut wait) in step.waits {
        bodies::check_body_wait(ledger, id, &mut wait);
        table::edit_tasks(ledger, TaskEdit::Wait(id, Some(Arc::new(wait))));
    }
    let Some(tasks) = ledger.tasks() else { return };
    let sleeps = tasks.waits_of(task).filter(|(_, wait)| wait.is_timed());
    let (due_ms, is_at_restart) = (
        sleeps.map(|(_, it)| it.number).min(),
        tasks.restart_point(task).is_some(),
    );
    table::update(ledger, task, |progress| {
        (progress.revision, progress.is_live, progress.awaits_upgrade) = (step.revision, true, false);
        (progress.is_ready, progress.due_ms, progress.traps) = (false, due_ms, 0);
        // A restart would lose the cancellation.
        progress.pins = !is_at_restart || progress.is_cancelled;
        progress.steps += 1;
        progress.last_wait = progress.last_wait.max(last_wait);
    });
    if step.outcome.is_none() {
        ledger.unsynced_steps.push((task, None));
    }
    match step.outcome {
        Some(result) => endings::end_task(ledger, task, result, false),
        None if table::has_ended_waits(ledger, task) => table::wake(ledger, task),
        None => {}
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
            let is_awaited = table::task_of(ledger, id).is_some_and(|task| !task.callers.is_empty());
            let due_ms = is_awaited.then_some(ledger.wall_ms + backoff_ms(u32::MAX));
            table::update(ledger, id, |it| {
                (it.awaits_upgrade, it.needs_new_code, it.is_ready, it.due_ms) = (true, true, false, due_ms)
            });
        }
        return is_pinned;
    }
    if is_misfit && progress.steps == 0 {
        endings::end_task(ledger, id, Err(failure.clone().into()), false);
    } else if is_misfit || has_run && failure.code != Code::Overloaded {
        let (traps, wall_ms) = (progress.traps + 1, ledger.wall_ms);
        let pause_ms = if ledger.backs_off_after_traps {
            backoff_ms(traps)
        } else {
            0
        };
        let due_ms = (traps < TRAP_LIMIT && !is_misfit).then_some(wall_ms + pause_ms);
        table::update(ledger, id, |it| {
            (it.traps, it.due_ms, it.is_ready, it.awaits_upgrade) = (traps, due_ms, false, false)
        });
        match due_ms {
            Some(_) => table::note(
                ledger,
                id,
                EventKind::Trapped,
                Arc::default(),
                Some(&failure.to_string()),
            ),
            None => pause(ledger, id, failure),
        }
    } else {
        return false;
    }
    true
}

/// The dead letter puts the task into the index, the status and the alerts that operators already watch.
fn pause(ledger: &mut Ledger, id: TaskId, failure: &CallFailure) {
    let Some(task) = table::task_of(ledger, id) else { return };
    let message = Message {
        reply_to: Some(WaitId { task: id, number: 0 }),
        ..Arc::unwrap_or_clone(without_arguments(&task.call))
    };
    let advice = match failure.code {
        Code::Duplicate => "; to handle that in the task, claim the value with `ctx.claim` first",
        _ => "",
    };
    let dead = DeadLetter {
        sender: Some(message.target.clone()),
        message: Arc::new(message),
        schedule: None,
        code: failure.code.as_str().into(),
        detail: format!("task {id} is paused: {}{advice}", shortened(&failure.detail)).into(),
        at_ms: ledger.wall_ms,
    };
    let number = ledger.next_number();
    ledger.edit(Edit::DeadLetter(number, Some(Arc::new(dead))));
    table::update(ledger, id, |progress| progress.dead_letter = Some(number));
    table::note(
        ledger,
        id,
        EventKind::Paused,
        Arc::default(),
        Some(&failure.to_string()),
    );
}
