//! What callers and operators ask a grain about its tasks, and the replies.

use std::sync::Arc;

use super::{Progress, Task, TaskEvent, TaskId, TaskState, Wait};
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
    /// Let a paused task try its step again.
    Retry,
    /// End it without running any of its code.
    Kill,
    /// Drop an ended task, whose result nobody will ask for again. Only hosts do this.
    Release,
}
variants!(Control: Cancel = "cancel", Retry = "retry", Kill = "kill", Release = "release");

/// One task, without its arguments and the values of its waits.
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
