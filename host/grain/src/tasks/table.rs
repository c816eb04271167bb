//! Reads and edits a grain's table of tasks, and their timelines.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    Edit, EventKind, Progress, Repeats, TASK_BYTE_LIMIT, Task, TaskEdit, TaskError, TaskEvent, TaskId, TaskResult,
    TaskRules, Tasks, Wait, WaitId,
};
use granary_schema::description::Contract;

use crate::ledger::Ledger;

/// Entries kept of a timeline.
const TIMELINE: u64 = 32;
/// Characters kept of an error in it.
const ERROR_LIMIT: usize = 500;

pub(crate) fn task_of(ledger: &Ledger, id: TaskId) -> Option<Arc<Task>> {
    ledger.tasks()?.tasks.get(&id).cloned()
}

pub(crate) fn progress_of(ledger: &Ledger, id: TaskId) -> Option<Arc<Progress>> {
    ledger.tasks()?.progress.get(&id).cloned()
}

pub(crate) fn wait_of(ledger: &Ledger, id: WaitId) -> Option<Arc<Wait>> {
    ledger.tasks()?.waits.get(&id).cloned()
}

pub(crate) fn takes_results(ledger: &Ledger) -> bool {
    ledger.tasks().is_none_or(|tasks| tasks.bytes() < 2 * TASK_BYTE_LIMIT)
}

pub(crate) fn has_ended_waits(ledger: &Ledger, id: TaskId) -> bool {
    ledger
        .tasks()
        .is_some_and(|it| !it.ended_waits(id, ledger.wall_ms).is_empty())
}

pub(crate) fn edit_tasks(ledger: &mut Ledger, edit: TaskEdit) {
    ledger.edit(Edit::Task(edit));
}

pub(crate) fn update(ledger: &mut Ledger, id: TaskId, change: impl FnOnce(&mut Progress)) {
    let Some(old) = progress_of(ledger, id) else { return };
    let mut new = Progress::clone(&old);
    change(&mut new);
    if new != *old {
        edit_tasks(ledger, TaskEdit::Progress(id, Some(Arc::new(new))));
    }
}

pub(crate) fn update_task(ledger: &mut Ledger, id: TaskId, change: impl FnOnce(&mut Task)) {
    let Some(old) = task_of(ledger, id) else { return };
    let mut new = Task::clone(&old);
    change(&mut new);
    if new != *old {
        edit_tasks(ledger, TaskEdit::Task(id, Some(Arc::new(new))));
    }
}

pub(crate) fn set_wait(ledger: &mut Ledger, id: WaitId, wait: Wait) {
    edit_tasks(ledger, TaskEdit::Wait(id, Some(Arc::new(wait))));
}

/// The rules of the tasks that start on a module.
pub(super) fn rules_of(contract: &Contract) -> TaskRules {
    match contract.rules().is_earlier() {
        true => TaskRules::EARLIER,
        false => TaskRules::CURRENT,
    }
}

/// Whether a task follows the rules of a stored module that is older than transactions.
pub(crate) fn has_earlier_rules(task: &Task) -> bool {
    task.run.as_ref().is_none_or(|run| run.rules != TaskRules::CURRENT)
}

/// Whether a task that pins its grain is likely to end within a task drain.
pub(super) fn is_brief(task: &Task, progress: &Progress, drain_ms: u64, now_ms: u64) -> bool {
    let standing = &progress.standing;
    let since_ms = standing.place.as_ref().and_then(|place| place.since_ms);
    let is_young = now_ms.saturating_sub(since_ms.unwrap_or(task.created_ms)) < drain_ms;
    is_cleaning_up(progress) || !standing.is_streaming && is_young
}

/// Whether its response has been aborted for an upgrade, and it has only a moment left.
pub(super) fn is_cleaning_up(progress: &Progress) -> bool {
    progress.standing.is_aborted && progress.standing.abort_ms.is_some()
}

/// The oldest of the wanted tasks that can run now. One that is paused or backing off must not hold the others up.
pub(crate) fn oldest_able(tasks: &Tasks, is_wanted: impl Fn(TaskId) -> bool) -> Option<TaskId> {
    let mut able = tasks.unfinished().filter(|(.., it)| it.is_live && it.traps == 0);
    able.find(|(id, ..)| is_wanted(*id)).map(|(id, ..)| id)
}

/// Wakes that task. `is_wanted` also gets the time.
pub(crate) fn wake_oldest(ledger: &mut Ledger, is_wanted: impl Fn(&Tasks, TaskId, u64) -> bool) {
    let wall_ms = ledger.wall_ms;
    let oldest = ledger
        .tasks()
        .and_then(|tasks| oldest_able(tasks, |id| is_wanted(tasks, id, wall_ms)));
    oldest.into_iter().for_each(|id| wake(ledger, id));
}

