//! Cancels a task and its children, also one whose step traps.
//!
//! A run is a task's child if that task has started it, and no other task awaits it.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{EventKind, Message, TaskError, TaskId, Tasks, Wait, WaitId, WaitKind, Withholding};
use serde::{Deserialize, Serialize};

use super::table::{is_cancellation, label};
use super::{endings, repeats, replies, table};
use crate::ledger::Ledger;

/// The arguments of [`CANCEL_TASK`](granary_core::system::CANCEL_TASK).
#[derive(Serialize, Deserialize)]
pub(super) struct Target {
    pub(super) task: Option<String>,
}

/// Cancels an unfinished task. `withholding` applies if it is paused.
pub(super) fn cancel(ledger: &mut Ledger, id: TaskId, withholding: Withholding) {
    let Some((task, progress)) = table::task_of(ledger, id).zip(table::progress_of(ledger, id)) else {
        return;
    };
    // It has done nothing to compensate for. One that an upgrade has restarted starts, and fails at its first wait.
    if progress.steps == 0 || progress.is_in_line() {
        let cancelled = TaskError::new(Code::Cancelled.as_str(), "the task was cancelled while it was queued");
        return endings::end_task(ledger, id, Err(cancelled), true);
    }
    let is_paused = progress.dead_letter.is_some() && progress.is_live && task.run.is_some();
    // A second cancellation would interrupt the compensation for the first.
    if progress.is_cancelled && !is_paused {
        return;
    }
    if !progress.is_cancelled {
        endings::cancel_children(ledger, id, &[]);
        repeats::cancel(ledger, id);
    }
    table::update(ledger, id, |progress| {
        (progress.is_cancelled, progress.pins, progress.standing.must_wait) = (true, progress.is_live, false);
        progress.standing.withholding = if is_paused { withholding } else { Withholding::Nothing };
    });
    table::resume(ledger, id);
    table::note(ledger, id, EventKind::Cancelled, Arc::default(), None);
}

/// Carries out a guest's `cancel`.
pub(super) fn cancel_named(ledger: &mut Ledger, message: &Message) -> Result<(), CallFailure> {
    let named = serde_json::from_slice::<Target>(&message.args)
        .ok()
        .and_then(|target| target.task);
    let id = match &named {
        Some(id) => id.parse().ok(),
        None => ledger.tasks().and_then(Tasks::workflow).map(|(id, _)| id),
    };
    let unknown = || {
        let what = named.map_or_else(|| "workflow".to_owned(), |id| format!("task {id}"));
        CallFailure::before(Code::UnknownTask, format!("the grain has no {what} to cancel"))
    };
    let (id, progress) = id
        .and_then(|id| Some((id, table::progress_of(ledger, id)?)))
        .ok_or_else(unknown)?;
    if progress.end.is_none() {
        cancel(ledger, id, Withholding::Passive);
    }
    Ok(())
}

/// Cancels the task that a wait is for if it is the waiter's child. Otherwise only the wait ends.
pub(super) fn cancel_callee(ledger: &mut Ledger, caller: &(GrainName, WaitId), args: &[u8]) {
    let Some((id, task)) = replies::awaited_by(ledger, caller) else {
        return;
    };
    // A parent that has run again awaits its workflow with another wait.
    let is_sender = |(grain, wait): &(GrainName, WaitId)| *grain == caller.0 && wait.task == caller.1.task;
    let is_parent = task
        .run
        .as_ref()
        .is_none_or(|run| run.parent.as_ref().is_some_and(is_sender));
    let is_spared = task.is_workflow && args == endings::PARENT_RUNS_AGAIN;
    if is_parent && !is_spared && task.callers.iter().all(is_sender) {
        cancel(ledger, id, Withholding::Passive);
        // Without a caller, the child reports a failure of its compensation itself.
        if args.is_empty() {
            return;
        }
    }
    let why = format!(
        "the task was cancelled, and no longer waits for `{}` of {}, which goes on",
        task.call.method, task.call.target
    );
    replies::remove_caller(ledger, caller, &TaskError::new(Code::Cancelled.as_str(), why));
}

/// After a trap of a paused task that is being cancelled, lets its next step get nothing but the cancellation. Fails with
/// the wait whose result must not be lost.
pub(super) fn withhold_results(ledger: &mut Ledger, task: TaskId, withholding: Withholding) -> Result<(), Arc<str>> {
    let waits = ledger.tasks().into_iter().flat_map(|tasks| tasks.waits_of(task));
    // Sleeps and signals are just not offered, so the guest interrupts them as usual and no signal is lost.
    let has_result = |wait: &Wait| {
        !wait.is_passive() && wait.kind != WaitKind::Respond && wait.end.is_some() && !is_cancellation(wait)
    };
    let ended = Vec::from_iter(
        waits
            .filter(|(_, wait)| has_result(wait))
            .map(|(id, wait)| (id, Wait::clone(wait))),
    );
    if let Some((_, wait)) = ended.first().filter(|_| withholding != Withholding::All) {
        return Err(label(wait));
    }
    for (id, mut wait) in ended {
        table::note(ledger, task, EventKind::Withheld, label(&wait), None);
        let error = TaskError::new(
            Code::Cancelled.as_str(),
            "an operator has cancelled the task, and discarded this result",
        );
        wait.end = Some((ledger.wall_ms, Arc::new(Err(error))));
        table::set_wait(ledger, id, wait);
    }
    table::update(ledger, task, |progress| {
        progress.standing.withholding = Withholding::Active
    });
    table::resume(ledger, task);
    Ok(())
}
