//! How a task ends or starts again, and when its result expires.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    EventKind, Message, TASK_BYTE_LIMIT, Task, TaskEdit, TaskError, TaskId, TaskResult, Tasks, Wait, WaitId, WaitKind,
};

use super::table::{error_text, label};
use super::{replies, results, table};
use crate::deliveries::listing::without_arguments;
use crate::ledger::Ledger;
use crate::requests::{bodies, pending};
use crate::rules::Rule;

/// Ended tasks per grain. Beyond this, results expire early.
const ENDED_LIMIT: usize = 10_000;
/// Bytes of an ended task's arguments that are not worth an edit to remove them.
const KEPT_ARGUMENTS: usize = 256;
/// How long a result stays although the table is large, or its grain is deleted. Its caller has fetched it by then.
const RESULT_LEAST_MS: u64 = 60_000;

/// Gives a task its result. Its calls go on, and so do its requests unless it `is_killed`.
pub(crate) fn end_task(ledger: &mut Ledger, id: TaskId, result: TaskResult, is_killed: bool) {
    let (Some(task), Some(tasks)) = (table::task_of(ledger, id), ledger.tasks()) else {
        return;
    };
    let waits: Vec<WaitId> = tasks.waits_of(id).map(|(id, _)| id).collect();
    let signals: Vec<_> = tasks.signals_of(id).map(|(id, it)| (id, it.name.clone())).collect();
    waits.into_iter().for_each(|wait| withdraw(ledger, wait, is_killed));
    bodies::close_bodies(ledger, id);
    if let Some((_, name)) = signals.first() {
        let error = format!("the task has ended with {} unread signals", signals.len());
        table::note(
            ledger,
            id,
            EventKind::Unheard,
            format!("signal {name}").into(),
            Some(&error),
        );
    }
    signals
        .into_iter()
        .for_each(|(id, _)| table::edit_tasks(ledger, TaskEdit::Signal(id, None)));
    table::unpause(ledger, id);
    table::note(
        ledger,
        id,
        EventKind::Ended,
        task.call.method.clone(),
        error_text(&result).as_deref(),
    );
    for caller in &task.callers {
        replies::send_outcome(ledger, caller.clone(), &result, &task.call);
    }
    let wall_ms = ledger.wall_ms;
    table::update(ledger, id, |progress| {
        (
            progress.is_live,
            progress.pins,
            progress.is_ready,
            progress.awaits_upgrade,
        ) = Default::default();
        progress.due_ms = Some(wall_ms.saturating_add(task.retention_ms));
        progress.end = Some((wall_ms, Arc::new(result)));
    });
    if task.is_workflow {
        return;
    }
    if task.call.args.len() > KEPT_ARGUMENTS {
        let (call, callers) = (without_arguments(&task.call), Vec::new());
        table::edit_tasks(
            ledger,
            TaskEdit::Task(
                id,
                Some(Arc::new(Task {
                    call,
                    callers,
                    ..Task::clone(&task)
                })),
            ),
        );
    }
    make_room(ledger);
    // The other results are too young to go. If this one stayed, no task could start, and so none would make room.
    if ledger.tasks().is_some_and(|tasks| tasks.bytes > TASK_BYTE_LIMIT / 2) {
        table::update(ledger, id, |it| {
            it.due_ms = it.due_ms.min(Some(wall_ms + RESULT_LEAST_MS))
        });
    }
}

/// Kills all tasks, because the memory that they are in goes. The key is then free for another workflow.
pub(crate) fn kill_tasks(ledger: &mut Ledger, why: &str) {
    let Some(tasks) = ledger.tasks().filter(|_| Rule::EndWithMemory.holds()) else {
        return;
    };
    let all: Vec<_> = tasks.tasks.iter().map(|(id, task)| (*id, task.clone())).collect();
    let least_ms = ledger.wall_ms + RESULT_LEAST_MS;
    for (id, task) in all {
        if table::progress_of(ledger, id).is_some_and(|progress| progress.end.is_none()) {
            end_task(ledger, id, Err(TaskError::new(Code::Killed.as_str(), why)), true);
        }
        if task.is_workflow {
            let is_workflow = false;
            let task = Task {
                is_workflow,
                ..Task::clone(&task)
            };
            table::edit_tasks(ledger, TaskEdit::Task(id, Some(Arc::new(task))));
        }
        table::update(ledger, id, |progress| {
            progress.due_ms = progress.due_ms.min(Some(least_ms))
        });
    }
}