/// Makes a task's next step due, even if it is paused.
pub(crate) fn resume(ledger: &mut Ledger, id: TaskId) {
    unpause(ledger, id);
    let wall_ms = ledger.wall_ms;
    update(ledger, id, |progress| {
        (progress.is_ready, progress.due_ms) = (true, Some(wall_ms))
    });
}

/// Makes a live task's next step due. One that has failed keeps its backoff.
pub(crate) fn wake(ledger: &mut Ledger, id: TaskId) {
    let wall_ms = ledger.wall_ms;
    update(ledger, id, |progress| {
        if progress.is_live && progress.traps == 0 && !progress.is_ready {
            (progress.is_ready, progress.due_ms) = (true, Some(wall_ms));
        }
    });
}

/// Forgets a task's failed steps.
pub(crate) fn unpause(ledger: &mut Ledger, id: TaskId) {
    if let Some(number) = progress_of(ledger, id).and_then(|progress| progress.dead_letter) {
        ledger.edit(Edit::DeadLetter(number, None));
    }
    update(ledger, id, |progress| {
        (progress.traps, progress.dead_letter) = (0, None)
    });
}

pub(crate) fn remove_task(ledger: &mut Ledger, id: TaskId) {
    let Some(tasks) = ledger.tasks() else { return };
    let waits = tasks.waits_of(id).map(|(id, _)| TaskEdit::Wait(id, None));
    let events = tasks.events_of(id).map(|(id, _)| TaskEdit::Event(id, None));
    let own = [TaskEdit::Progress(id, None), TaskEdit::Task(id, None)];
    let report = tasks.progress.get(&id).and_then(|progress| progress.standing.report);
    let edits: Vec<_> = waits.chain(events).chain(own).collect();
    remove_signals(ledger, id);
    edits.into_iter().for_each(|edit| edit_tasks(ledger, edit));
    report
        .into_iter()
        .for_each(|number| ledger.edit(Edit::DeadLetter(number, None)));
}

pub(crate) fn remove_signals(ledger: &mut Ledger, owner: TaskId) {
    let signals = ledger.tasks().into_iter().flat_map(|tasks| tasks.signals_of(owner));
    for id in Vec::from_iter(signals.map(|(id, _)| id)) {
        edit_tasks(ledger, TaskEdit::Signal(id, None));
    }
}

pub(crate) fn note(ledger: &mut Ledger, task: TaskId, kind: EventKind, label: Arc<str>, error: Option<&str>) {
    let event = TaskEvent {
        kind,
        at_ms: ledger.wall_ms,
        took_ms: 0,
        label,
        error: error.map(shortened),
    };
    add_event(ledger, task, event);
}

pub(crate) fn add_event(ledger: &mut Ledger, task: TaskId, event: TaskEvent) {
    let Some(number) = progress_of(ledger, task).map(|progress| progress.events) else {
        return;
    };
    update(ledger, task, |progress| progress.events += 1);
    edit_tasks(ledger, TaskEdit::Event(WaitId { task, number }, Some(Arc::new(event))));
    if let Some(number) = number.checked_sub(TIMELINE) {
        edit_tasks(ledger, TaskEdit::Event(WaitId { task, number }, None));
    }
}

/// Keeps only the last of a commit's edits to each task's progress. One step makes several.
pub(crate) fn without_superseded(edits: &mut Vec<Edit>) {
    let mut seen = std::collections::BTreeSet::new();
    edits.reverse();
    edits.retain(|edit| !matches!(edit, Edit::Task(TaskEdit::Progress(id, _)) if !seen.insert(*id)));
    edits.reverse();
}

pub(crate) fn label(wait: &Wait) -> Arc<str> {
    format!("{} {}", wait.kind.as_str(), wait.label()).trim_end().into()
}

pub(crate) fn error_text(result: &TaskResult) -> Option<String> {
    result.as_ref().err().map(describe)
}

pub(crate) fn describe(error: &TaskError) -> String {
    format!("{}: {}", error.code, error.message)
}

pub(crate) fn shortened(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(ERROR_LIMIT)].into()
}

/// Whether a wait has failed with `cancelled`.
pub(super) fn is_cancellation(wait: &Wait) -> bool {
    let error = wait.end.as_ref().and_then(|(_, result)| (**result).as_ref().err());
    error.is_some_and(|error| *error.code == *Code::Cancelled.as_str())
}

pub(super) fn with_repeats(wait: &Wait, repeats: Repeats) -> Wait {
    Wait {
        repeats: Some(Arc::new(repeats)),
        ..wait.clone()
    }
}
