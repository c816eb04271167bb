//! Carries out what callers, operators and other grains ask of a grain's tasks without running a turn.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    CANCEL_TASK, Control, EventKind, Progress, TaskError, TaskId, TaskRequest, TaskRerun, TaskView, Withholding,
};

use super::{cancellation, endings, repeats, restarts, table, views};
use crate::deliveries::{Delivery, Origin};
use crate::ledger::Ledger;
use crate::messages::marks;
use crate::requests::bodies;

/// Carries out a request. `is_held` is whether tasks keep the grain from its type's current revision.
pub(crate) fn serve_tasks(ledger: &mut Ledger, request: &TaskRequest, is_held: bool) -> Vec<TaskView> {
    let mut selected = views::select(ledger, &request.filter, is_held);
    match request.control {
        Some(control) => selected.retain(|id| apply_control(ledger, *id, control)),
        None => selected.truncate(TaskRequest::PAGE),
    }
    let mut views: Vec<_> = selected
        .into_iter()
        .filter_map(|id| views::view_of(ledger, id, request))
        .collect();
    if !request.is_brief {
        views::name_paused_task(ledger, &mut views);
    }
    views
}

/// Starts a task again. `exists` is whether its grain does.
pub(crate) fn rerun(
    ledger: &mut Ledger,
    rerun: &TaskRerun,
    exists: bool,
    is_held: bool,
) -> Result<Vec<TaskView>, CallFailure> {
    if !exists {
        return Err(CallFailure::before(
            Code::UnknownTask,
            "the task's grain does not exist",
        ));
    }
    restarts::rerun(ledger, rerun, is_held)?;
    let mut request = TaskRequest::default();
    request.filter.id = Some(rerun.id);
    Ok(serve_tasks(ledger, &request, is_held))
}

/// Returns whether the control applies to the task.
pub(crate) fn apply_control(ledger: &mut Ledger, id: TaskId, control: Control) -> bool {
    let applies = |progress: &Arc<Progress>| progress.end.is_some() == (control == Control::Release);
    let Some((task, progress)) = table::task_of(ledger, id).zip(table::progress_of(ledger, id).filter(applies)) else {
        return false;
    };
    match control {
        // A workflow's grain is deleted when this result expires.
        Control::Release if task.is_workflow => return false,
        Control::Release if ledger.tasks().is_some_and(|tasks| repeats::has_open_call(tasks, id)) => return false,
        Control::Release => table::remove_task(ledger, id),
        Control::Kill => {
            let resume_ms = task.run.as_ref().and_then(|_| restarts::rewind(ledger, id));
            table::update(ledger, id, |progress| progress.standing.resume_ms = resume_ms);
            let killed = TaskError::new(Code::Killed.as_str(), "an operator has killed the task");
            endings::end_task(ledger, id, Err(killed), true);
        }
        Control::Cancel => cancellation::cancel(ledger, id, Withholding::Passive),
        Control::Discard => cancellation::cancel(ledger, id, Withholding::All),
        Control::Retry if !progress.is_stalled() => return false,
        Control::Retry => {
            repeats::hurry(ledger, id);
            table::resume(ledger, id);
            table::note(ledger, id, EventKind::Retried, Arc::default(), None);
        }
        Control::Drain if !progress.pins || progress.standing.is_streaming => return false,
        Control::Drain => table::update(ledger, id, |progress| progress.standing.is_drained = true),
        Control::Undrain if !progress.standing.is_drained => return false,
        Control::Undrain => {
            table::update(ledger, id, |progress| progress.standing.is_drained = false);
            endings::release_all(ledger);
        }
    }
    true
}

/// Completes a delivery that runs no turn: the response to a task's request, a cancellation, or a call that comes too late.
/// Returns `None` for any other.
pub(crate) fn complete_for_task(ledger: &mut Ledger, delivery: &Delivery) -> Option<Result<(), CallFailure>> {
    let message = &delivery.message;
    let (sender, number) = match (&delivery.origin, message.reply_to) {
        (&Origin::Fetch(number), Some(wait)) => {
            bodies::end_response(ledger, number, wait, &message.args);
            return Some(Ok(()));
        }
        (Origin::Message(sender, number), _) => (sender, *number),
        _ => return None,
    };
    let result = match message.reply_to {
        Some(wait) if message.is_internal() => {
            cancellation::cancel_callee(ledger, &(sender.grain.clone(), wait), &message.args);
            Ok(())
        }
        None if *message.method == *CANCEL_TASK => cancellation::cancel_named(ledger, message),
        _ if !message.has_expired(ledger.wall_ms) => return None,
        Some(_) => Err(CallFailure::before(
            Code::Deadline,
            "the call has not reached its callee within its `retryFor`",
        )),
        None => Err(CallFailure::before(
            Code::Deadline,
            "the calling task has ended before this call could succeed",
        )),
    };
    Some(result.map(|()| marks::advance_mark(ledger, sender, number, 0)))
}
