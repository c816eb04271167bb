//! A task's calls and requests between their attempts. Its steps make those ([`outgoing`](super::outgoing)).
//!
//! A callee that has committed nothing of a call consumes the message, and replies with the number of the attempt. So
//! other senders do not wait for it, and a late copy of that reply cannot be taken for the failure of a later attempt.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    Attempt, EventKind, Message, Repeats, TaskError, TaskId, Tasks, Unsent, UnsentRequest, Wait, WaitId, WaitKind,
};

use super::table::{describe, label, with_repeats};
use super::{backoff, reports, results, table};
use crate::ledger::Ledger;
use crate::messages::outbox;
use crate::rules::Rule;

/// Whether a reply would end a wait or its current attempt.
pub(crate) fn is_expected(ledger: &Ledger, id: WaitId, reply: &Message) -> bool {
    let is_current = |wait: &Wait, number| {
        let repeats = wait.repeats.as_ref();
        repeats.is_some_and(|it| it.is_sent && (it.attempts == number || !Rule::CountAttempts.holds()))
    };
    let wait = table::wait_of(ledger, id).filter(|wait| wait.end.is_none());
    wait.is_some_and(|wait| {
        reply
            .repeatable_attempt()
            .is_none_or(|number| is_current(&wait, number))
    })
}

/// Takes the failure of a call that has committed nothing.
pub(crate) fn fail_call(ledger: &mut Ledger, id: WaitId, failure: TaskError) {
    let Some(wait) = table::wait_of(ledger, id) else { return };
    if has_outlived_task(ledger, id) {
        let has_ended = table::progress_of(ledger, id.task).is_none_or(|it| it.end.is_some());
        abandon(ledger, id, &wait, Some(&failure), has_ended);
        // The calls of a rerun may be waiting for this one.
        return table::wake(ledger, id.task);
    }
    match backoff::postponed(&wait, &failure, 0, ledger.wall_ms) {
        Some(repeats) => postpone(ledger, id, &wait, repeats),
        None => results::end_wait(ledger, id, Err(failure)),
    }
}

/// Keeps a request for another attempt if its result calls for that. Returns whether it did.
pub(crate) fn repeats_request(ledger: &mut Ledger, id: WaitId, number: u64, result: &[u8]) -> bool {
    let postponed = || {
        let wait = table::wait_of(ledger, id).filter(|_| !has_outlived_task(ledger, id))?;
        let (failure, pause_ms) = backoff::failure_of_request(wait.repeats.as_ref()?, result)?;
        let mut repeats = backoff::postponed(&wait, &failure, pause_ms, ledger.wall_ms)?;
        let fetch = ledger.state()?.fetches.get(&number)?;
        let (head, body) = (fetch.head.clone(), fetch.body.clone());
        repeats.next = Some(Unsent::Request(Arc::new(UnsentRequest { head, body })));
        Some((wait, repeats))
    };
    let postponed = postponed();
    postponed
        .map(|(wait, repeats)| postpone(ledger, id, &wait, repeats))
        .is_some()
}

/// Whether a call of a task may yet come back. An ended task stays until then, because only it can make the dead letter.
pub(super) fn has_open_call(tasks: &Tasks, task: TaskId) -> bool {
    let mut waits = tasks.waits_of(task);
    waits.any(|(_, wait)| wait.kind == WaitKind::Call && wait.repeats.as_ref().is_some_and(|it| it.next.is_some()))
}

fn has_outlived_task(ledger: &Ledger, id: WaitId) -> bool {
    table::progress_of(ledger, id.task).is_none_or(|it| it.end.is_some() || id.number <= it.wait_base)
}

fn postpone(ledger: &mut Ledger, id: WaitId, wait: &Wait, repeats: Repeats) {
    let due_ms = repeats.due_ms;
    let wait = with_repeats(wait, repeats);
    note_failure(ledger, id, &wait);
    table::set_wait(ledger, id, wait);
    table::update(ledger, id.task, |progress| {
        // A step that has trapped keeps its backoff, and the next one that commits sets the time again.
        if progress.traps == 0 {
            progress.due_ms = progress.due_ms.into_iter().chain(due_ms).min();
        }
    });
}

/// Puts the first failure of a wait into the timeline, and reports the task once it is stalled.
pub(super) fn note_failure(ledger: &mut Ledger, id: WaitId, wait: &Wait) {
    let first = wait
        .repeats
        .as_ref()
        .filter(|it| it.attempts == 1 && it.due_ms.is_some());
    if let Some(failure) = first.and_then(|repeats| repeats.failure.as_ref()) {
        table::note(
            ledger,
            id.task,
            EventKind::Repeating,
            label(wait),
            Some(&describe(failure)),
        );
    }
    reports::report_stall(ledger, id.task, wait);
}

/// Gives up the calls and requests that are between attempts, because a rerun makes them again. A dead letter would invite a
/// second charge.
pub(super) fn drop_unsent(ledger: &mut Ledger, task: TaskId) {
    for (id, wait, _) in repeating(ledger, task)
        .into_iter()
        .filter(|(_, wait, _)| wait.is_unsent())
    {
        abandon(ledger, id, &wait, None, false);
    }
}

/// Gives up a call or request that is between two attempts. If it `buries`, the callee keeps a call as a dead letter.
pub(super) fn abandon(ledger: &mut Ledger, id: WaitId, wait: &Wait, failure: Option<&TaskError>, buries: bool) {
    let Some(repeats) = &wait.repeats else { return };
    let mut error = failure
        .or(repeats.failure.as_ref())
        .map_or_else(|| "it was never sent".to_owned(), describe);
    if let Some(Unsent::Call(call)) = repeats.next.as_ref().filter(|_| buries && repeats.can_be_buried) {
        let expired = Attempt {
            deadline_ms: Some(0),
            ..Attempt::default()
        };
        let letter = Message {
            reply_to: None,
            attempt: Some(Arc::new(expired)),
            ..Message::clone(call)
        };
        outbox::send(ledger, letter);
        error = format!("it is a dead letter of its callee now, after: {error}");
    }
    table::note(ledger, id.task, EventKind::Unheard, label(wait), Some(&error));
    results::remove_wait(ledger, id, None);
}

/// Ends the calls and requests that are between attempts, and makes the attempts that are under way the last.
pub(super) fn cancel(ledger: &mut Ledger, task: TaskId) {
    for (id, wait, repeats) in repeating(ledger, task)
        .into_iter()
        .filter(|(_, wait, _)| !wait.is_shielded)
    {
        if repeats.is_sent {
            let until_ms = Some(0);
            table::set_wait(ledger, id, with_repeats(&wait, Repeats { until_ms, ..repeats }));
        } else {
            results::fail_wait(
                ledger,
                Some(id),
                Code::Cancelled,
                "the task was cancelled between two attempts",
            );
        }
    }
}

/// Makes the next attempts due at once.
pub(super) fn hurry(ledger: &mut Ledger, task: TaskId) {
    let due_ms = Some(ledger.wall_ms);
    for (id, wait, repeats) in repeating(ledger, task) {
        if !repeats.is_sent && repeats.due_ms.is_some() {
            table::set_wait(ledger, id, with_repeats(&wait, Repeats { due_ms, ..repeats }));
        }
    }
}

fn repeating(ledger: &Ledger, task: TaskId) -> Vec<(WaitId, Arc<Wait>, Repeats)> {
    let waits = ledger.tasks().into_iter().flat_map(|tasks| tasks.waits_of(task));
    waits
        .filter_map(|(id, wait)| Some((id, wait.clone(), wait.repeats.as_deref()?.clone())))
        .collect()
}
