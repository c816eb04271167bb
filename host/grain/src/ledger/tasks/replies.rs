//! The two ends of a task's call: the callee sends a reply, and the caller ends its wait with it.

use std::sync::Arc;

use granary_core::api::{Code, PROPAGATED, ROLLED_BACK};
use granary_core::id::GrainName;
use granary_core::system::{
    Batch, Edit, Encoding, EventKind, Message, OUTBOX_BYTE_LIMIT, OUTBOX_LIMIT, TASK_BYTE_LIMIT, Task, TaskEdit,
    TaskError, TaskId, TaskResult, Wait, WaitId,
};

use super::{error_text, label};
use crate::ledger::{Delivery, Ledger, Origin};
use crate::rules::Rule;

impl Delivery {
    /// The task that waits for this message's result.
    pub(crate) fn awaited_by(&self) -> Option<(GrainName, WaitId)> {
        match &self.origin {
            Origin::Message(sender, _) => Some((sender.grain.clone(), self.message.reply_to?)),
            _ => None,
        }
    }
}

impl Ledger {
    /// Sends the result of `call` to the task that waits for it.
    pub(crate) fn send_reply(&mut self, caller: (GrainName, WaitId), result: &TaskResult, call: &Message) {
        self.send(call.reply(caller, result));
    }

    /// Sends a task's result. Its steps have committed, which guests conclude from the start of an error's message.
    pub(super) fn send_outcome(&mut self, caller: (GrainName, WaitId), result: &TaskResult, call: &Message) {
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
        self.send_reply(caller, &result, call);
    }

    pub(super) fn send(&mut self, message: Message) {
        let number = self.next_number();
        self.edit(Edit::Outbox(number, Some(Arc::new(message))));
    }

    /// Lets another task wait for a workflow.
    pub(super) fn add_caller(&mut self, id: TaskId, caller: (GrainName, WaitId)) {
        let (Some(task), Some(progress)) = (self.task_of(id), self.progress_of(id)) else {
            return;
        };
        if let Some((_, result)) = &progress.end {
            return self.send_outcome(caller, result, &task.call);
        }
        let mut task = Task::clone(&task);
        task.callers.push(caller);
        self.edit_tasks(TaskEdit::Task(id, Some(Arc::new(task))));
    }

    /// Whether a delivery has to wait, because there would be no room for its reply or its response.
    pub(crate) fn lacks_room_for(&self, delivery: &Delivery) -> bool {
        let Some(state) = self.state.as_ref().filter(|_| delivery.message.reply_to.is_some()) else {
            return false;
        };
        match delivery.origin {
            Origin::Fetch(_) => !self.takes_results(),
            // The grain's own calls are in the outbox themselves, and only their turns can empty it.
            Origin::Message(ref sender, _) if sender.grain == delivery.message.target => false,
            _ => state.pending_messages() >= OUTBOX_LIMIT || state.bytes >= OUTBOX_BYTE_LIMIT,
        }
    }

    /// Whether a reply in the batch would end a wait.
    pub(crate) fn has_new_replies(&self, batch: &Batch) -> bool {
        let mut replies = batch.messages.iter().filter_map(|(_, message)| message.replies_to());
        replies.any(|wait| self.wait_of(wait).is_some_and(|wait| wait.end.is_none()))
    }

    pub(crate) fn takes_results(&self) -> bool {
        self.tasks().is_none_or(|tasks| tasks.bytes < 2 * TASK_BYTE_LIMIT)
    }

    /// Ends the waits that the batch has replies for, wherever in it they are.
    pub(crate) fn accept_replies(&mut self, batch: &Batch) {
        for (number, message) in &batch.messages {
            let Some(wait) = message.replies_to() else { continue };
            // A stateless type has no mark that would stop a second run, so its reply has the call's number and removes it.
            let own = self
                .state
                .as_ref()
                .filter(|state| state.header.generation == batch.sender.generation);
            let call = own.and_then(|state| state.outbox.get(number));
            if call.is_some_and(|call| call.reply_to == Some(wait) && call.is_awaited()) {
                self.edit(Edit::Outbox(*number, None));
                self.lanes.remove(&[*number].into());
            }
            let invalid = |error| {
                Err(TaskError::new(
                    Code::BadReply.as_str(),
                    format!("invalid reply: {error}"),
                ))
            };
            self.end_wait(wait, TaskResult::from_bytes(&message.args).unwrap_or_else(invalid));
        }
    }

    /// Completes a delivery that runs no turn: the response to a task's request, or the cancellation of its callee.
    /// Returns whether it was one.
    pub(crate) fn complete_for_task(&mut self, delivery: &Delivery) -> bool {
        match (&delivery.origin, delivery.message.reply_to) {
            (&Origin::Fetch(number), Some(wait)) => {
                self.end_response(number, wait, &delivery.message.args);
            }
            (Origin::Message(sender, number), Some(wait)) if delivery.message.is_internal() => {
                self.cancel_callee(&(sender.grain.clone(), wait));
                self.advance_mark(sender, *number, 0);
            }
            _ => return false,
        }
        true
    }

    /// Ends a wait whose call or request is no more.
    pub(crate) fn fail_wait(&mut self, wait: Option<WaitId>, code: Code, detail: &str) {
        wait.into_iter()
            .for_each(|id| self.end_wait(id, Err(TaskError::new(code.as_str(), detail))));
    }

    /// Whether deleting the whole system state would leave a task of another grain waiting.
    pub(crate) fn owes_replies(&self) -> bool {
        let mut outbox = self.state.iter().flat_map(|state| state.outbox.values());
        outbox.any(|message| message.replies_to().is_some()) && Rule::ReplyBeforeDeletion.holds()
    }

    pub(super) fn end_wait(&mut self, id: WaitId, result: TaskResult) {
        let Some(wait) = self.wait_of(id).filter(|wait| wait.end.is_none()) else {
            return;
        };
        if wait.is_withdrawn {
            if let Some(error) = error_text(&result) {
                self.note(id.task, EventKind::Unheard, label(&wait), Some(&error));
            }
            return self.remove_wait(id, None);
        }
        let end = Some((self.wall_ms, Arc::new(result)));
        self.edit_tasks(TaskEdit::Wait(
            id,
            Some(Arc::new(Wait {
                end,
                ..Wait::clone(&wait)
            })),
        ));
        self.wake(id.task);
    }
}
