//! What operators do to a grain's effects: retry or drop dead letters, pause deliveries, and drop pending messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Attempted, CallRecord, Control, DeadLetter, Edit, Message, OUTBOX_BYTE_LIMIT, OUTBOX_LIMIT, Resolution, Resolved,
    Retry, RetryKey, Sender, TaskId,
};

use super::Ledger;
use super::failures::ABANDONED;
use crate::lanes::Shipment;

impl Ledger {
    /// Removes the selected dead letters, and sends them to the grain again if they are to be retried.
    pub(crate) fn resolve(&mut self, resolution: &Resolution) -> Result<Resolved, CallFailure> {
        let Some(state) = &self.state else {
            return Ok(Resolved::default());
        };
        let Resolution { id, method, code, .. } = resolution;
        let is_selected = |dead: &DeadLetter| {
            method.as_ref().is_none_or(|method| *method == dead.message.method)
                && code.as_ref().is_none_or(|code| *code == dead.code)
        };
        // A retry without force repeats no call, so selecting the code is enough. It would complete cancelled work, though.
        let is_skipped = |dead: &DeadLetter| {
            let is_bulk = resolution.retries && id.is_none() && !resolution.is_forced;
            let is_partial =
                &*dead.code == Code::PartlyApplied.as_str() && (code.is_none() || &*dead.detail == ABANDONED);
            // Tidying up dead letters must not kill a task.
            is_bulk && is_partial || !resolution.retries && paused_task(dead).is_some()
        };
        let letters = state.dead_letters.range(id.unwrap_or(0)..=id.unwrap_or(u64::MAX));
        let (skipped, letters): (Vec<_>, Vec<_>) = letters
            .filter(|(_, dead)| is_selected(dead))
            .map(|(id, dead)| (*id, dead.clone(), state.dead_calls.get(id).cloned()))
            .partition(|(_, dead, _)| is_skipped(dead));
        if let Some(task) = skipped
            .first()
            .filter(|_| id.is_some())
            .and_then(|(_, dead, _)| paused_task(dead))
        {
            let detail =
                format!("this dead letter stands for the paused task {task}: use `granary tasks retry` or `kill`");
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        let bytes: usize = letters.iter().map(|(_, dead, _)| dead.message.cost()).sum();
        let fits = state.pending_messages() + letters.len() <= OUTBOX_LIMIT && state.bytes + bytes <= OUTBOX_BYTE_LIMIT;
        if resolution.retries && !fits {
            let detail = "the grain's outbox has no room for these dead letters: retry fewer, or later";
            return Err(CallFailure::before(Code::OutboxFull, detail));
        }
        for (id, dead, attempted) in &letters {
            self.edit(Edit::DeadLetter(*id, None));
            if attempted.is_some() {
                self.edit(Edit::DeadCalls(*id, None));
            }
            if let Some(task) = paused_task(dead) {
                self.control(task, Control::Retry);
            } else if resolution.retries {
                self.resend(dead, attempted.as_ref(), resolution);
            }
        }
        Ok(Resolved {
            count: letters.len() as u64,
            skipped: skipped.len() as u64,
        })
    }

    /// Whether the grain neither sends messages nor runs messages, schedules or callbacks.
    pub(crate) fn is_paused(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.paused_ms.is_some())
    }

    /// Pauses or resumes the grain's deliveries. Returns whether they were paused.
    pub(crate) fn set_paused(&mut self, is_paused: bool) -> bool {
        let was_paused = self.is_paused();
        if was_paused != is_paused {
            self.edit(Edit::Paused(is_paused.then_some(self.wall_ms)));
        }
        was_paused
    }

    /// Drops the pending messages for this method, or all of them. Returns their count.
    pub(crate) fn drop_messages(&mut self, method: Option<&str>) -> u64 {
        self.remove_acknowledged();
        let Some(state) = &self.state else { return 0 };
        // Without its reply, a task would wait forever.
        let is_selected = |it: &Message| it.replies_to().is_none() && method.is_none_or(|method| *it.method == *method);
        let sendable = state.outbox.iter().filter(|(_, message)| is_selected(message));
        let sendable: Vec<_> = sendable.map(|(number, message)| (*number, message.clone())).collect();
        let delayed = state.delayed.iter().filter(|(_, message)| is_selected(message));
        let delayed: Vec<_> = delayed.map(|(key, _)| *key).collect();
        let numbers: BTreeSet<u64> = sendable.iter().map(|(number, _)| *number).collect();
        self.lanes.remove(&numbers);
        delayed.iter().for_each(|key| self.edit(Edit::Delayed(*key, None)));
        for (number, message) in &sendable {
            self.edit(Edit::Outbox(*number, None));
            let key = self.key_of_own(message, *number);
            self.abandon(key);
            self.fail_wait(
                message.reply_to.filter(|_| !message.is_internal()),
                Code::Deadline,
                "an operator has dropped the call, which may have run",
            );
        }
        (sendable.len() + delayed.len()) as u64
    }

    /// Whether an operator has paused the grain, or dropped one of a batch's messages, since the batch was made.
    pub(crate) fn is_recalled(&self, shipment: &Shipment) -> bool {
        let is_pending = |number| {
            self.state
                .as_ref()
                .is_some_and(|state| state.outbox.contains_key(number))
        };
        self.is_paused() || !shipment.messages.iter().all(|(number, _)| is_pending(number))
    }

    /// Whether a message that the grain has sent to itself was dropped after it left. Skipping those is what ends a loop.
    pub(super) fn is_dropped(&self, sender: &Sender, number: u64, message: &Message) -> bool {
        self.state.as_ref().is_some_and(|state| {
            let is_own = state.header.generation == sender.generation && message.target == sender.grain;
            is_own && !state.outbox.contains_key(&number)
        })
    }

    fn resend(&mut self, dead: &DeadLetter, attempted: Option<&Attempted>, resolution: &Resolution) {
        let (number, message) = (self.next_number(), Arc::new(dead.retry()));
        let key = self.key_of_own(&message, number);
        self.edit(Edit::Outbox(number, Some(message)));
        let Some(Attempted { root, record, .. }) = attempted else {
            return;
        };
        let mut record = CallRecord::clone(record);
        record.is_forced = resolution.is_forced;
        if resolution.repeats_failed {
            record.repeat_failed();
        }
        let attempted = Attempted {
            root: *root,
            count: 0,
            since_ms: self.wall_ms,
            record: Arc::new(record),
        };
        let last = dead.clone();
        self.edit(Edit::Retry(key, Some(Arc::new(Retry { last, attempted }))));
    }

    /// The key under which a message in the outbox is retried, if the grain has sent it to itself.
    fn key_of_own(&mut self, message: &Message, number: u64) -> RetryKey {
        let sender = Sender {
            grain: message.target.clone(),
            generation: self.state_mut().header.generation,
        };
        RetryKey::Message(sender, number)
    }
}

fn paused_task(dead: &DeadLetter) -> Option<TaskId> {
    Some(dead.message.reply_to.filter(|wait| wait.number == 0)?.task)
}