/// Queues the tasks that wait at restart points, for the commit that moves the grain to other code.
pub(crate) fn restart_tasks(ledger: &mut Ledger) {
    let Some(tasks) = ledger.tasks() else { return };
    let point = |(id, task, _): (TaskId, &Task, _)| Some((id, task.clone(), tasks.restart_point(id)?.clone()));
    for (id, task, point) in tasks.unfinished().filter_map(point).collect::<Vec<_>>() {
        let Some(restart) = &point.restart else { continue };
        let call = Arc::new(Message {
            on_behalf_of: task.call.on_behalf_of.clone(),
            ..Message::clone(restart)
        });
        let first_call = task.is_workflow.then(|| task.first_call().clone());
        table::edit_tasks(
            ledger,
            TaskEdit::Task(
                id,
                Some(Arc::new(Task {
                    call,
                    first_call,
                    ..task
                })),
            ),
        );
        let waits = ledger.tasks().into_iter().flat_map(|tasks| tasks.waits_of(id));
        for wait in waits.map(|(id, _)| id).collect::<Vec<_>>() {
            withdraw(ledger, wait, false);
        }
        bodies::close_bodies(ledger, id);
        table::unpause(ledger, id);
        let due_ms = if point.kind == WaitKind::Sleep {
            point.number
        } else {
            ledger.wall_ms
        };
        table::update(ledger, id, |progress| {
            (progress.is_live, progress.pins, progress.is_ready) = (false, false, false);
            progress.due_ms = Some(due_ms);
            if Rule::FreshWaitIds.holds() {
                progress.wait_base = progress.last_wait;
            }
        });
        table::note(ledger, id, EventKind::Restarted, restart.method.clone(), None);
    }
}

/// Lets the tasks that wait for an upgrade start, once nothing holds it back. Their wake-up brings it about.
pub(crate) fn release_queued_tasks(ledger: &mut Ledger) {
    let Some(tasks) = ledger.tasks().filter(|tasks| !tasks.is_pinned()) else {
        return;
    };
    let wall_ms = ledger.wall_ms;
    for id in tasks.awaiting_upgrade.clone() {
        table::update(ledger, id, |it| {
            (it.awaits_upgrade, it.is_ready, it.due_ms) = (false, true, Some(wall_ms))
        });
    }
}

/// Removes the results that have expired. Returns whether that ends a workflow, whose grain is then to be deleted.
pub(crate) fn expire_tasks(ledger: &mut Ledger) -> bool {
    let Some(tasks) = ledger.tasks().filter(|_| !ledger.is_paused()) else {
        return false;
    };
    let (wall_ms, is_busy, mut is_over) = (ledger.wall_ms, !tasks.unfinished.is_empty(), false);
    let expired = tasks.ended.range(..=(wall_ms, TaskId(u64::MAX))).map(|(_, id)| *id);
    for id in expired.collect::<Vec<_>>() {
        let is_workflow = table::task_of(ledger, id).is_some_and(|task| task.is_workflow);
        if is_workflow && is_busy {
            table::update(ledger, id, |progress| progress.due_ms = Some(wall_ms + RESULT_LEAST_MS));
        } else {
            is_over |= is_workflow;
            table::remove_task(ledger, id);
        }
    }
    is_over
}

fn make_room(ledger: &mut Ledger) {
    let is_full = |tasks: &&Tasks| tasks.ended.len() > ENDED_LIMIT || tasks.bytes > TASK_BYTE_LIMIT / 2;
    while let Some(tasks) = ledger.tasks().filter(is_full) {
        let is_old = |id: &TaskId| {
            let end = tasks.progress.get(id).and_then(|progress| progress.end.as_ref());
            end.is_none_or(|(at_ms, _)| at_ms.abs_diff(ledger.wall_ms) >= RESULT_LEAST_MS)
        };
        let is_spare = |id: &TaskId| tasks.tasks.get(id).is_none_or(|task| !task.is_workflow);
        let may_go = |id: &TaskId| is_spare(id) && (tasks.ended.len() > ENDED_LIMIT || is_old(id));
        match tasks.ended.iter().map(|(_, id)| *id).find(may_go) {
            Some(id) => table::remove_task(ledger, id),
            None => return,
        }
    }
}

/// Gives up a wait. A call or request that goes on keeps its entry, so that its failure leaves a record.
pub(crate) fn withdraw(ledger: &mut Ledger, id: WaitId, cancels_request: bool) {
    let Some(wait) = table::wait_of(ledger, id) else { return };
    if let Some(error) = wait.end.as_ref().and_then(|(_, result)| error_text(result)) {
        table::note(ledger, id.task, EventKind::Unheard, label(&wait), Some(&error));
    }
    // The rest of a response is of no use without the part that this wait would get, or has got.
    let is_unwanted = wait.end.is_none() && cancels_request || pending::has_parts(ledger, wait.number);
    let cancels = wait.kind == WaitKind::Body || wait.kind == WaitKind::Fetch && is_unwanted;
    if cancels && pending::request_of(ledger, wait.number).is_some_and(|request| request.task == id.task) {
        pending::remove_fetch(ledger, wait.number);
    }
    if wait.is_passive() || wait.is_exchange() || wait.end.is_some() || cancels {
        // The guest ends a condition by withdrawing it. The timeline also tells a response's reader of a lost part.
        let is_noted = matches!(wait.kind, WaitKind::Condition | WaitKind::Respond);
        results::remove_wait(ledger, id, is_noted.then_some(ledger.wall_ms));
    } else if !wait.is_withdrawn {
        let is_withdrawn = true;
        let wait = Wait {
            is_withdrawn,
            ..Wait::clone(&wait)
        };
        table::edit_tasks(ledger, TaskEdit::Wait(id, Some(Arc::new(wait))));
    }
}
