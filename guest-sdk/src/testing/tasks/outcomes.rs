//! How tasks have ended, as the engine's commits tell. A test can ask for a result that the engine has dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{DeadLetter, Effects, EventKind, Message, Progress, TaskEdit, TaskId, WaitId, WaitKind};

use crate::call::Failure;
use crate::error::{CANCELLED, PROPAGATED};
use crate::testing::DeliveryOutcome;
use crate::testing::errors::{failure, failure_of};
use crate::testing::failures::{FailedDelivery, Source};
use crate::testing::notebook::Notes;

/// A task's grain and ID.
pub(in crate::testing) type TaskName = (GrainName, TaskId);

#[derive(Debug, Default)]
pub(in crate::testing) struct Outcomes {
    all: BTreeMap<TaskName, Record>,
    /// The waits for other tasks that have neither ended nor been withdrawn.
    listening: BTreeSet<(GrainName, WaitId)>,
    /// The paths of single-use URLs, by the hashes that the engine keeps.
    pub(super) urls: BTreeMap<Arc<str>, String>,
}

#[derive(Debug, Default)]
struct Record {
    method: Arc<str>,
    callers: Vec<(GrainName, WaitId)>,
    steps: u64,
    /// Why its step was undone. The retries fail only because the future is lost.
    failure: Option<CallFailure>,
    is_paused: bool,
    outcome: Option<Result<Vec<u8>, Failure>>,
}

impl Outcomes {
    pub(super) fn outcome(&self, task: &TaskName) -> Option<Result<Vec<u8>, Failure>> {
        self.all.get(task)?.outcome.clone()
    }

    /// Takes the result of `urls.create`.
    #[cfg(feature = "http")]
    pub(in crate::testing) fn note_url(&mut self, path: String) {
        self.urls
            .insert(granary_grain::tasks::single_use::wait_name(&path), path);
    }

    fn record(&mut self, task: &TaskName) -> &mut Record {
        self.all.entry(task.clone()).or_default()
    }
}

impl Notes {
    pub(in crate::testing) fn note_task(&mut self, grain: &GrainName, edit: &TaskEdit) {
        match edit {
            TaskEdit::Task(id, Some(task)) => {
                let record = self.tasks.record(&(grain.clone(), *id));
                record.method = Arc::clone(&task.call.method);
                // The engine drops them with a large task's arguments, in the commit that ends it.
                if !task.callers.is_empty() {
                    record.callers.clone_from(&task.callers);
                }
            }
            TaskEdit::Progress(id, Some(progress)) => self.note_progress(&(grain.clone(), *id), progress),
            TaskEdit::Wait(id, Some(wait))
                if wait.kind == WaitKind::Task && wait.end.is_none() && !wait.is_withdrawn =>
            {
                self.tasks.listening.insert((grain.clone(), *id));
            }
            TaskEdit::Wait(id, _) => drop(self.tasks.listening.remove(&(grain.clone(), *id))),
            TaskEdit::Event(id, Some(event)) if matches!(event.kind, EventKind::Trapped | EventKind::Paused) => {
                let (task, latest) = ((grain.clone(), id.task), self.turn(grain).failure.take());
                let record = self.tasks.record(&task);
                record.failure = record.failure.take().or(latest);
                if event.kind == EventKind::Paused && !std::mem::replace(&mut record.is_paused, true) {
                    let refused = || CallFailure::before(Code::Trap, event.error.as_deref().unwrap_or_default());
                    let cause = failure(record.failure.clone().unwrap_or_else(refused));
                    self.report_task(&task, DeliveryOutcome::TaskPaused, cause);
                }
            }
            _ => {}
        }
    }

    /// A task that attaches to a workflow after its end gets the error too.
    pub(in crate::testing) fn note_reply(&mut self, grain: &GrainName, message: &Message, effects: &Effects) {
        if let Some(wait) = message.replies_to()
            && let Some((id, _)) = effects.tasks().and_then(|tasks| tasks.workflow())
            && self.tasks.listening.contains(&(message.target.clone(), wait))
        {
            self.failures.see_task(&(grain.clone(), id));
        }
    }

    /// Takes a task's dead letter. One for a pause or a failure is reported from the task's own edits.
    pub(in crate::testing) fn note_report(&mut self, task: &TaskName, letter: &DeadLetter, effects: &Effects) {
        let progress = effects.tasks().and_then(|tasks| tasks.progress.get(&task.1));
        if progress.is_some_and(|it| it.is_stalled() && it.dead_letter.is_none()) {
            let cause = failure_of(&letter.code, letter.detail.to_string(), None);
            let report = FailedDelivery::new(DeliveryOutcome::TaskStalled, &task.0, &letter.message.method, cause);
            self.failures.add(None, report);
        }
    }

    pub(super) fn report_task(&mut self, task: &TaskName, outcome: DeliveryOutcome, failure: Failure) {
        let report = FailedDelivery::new(outcome, &task.0, &self.tasks.record(task).method, failure);
        self.failures.add(Some(Source::Task(task.clone())), report);
    }

    fn note_progress(&mut self, task: &TaskName, progress: &Progress) {
        let record = self.tasks.record(task);
        let has_stepped = std::mem::replace(&mut record.steps, progress.steps) < progress.steps;
        record.failure.take_if(|_| has_stepped);
        let Some((_, result)) = progress.end.as_ref().filter(|_| record.outcome.is_none()) else {
            return;
        };
        let error = match &**result {
            Ok(value) => return record.outcome = Some(Ok(value.to_vec())),
            Err(it) => failure_of(&it.code, it.message.to_string(), it.error.as_deref().map(Vec::from)),
        };
        let mut told = error.clone();
        if has_stepped && told.error.is_none() {
            // Whatever the code says about the call that failed, the task's own steps have committed.
            told.message.insert_str(0, PROPAGATED);
        }
        record.outcome = Some(Err(told));
        let is_wanted = match has_stepped {
            // A task with a `String` error has lost the code, and kept it in the message.
            true => progress.is_cancelled && (error.code == CANCELLED || error.message.starts_with(CANCELLED)),
            false => matches!(Code::from_word(&error.code), Some(Code::Cancelled | Code::Killed)),
        };
        let callers = std::mem::take(&mut record.callers);
        if !is_wanted && !callers.iter().any(|caller| self.tasks.listening.contains(caller)) {
            self.report_task(task, DeliveryOutcome::TaskFailed, error);
        }
    }
}
