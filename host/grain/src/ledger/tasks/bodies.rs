//! The responses that tasks read in parts. The rules are in [`fetches`](granary_core::system::fetches).

use std::sync::Arc;

use granary_core::id::Lsn;
use granary_core::system::{
    Edit, FetchProgress, Part, PartReceipt, TaskError, TaskId, TaskResult, Wait, WaitId, WaitKind,
};

use crate::ledger::{Delivery, Ledger, Origin};
use crate::rules::Rule;

impl Ledger {
    /// Answers a part, unless it has to be committed.
    pub(crate) fn answer_part(&self, part: &Part) -> Option<PartReceipt> {
        self.recipient(part).err()
    }

    /// Ends the wait for a part.
    pub(crate) fn accept_part(&mut self, part: &Part) -> PartReceipt {
        let wait = match self.recipient(part) {
            Ok(wait) => wait,
            Err(receipt) => return receipt,
        };
        let (claim, traps) = (part.claim, part.next_index());
        self.edit(Edit::FetchProgress(
            part.id.number,
            Some(FetchProgress { claim, traps }),
        ));
        self.end_wait(wait, Ok(part.value.clone()));
        PartReceipt::Taken
    }

    /// The step that reads a committed part, if it can run now and nothing else has been due for longer.
    pub(crate) fn step_for_part(&mut self, part: &Part, durable: Lsn) -> Option<Delivery> {
        if self.answer_part(part) != Some(PartReceipt::Taken) || self.has_edits() {
            return None;
        }
        let (reader, step) = (self.request_of(part.id.number)?.task, self.next_due()?);
        let is_reader = matches!(step.origin, Origin::Step(task) if task == reader);
        (is_reader && !self.is_early(&step, durable)).then_some(step)
    }

    fn recipient(&self, part: &Part) -> Result<WaitId, PartReceipt> {
        let first = self.fetch(part.id).and_then(|fetch| fetch.callback.reply_to);
        let progress = self.progress(part.id.number).filter(|it| it.claim == part.claim);
        let (first, progress) = first.zip(progress).ok_or(PartReceipt::Unwanted)?;
        if progress.traps != part.index {
            // Its sender has one part in flight at a time, so this is a copy.
            return Err(PartReceipt::Taken);
        }
        let wait = match part.index {
            0 if self.wait_of(first).is_none_or(|wait| wait.is_withdrawn) => return Err(PartReceipt::Unwanted),
            0 => Some(first),
            _ => self.body_wait(part.id.number),
        };
        wait.filter(|_| self.takes_results()).ok_or(PartReceipt::NotYet)
    }

    /// Ends a task's request with the result of a sender. `first` is the wait that has made the request.
    pub(super) fn end_response(&mut self, number: u64, first: WaitId, result: &[u8]) {
        let wait = if self.has_parts(number) {
            // A success adds nothing to its own parts, and that of a replaced sender is another response.
            let is_failure = result.starts_with(br#"{"Err""#);
            self.body_wait(number).filter(|_| is_failure)
        } else {
            Some(first)
        };
        if let Some(wait) = wait {
            self.end_wait(wait, Ok(result.into()));
        }
        self.remove_fetch(number);
    }

    /// The wait with which a task has made a pending request.
    pub(super) fn request_of(&self, number: u64) -> Option<WaitId> {
        self.state.as_ref()?.fetches.get(&number)?.callback.reply_to
    }

    pub(super) fn has_parts(&self, number: u64) -> bool {
        self.request_of(number).is_some() && self.callback_traps(number) > 0
    }

    /// The pending wait for a request's next part.
    pub(super) fn body_wait(&self, number: u64) -> Option<WaitId> {
        let mut waits = self.tasks()?.waits_of(self.request_of(number)?.task);
        let found = waits.find(|(_, it)| it.kind == WaitKind::Body && it.number == number && it.end.is_none());
        found.map(|(id, _)| id)
    }

    /// Names the origin of a new wait for a part, or ends the wait if no part can come.
    pub(super) fn check_body_wait(&self, id: WaitId, wait: &mut Wait) {
        if wait.kind != WaitKind::Body {
            return;
        }
        let is_own = self.request_of(wait.number).is_some_and(|first| first.task == id.task);
        let fetch = self.state.as_ref().and_then(|state| state.fetches.get(&wait.number));
        match fetch.filter(|_| is_own && self.has_parts(wait.number)) {
            Some(fetch) => wait.name = fetch.origin.clone(),
            None => wait.end = Some((self.wall_ms, Arc::new(broken()))),
        }
    }

    /// Ends a request whose sender is gone, if its task has a part of the response. Returns whether it did.
    pub(crate) fn break_off_body(&mut self, number: u64) -> bool {
        let is_broken = self.has_parts(number) && Rule::OneResponse.holds();
        if is_broken {
            self.remove_fetch(number);
        }
        is_broken
    }

    /// For a request that is about to be removed.
    pub(crate) fn fail_body_wait(&mut self, number: u64) {
        if let Some(wait) = self.body_wait(number) {
            self.end_wait(wait, broken());
        }
    }

    /// Cancels the responses that a task has begun to read, because its function is gone.
    pub(super) fn close_bodies(&mut self, task: TaskId) {
        let numbers = self.state.iter().flat_map(|state| state.fetch_progress.keys().copied());
        let is_open =
            |number: &u64| self.has_parts(*number) && self.request_of(*number).is_some_and(|it| it.task == task);
        for number in numbers.filter(is_open).collect::<Vec<_>>() {
            self.remove_fetch(number);
        }
    }
}

fn broken() -> TaskResult {
    let message = "the rest of the response is lost: its connection broke, its host stopped, or the task left it unread \
                   for too long";
    Err(TaskError::new("connect_failed", message))
}

#[cfg(test)]
mod tests;
