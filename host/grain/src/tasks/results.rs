//! Ends a task's waits with their results.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{EventKind, TaskEdit, TaskError, TaskEvent, TaskResult, Wait, WaitId, WaitKind};

use super::table;
use super::table::{error_text, label, shortened};
use crate::ledger::Ledger;

pub(crate) fn end_wait(ledger: &mut Ledger, id: WaitId, result: TaskResult) {
    let Some(wait) = table::wait_of(ledger, id).filter(|wait| wait.end.is_none()) else {
        return;
    };
    if wait.is_withdrawn {
        // A cancellation is what the task itself has asked for.
        let is_news = result
            .as_ref()
            .is_err_and(|error| *error.code != *Code::Cancelled.as_str());
        if let Some(error) = error_text(&result).filter(|_| is_news) {
            table::note(ledger, id.task, EventKind::Unheard, label(&wait), Some(&error));
        }
        remove_wait(ledger, id, None);
    } else {
        let (repeats, end) = (None, Some((ledger.wall_ms, Arc::new(result))));
        table::set_wait(
            ledger,
            id,
            Wait {
                repeats,
                end,
                ..Wait::clone(&wait)
            },
        );
    }
    // Later calls may be waiting for this one.
    if !wait.is_withdrawn || wait.repeats.is_some() {
        table::wake(ledger, id.task);
    }
}

/// Ends a wait whose call or request is no more.
pub(crate) fn fail_wait(ledger: &mut Ledger, wait: Option<WaitId>, code: Code, detail: &str) {
    wait.into_iter()
        .for_each(|id| end_wait(ledger, id, Err(TaskError::new(code.as_str(), detail))));
}

/// With `ended_ms`, the wait goes into the timeline.
pub(crate) fn remove_wait(ledger: &mut Ledger, id: WaitId, ended_ms: Option<u64>) {
    let Some(wait) = table::wait_of(ledger, id) else { return };
    table::edit_tasks(ledger, TaskEdit::Wait(id, None));
    let Some(at_ms) = ended_ms.map(|at_ms| at_ms.max(wait.since_ms)) else {
        return;
    };
    let error = wait.result().and_then(|result| error_text(&result));
    if matches!(wait.kind, WaitKind::Body | WaitKind::Respond) && error.is_none() {
        // The parts of one response would displace all other events.
        return;
    }
    let event = TaskEvent {
        kind: EventKind::Waited,
        at_ms,
        took_ms: at_ms - wait.since_ms,
        label: label(&wait),
        error: error.as_deref().map(shortened),
    };
    table::add_event(ledger, id.task, event);
}
