//! What callers and operators ask a grain about its tasks, and the replies.

use std::sync::Arc;

use super::{EventKind, Progress, Task, TaskEvent, TaskId, TaskState, Wait};
use crate::id::Revision;
use crate::system::encoding::{fields, variants};

/// Lists or changes the tasks that a filter selects. Replies with a `Vec` of their [`TaskView`]s, oldest first. For a
/// [`Control`] it has only those to which that applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskRequest {
    /// Which tasks.
    pub filter: TaskFilter,
    /// What to do to them.
    pub control: Option<Control>,
    /// Whether to leave out their waits and timelines.
    pub is_brief: bool,
}
fields!(TaskRequest: filter, control, is_brief);

/// Selects tasks of one grain. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskFilter {
    /// Only this one. Its view then has its result and timeline.
    pub id: Option<TaskId>,
    /// Only those of this method.
    pub method: Option<Arc<str>>,
    /// Only those in this state.
    pub state: Option<TaskState>,
    /// Only those that have not ended.
    pub is_unfinished: bool,
    /// Only those that keep the grain from its type's current revision.
    pub is_behind: bool,
    /// Only those that the end user with this subject has started.
    pub user: Option<Arc<str>>,
    /// Only those whose [`Progress::order`] is higher.
    pub after: u64,
}
fields!(TaskFilter: id, method, state, is_unfinished, is_behind, user, after);

impl TaskRequest {
    /// A listing ends after this many tasks. A control has no such limit, since it applies only to unfinished ones.
    pub const PAGE: usize = 1000;
}

/// What can be done to a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Make its pending wait fail, so that it can compensate. Doing so again changes nothing.
    Cancel,
    /// Let a paused task try its step again, or a stalled one its calls and requests.
    Retry,
    /// End it without running any of its code.
    Kill,
    /// Drop an ended task, whose result nobody will ask for again. Only hosts do this.
    Release,
    /// Like `Cancel`, and lets a paused task lose replies and responses.
    Discard,
    /// Hold the grain's new tasks back for as long as this one pins it.
    Drain,
    /// Take that back.
    Undrain,
}
variants!(Control: Cancel = "cancel", Retry = "retry", Kill = "kill", Release = "release", Discard = "discard",
    Drain = "drain", Undrain = "undrain");

/// Starts a task that is paused or has failed again, on the code that its grain runs by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskRerun {
    pub id: TaskId,
    /// Other arguments by name, and the revision that they fit.
    pub args: Option<Box<[u8]>>,
    pub revision: Revision,
    /// Whether it may do again what its steps have done.
    pub repeats_effects: bool,
}
fields!(TaskRerun: id, args, revision, repeats_effects);

/// One task, without the values of its waits. Only the full view of a single task has its arguments and callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskView {
    /// Its ID.
    pub id: TaskId,
    /// Its state by the clock of its grain's host.
    pub state: TaskState,
    /// Its method and times.
    pub task: Task,
    /// In a listing, a value is empty, and an error has only its code and the start of its message.
    pub progress: Progress,
    /// How many waits are pending.
    pub wait_count: u64,
    /// The first of them.
    pub waits: Vec<Wait>,
    /// The end of its timeline. In a listing, only the entry that says why it is paused.
    pub events: Vec<Arc<TaskEvent>>,
}
fields!(TaskView: id, state, task, progress, wait_count, waits, events);

impl TaskView {
    /// If it is paused or stalled and the view is not brief: since when, and why.
    pub fn stall(&self) -> Option<(u64, String)> {
        if self.state == TaskState::Paused {
            let pause = self.events.iter().rfind(|event| event.kind == EventKind::Paused)?;
            return Some((pause.at_ms, pause.error.as_deref()?.to_owned()));
        }
        let wait = self.waits.first().filter(|_| self.progress.is_stalled())?;
        Some((wait.since_ms, wait.trouble()?))
    }
}

impl Wait {
    /// Why a call or request is taking long, if that is known.
    pub fn trouble(&self) -> Option<String> {
        let repeats = self.repeats.as_ref()?;
        let undelivered = repeats
            .is_undelivered
            .then(|| format!("{} does not take the call", self.label()));
        undelivered.or(repeats
            .failure
            .as_ref()
            .map(|failure| format!("{}: {}", failure.code, failure.message)))
    }
}
