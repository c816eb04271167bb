//! Which task gets a signal, and what becomes of one that none takes.
//!
//! In a workflow, signals wait under [`TaskId::ANY`] for whichever task asks first, even before the run starts.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    ARGUMENT_LIMIT, DEAD_LETTER_LIMIT, DeadLetter, EarlySignal, EventKind, SIGNAL_LIMIT, Signal, TASK_BYTE_LIMIT,
    TaskEdit, TaskId, Tasks, Wait, WaitId, WaitKind,
};

use super::staged::full;
use super::{StagedSignal, table};
use crate::ledger::Ledger;
use crate::staged::TurnEffects;

/// The pause before an expired signal tries again to become a dead letter.
const FULL_PAUSE_MS: u64 = 60_000;

impl TurnEffects {
    /// The task that gets a signal: the one that the sender names, the oldest that waits for it, or the only one. If it
    /// `is_shared`, an unnamed signal is for any task of the workflow instead.
    pub fn signal_target(&self, name: &str, named: Option<TaskId>, is_shared: bool) -> Result<TaskId, CallFailure> {
        let unknown = |detail: String| CallFailure::before(Code::UnknownTask, detail);
        let empty = Tasks::default();
        let tasks = self.tasks().unwrap_or(&empty);
        if is_shared && tasks.workflow().is_some() && tasks.unfinished.is_empty() {
            return Err(CallFailure::before(
                Code::TaskEnded,
                format!("the workflow has ended, so it takes no `{name}`"),
            ));
        }
        // A transaction may send several.
        let unread = |id: TaskId| {
            let staged = self
                .tasks
                .iter()
                .flat_map(|it| &it.signals)
                .filter(move |(task, _)| *task == id);
            (tasks.signals_of(id).map(|(_, it)| &it.name)).chain(staged.map(|(_, (it, _))| &it.name))
        };
        // A wait that an earlier signal has ended does not count, although its task may not have run yet.
        let is_waiting = |id: &TaskId| {
            let is_for_it = |wait: &Wait| wait.kind == WaitKind::Signal && *wait.name == *name;
            let waits = tasks.waits_of(*id).filter(|(_, wait)| is_for_it(wait)).count();
            waits > unread(*id).filter(|it| ***it == *name).count()
        };
        let mut running = tasks.unfinished.iter().map(|(_, id)| *id);
        let (first, count) = (
            running.clone().next(),
            tasks.unfinished.len() + tasks.groups.in_line().len(),
        );
        let target = match named {
            Some(id) if tasks.is_unfinished(id) => id,
            Some(id) => return Err(unknown(format!("the grain has no unfinished task {id}"))),
            None if is_shared => TaskId::ANY,
            None => running
                .find(is_waiting)
                .or(first.filter(|_| count == 1))
                .ok_or_else(|| {
                    unknown(match count {
                        0 => format!("the grain has no unfinished task that could get `{name}`"),
                        _ => format!(
                            "none of the grain's {count} tasks is waiting for `{name}`: name one in the argument `task`"
                        ),
                    })
                })?,
        };
        if unread(target).count() >= SIGNAL_LIMIT || tasks.bytes() >= TASK_BYTE_LIMIT {
            let owner = if target == TaskId::ANY {
                "the workflow".to_owned()
            } else {
                format!("task {target}")
            };
            return Err(full(format!(
                "{owner} has too many unread signals ({SIGNAL_LIMIT}, or {TASK_BYTE_LIMIT} bytes in its grain)"
            )));
        }
        Ok(target)
    }

    /// Queues a signal for the task from [`TurnEffects::signal_target`]. If this fails, the turn must not commit.
    pub fn signal(&mut self, task: TaskId, signal: Signal, early: Option<Arc<EarlySignal>>) -> Result<(), String> {
        if signal.value.len() > ARGUMENT_LIMIT {
            return Err(format!("a signal may carry at most {ARGUMENT_LIMIT} bytes"));
        }
        self.staged_tasks().signals.push((task, (signal, early)));
        Ok(())
    }
}

pub(super) fn accept_signal(ledger: &mut Ledger, (task, (signal, early)): StagedSignal) {
    let number = ledger.next_number();
    table::edit_tasks(
        ledger,
        TaskEdit::Signal(WaitId { task, number }, Some(Arc::new(signal))),
    );
    if early.is_some() {
        table::edit_tasks(ledger, TaskEdit::Early(number, early));
    }
    if task != TaskId::ANY && table::has_ended_waits(ledger, task) {
        table::wake(ledger, task);
    }
}

/// Wakes the oldest task that can take one of the workflow's signals. The end of its step passes them on.
pub(super) fn offer_shared(ledger: &mut Ledger) {
    if ledger
        .tasks()
        .is_some_and(|tasks| tasks.signals_of(TaskId::ANY).next().is_some())
    {
        table::wake_oldest(ledger, |tasks, id, wall_ms| !tasks.ended_waits(id, wall_ms).is_empty());
    }
}

/// Keeps the early signals for good, because their workflow has started.
pub(super) fn keep_early(ledger: &mut Ledger) {
    let numbers = Vec::from_iter(ledger.tasks().into_iter().flat_map(|tasks| tasks.early.keys().copied()));
    numbers
        .into_iter()
        .for_each(|number| table::edit_tasks(ledger, TaskEdit::Early(number, None)));
}

/// Makes dead letters of the signals whose workflow has not started in time.
pub(super) fn expire_early(ledger: &mut Ledger) {
    let at_ms = ledger.wall_ms;
    let early = ledger.tasks().into_iter().flat_map(|tasks| &tasks.early);
    let expired = early.filter(|(_, early)| early.expires_ms <= at_ms);
    for (number, early) in Vec::from_iter(expired.map(|(number, early)| (*number, EarlySignal::clone(early)))) {
        if ledger.state_mut().dead_letters.len() >= DEAD_LETTER_LIMIT {
            let expires_ms = at_ms + FULL_PAUSE_MS;
            table::edit_tasks(
                ledger,
                TaskEdit::Early(number, Some(Arc::new(EarlySignal { expires_ms, ..early }))),
            );
            continue;
        }
        let dead = DeadLetter {
            sender: Some(early.call.target.clone()),
            message: early.call,
            schedule: None,
            code: Code::UnknownTask.as_str().into(),
            detail: "the signal's method has run, but no workflow has been started to take its value".into(),
            at_ms,
        };
        ledger.bury(dead, None);
        table::edit_tasks(
            ledger,
            TaskEdit::Signal(
                WaitId {
                    task: TaskId::ANY,
                    number,
                },
                None,
            ),
        );
        table::edit_tasks(ledger, TaskEdit::Early(number, None));
    }
}

/// Notes the signals of `owner` that are unread at the end of `task`.
pub(super) fn note_unread(ledger: &mut Ledger, owner: TaskId, task: TaskId) {
    let names = Vec::from_iter(
        ledger
            .tasks()
            .into_iter()
            .flat_map(|it| it.signals_of(owner))
            .map(|(_, it)| it.name.clone()),
    );
    if let Some(name) = names.first() {
        let error = format!("the task has ended with {} unread signals", names.len());
        table::note(
            ledger,
            task,
            EventKind::Unheard,
            format!("signal {name}").into(),
            Some(&error),
        );
    }
}

/// Notes a signal that has come as a message after the workflow's end.
pub(crate) fn note_late(ledger: &mut Ledger, name: &str) {
    if let Some((id, _)) = ledger.tasks().and_then(Tasks::workflow) {
        table::note(ledger, id, EventKind::Ignored, format!("signal {name}").into(), None);
    }
}
