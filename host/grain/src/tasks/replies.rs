//! The two ends of a task's call: the callee sends a reply, and the caller ends its wait with it.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code, PROPAGATED, ROLLED_BACK};
use granary_core::id::GrainName;
use granary_core::system::{Batch, Edit, Encoding, Message, Task, TaskError, TaskId, TaskResult, WaitId};

use super::{repeats, results, table};
use crate::ledger::Ledger;
use crate::messages::outbox;
use crate::rules::Rule;

/// Matches no group's hash.
const UNKNOWN_GROUP: u64 = 0;

/// Sends the result of `call` to the task that waits for it.
pub(crate) fn send_reply(ledger: &mut Ledger, caller: (GrainName, WaitId), result: &TaskResult, call: &Message) {
    outbox::send(ledger, call.reply(caller, result));
}

/// Sends a task's result. Its steps have committed, which guests conclude from the start of an error's message.
pub(crate) fn send_outcome(ledger: &mut Ledger, caller: (GrainName, WaitId), result: &TaskResult, call: &Message) {
    let mut result = result.clone();
    if let Err(error) = &mut result {
        let message = error
            .message
            .trim_start_matches(PROPAGATED)
            .trim_start_matches(ROLLED_BACK);
        error.message = match Code::from_word(&error.code) {
            Some(Code::GuestError | Code::Cancelled) => message.into(),
            // Its caller may pass this on, and has not been killed itself.
            Some(Code::Killed) => format!("`{}` of {}: {message}", call.method, call.target).into(),
            _ => format!("{PROPAGATED}{message}").into(),
        };
    }
    send_reply(ledger, caller, &result, call);
}

/// Lets another task wait for a workflow.
pub(crate) fn add_caller(ledger: &mut Ledger, id: TaskId, caller: (GrainName, WaitId)) {
    let (Some(task), Some(progress)) = (table::task_of(ledger, id), table::progress_of(ledger, id)) else {
        return;
    };
    if let Some((_, result)) = &progress.end {
        return send_outcome(ledger, caller, result, &task.call);
    }
    table::update_task(ledger, id, |task| {
        task.callers.push(caller);
        // The caller may have a place in a group. So wherever a call of the workflow gets in line, cycles are looked for.
        if let Some(run) = task.run.as_mut().filter(|run| run.groups.is_empty()) {
            Arc::make_mut(run).groups.push(UNKNOWN_GROUP);
        }
    });
}

/// The unfinished task that a caller waits for.
pub(crate) fn awaited_by(ledger: &Ledger, caller: &(GrainName, WaitId)) -> Option<(TaskId, Arc<Task>)> {
    let tasks = ledger.tasks()?;
    let id = *tasks.by_caller.get(caller).filter(|id| tasks.is_unfinished(**id))?;
    Some((id, tasks.tasks.get(&id)?.clone()))
}

/// Fails a caller's wait for a task, which goes on.
pub(crate) fn remove_caller(ledger: &mut Ledger, caller: &(GrainName, WaitId), error: &TaskError) {
    if let Some((id, task)) = awaited_by(ledger, caller) {
        table::update_task(ledger, id, |task| task.callers.retain(|other| other != caller));
        send_reply(ledger, caller.clone(), &Err(error.clone()), &task.call);
    }
}

/// The reply which says that this attempt of a call has committed nothing, and may be repeated.
pub(crate) fn refusal(caller: (GrainName, WaitId), failure: CallFailure, call: &Message) -> Message {
    Message {
        attempt: call.attempt.clone(),
        ..call.reply(caller, &Err(failure.for_guest(true).into()))
    }
}

/// Whether a reply in the batch would end a wait.
pub(crate) fn has_new_replies(ledger: &Ledger, batch: &Batch) -> bool {
    let mut messages = batch.messages.iter().map(|(_, message)| message);
    messages.any(|message| {
        message
            .replies_to()
            .is_some_and(|wait| repeats::is_expected(ledger, wait, message))
    })
}

/// Whether there is also room for those replies.
pub(crate) fn takes_replies(ledger: &Ledger, batch: &Batch) -> bool {
    has_new_replies(ledger, batch) && table::takes_results(ledger)
}

/// Ends the waits that the batch has replies for, wherever in it they are.
pub(crate) fn accept_replies(ledger: &mut Ledger, batch: &Batch) {
    for (number, message) in &batch.messages {
        let Some(wait) = message.replies_to() else { continue };
        // A stateless type has no mark that would stop a second run, so its reply has the call's number and removes it.
        let own = ledger
            .state()
            .filter(|state| state.header.generation == batch.sender.generation);
        let call = own.and_then(|state| state.outbox.get(number));
        if call.is_some_and(|call| call.reply_to == Some(wait) && call.is_awaited()) {
            ledger.edit(Edit::Outbox(*number, None));
            ledger.lanes.remove(&[*number].into());
        }
        let invalid = |error| {
            Err(TaskError::new(
                Code::BadReply.as_str(),
                format!("invalid reply: {error}"),
            ))
        };
        match TaskResult::from_bytes(&message.args).unwrap_or_else(invalid) {
            _ if !repeats::is_expected(ledger, wait, message) => {}
            Err(failure) if message.repeatable_attempt().is_some() => repeats::fail_call(ledger, wait, failure),
            result => results::end_wait(ledger, wait, result),
        }
    }
}

/// Whether deleting the whole system state would leave a task of another grain waiting.
pub(crate) fn owes_replies(ledger: &Ledger) -> bool {
    let mut outbox = ledger.state().into_iter().flat_map(|state| state.outbox.values());
    outbox.any(|message| message.replies_to().is_some()) && Rule::ReplyBeforeDeletion.holds()
}
