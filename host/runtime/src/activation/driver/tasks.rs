//! Reports what commits do to a grain's tasks.

use granary_core::api::Code;
use granary_core::guest::LogLevel;
use granary_core::system::{Edit, Effects, EffectsChange, EventKind, Pull, Pulled, TaskEdit, TaskEvent, TaskId, Tasks};

use super::Driver;
use crate::activation::grain::Grain;

impl Driver {
    /// Whether this activation has the task, and it has not ended.
    pub fn has_unfinished(&self, task: TaskId) -> bool {
        self.lock()
            .machine
            .tasks()
            .is_some_and(|tasks| tasks.is_unfinished(task))
    }

    /// Whether this activation has a handler's task, and nothing to tell its reader.
    pub fn has_nothing_for(&self, pull: &Pull) -> bool {
        self.lock().machine.tasks().and_then(|tasks| tasks.pulled(pull)) == Some(Pulled::default())
    }
}

/// Counts and logs a commit's events. `effects` is the state after it.
pub(super) fn report(grain: &Grain, change: &EffectsChange, effects: Option<&Effects>) {
    let mut has_changed = false;
    for edit in &change.edits {
        has_changed |= matches!(edit, Edit::Task(_));
        if let Edit::Task(TaskEdit::Event(at, Some(event))) = edit {
            report_event(grain, at.task, event, effects);
        }
    }
    if has_changed && !effects.and_then(Effects::tasks).is_some_and(Tasks::is_pinned) {
        grain.revisions.held_back().forget(grain.id);
    }
}

fn report_event(grain: &Grain, task: TaskId, event: &TaskEvent, effects: Option<&Effects>) {
    let (metrics, label) = (&grain.parts.metrics, &event.label);
    // The host's log gets no text of the guest's, as for a dead letter.
    match (event.kind, &event.error) {
        (EventKind::Created, _) => metrics.tasks_started.inc(),
        (EventKind::Ended, None) => metrics.tasks_completed.inc(),
        (EventKind::Ended, Some(error)) => {
            metrics.tasks_failed.inc();
            if matches!(code_of(effects, task), Some(Code::Cancelled | Code::Killed)) {
                metrics.tasks_cancelled.inc();
            }
            tracing::info!(grain = %grain.name, %task, method = %label, "a task has failed; see `granary tasks`");
            grain.note(LogLevel::Warn, format!("task {task} (`{label}`) has failed: {error}"));
        }
        (EventKind::Unheard, Some(error)) => {
            metrics.delivery_errors.inc();
            tracing::warn!(grain = %grain.name, %task, "a task has missed an error or a signal; see `granary logs`");
            grain.note(
                LogLevel::Warn,
                format!("task {task} no longer waits for {label}: {error}"),
            );
        }
        (EventKind::Repeating, Some(error)) => {
            grain.note(
                LogLevel::Warn,
                format!("task {task} waits, and repeats {label}: {error}"),
            );
        }
        _ => {}
    }
}

/// The code of the error with which a task has ended. Its event has only the text.
fn code_of(effects: Option<&Effects>, task: TaskId) -> Option<Code> {
    let (_, result) = effects?.tasks()?.progress.get(&task)?.end.as_ref()?;
    Code::from_word(&result.as_ref().as_ref().err()?.code)
}
