//! The dead letters that stand for tasks which are paused, stalled or have failed.
//!
//! They put a task into the index, the status and the alerts that operators already watch, on every storage. None has the
//! task's arguments, and none is ever sent as a message.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    DEAD_LETTER_LIMIT, DeadLetter, Edit, Message, Repeats, Task, TaskError, TaskId, Wait, WaitId,
};

use super::table::{label, shortened, with_repeats};
use super::{backoff, table};
use crate::deliveries::listing::without_arguments;
use crate::ledger::Ledger;

/// Adds the dead letter of a task, and returns its ID.
pub(super) fn add_letter(ledger: &mut Ledger, id: TaskId, task: &Task, code: &str, detail: &str) -> u64 {
    let message = Message {
        reply_to: Some(WaitId { task: id, number: 0 }),
        ..Arc::unwrap_or_clone(without_arguments(&task.call))
    };
    let dead = DeadLetter {
        sender: Some(message.target.clone()),
        message: Arc::new(message),
        schedule: None,
        code: code.into(),
        detail: format!("task {id} {detail}").into(),
        at_ms: ledger.wall_ms,
    };
    let number = ledger.next_number();
    ledger.edit(Edit::DeadLetter(number, Some(Arc::new(dead))));
    number
}

/// Reports a task if this wait stalls it.
pub(super) fn report_stall(ledger: &mut Ledger, id: TaskId, wait: &Wait) {
    let is_unreported =
        table::progress_of(ledger, id).is_some_and(|it| it.end.is_none() && it.standing.report.is_none());
    if let Some(failure) = backoff::stall_of(wait).filter(|_| is_unreported) {
        let detail = format!("is stalled in {}: {}", label(wait), failure.message);
        report(ledger, id, &failure.code, &detail);
    }
}

/// Makes the report of an unfinished task agree with its waits.
pub(super) fn review_stall(ledger: &mut Ledger, id: TaskId) {
    let Some(tasks) = ledger.tasks().filter(|tasks| tasks.is_unfinished(id)) else {
        return;
    };
    let stalling = tasks.waits_of(id).find(|(_, wait)| backoff::stall_of(wait).is_some());
    match stalling.map(|(_, wait)| wait.clone()) {
        Some(wait) => report_stall(ledger, id, &wait),
        None => remove_report(ledger, id),
    }
}

/// Notes whether the callee of a wait has refused the call, or has been out of reach, for long.
pub(crate) fn set_undelivered(ledger: &mut Ledger, id: WaitId, is_undelivered: bool) {
    let Some(wait) = table::wait_of(ledger, id).filter(|_| changes_delivery(ledger, id, is_undelivered)) else {
        return;
    };
    let sent = || Repeats {
        is_sent: true,
        ..Repeats::default()
    };
    let repeats = wait.repeats.as_deref().cloned().unwrap_or_else(sent);
    table::set_wait(
        ledger,
        id,
        with_repeats(
            &wait,
            Repeats {
                is_undelivered,
                ..repeats
            },
        ),
    );
    review_stall(ledger, id.task);
}

/// Whether [`set_undelivered`] would change anything.
pub(crate) fn changes_delivery(ledger: &Ledger, id: WaitId, is_undelivered: bool) -> bool {
    let wait = table::wait_of(ledger, id).filter(|wait| wait.end.is_none());
    wait.is_some_and(|wait| wait.repeats.as_ref().is_some_and(|it| it.is_undelivered) != is_undelivered)
        && table::task_of(ledger, id.task).is_some_and(|task| task.run.is_some())
}

/// Reports a task that has ended with a failure which its code has not chosen, and which no other task gets.
pub(super) fn report_failure(ledger: &mut Ledger, id: TaskId, task: &Task, error: &TaskError) {
    let is_chosen = matches!(
        Code::from_word(&error.code),
        Some(Code::GuestError | Code::Cancelled | Code::Killed)
    );
    // A handler's failure is its client's response.
    let is_unheard = task.callers.is_empty() && task.run.as_ref().is_some_and(|run| !run.is_handler);
    // The log has them all, and the other half is for messages, which would block their senders.
    let has_room = ledger
        .state()
        .is_some_and(|state| state.dead_letters.len() < DEAD_LETTER_LIMIT / 2);
    if !is_chosen && is_unheard && has_room {
        report(
            ledger,
            id,
            &error.code,
            &format!("has failed: {}", shortened(&error.message)),
        );
    }
}

pub(crate) fn remove_report(ledger: &mut Ledger, id: TaskId) {
    let Some((task, progress)) = table::task_of(ledger, id).zip(table::progress_of(ledger, id)) else {
        return;
    };
    let Some(number) = progress.standing.report else { return };
    ledger.edit(Edit::DeadLetter(number, None));
    table::update(ledger, id, |progress| {
        progress.standing.report = None;
        // The report may have kept a workflow from being deleted.
        if let Some((at_ms, _)) = progress.end {
            progress.due_ms = progress.due_ms.min(Some(at_ms.saturating_add(task.retention_ms)));
        }
    });
}

fn report(ledger: &mut Ledger, id: TaskId, code: &str, detail: &str) {
    let Some(task) = table::task_of(ledger, id) else { return };
    let number = add_letter(ledger, id, &task, code, detail);
    table::update(ledger, id, |progress| progress.standing.report = Some(number));
}
