//! Tasks: functions that wait between turns. The guest's memory holds the suspended function, and the table here holds
//! what it waits for. Both change in the same commit, so neither can get ahead of the other.
//!
//! 1. A *step* is one turn of one task. It gets the results of the waits that have ended, and its commit removes them.
//!    A step that fails leaves them for the next attempt. A task's next step begins only when that commit is durable.
//! 2. A task's call is a message that names its [`WaitId`]. The receiver puts the reply into its own outbox, in the
//!    commit that consumes the message, or in the one that ends the task which the message has started.
//! 3. A reply ends its wait unless that has ended already, and IDs are never reused. So replies need no mark, and they
//!    may overtake the messages before them. One of those may be waiting for an upgrade that the task holds back.
//! 4. A suspended function cannot move to other code, so it *pins* its grain, except at a restart point.
//! 5. Whatever replaces or deletes the memory ends its tasks in the same commit.
//!
//! **Not here:** the guest's protocol (`granary_grain`), and waiting for a result (`granary_services`).

mod exchanges;
mod graph;
mod groups;
mod replies;
mod requests;
mod restarts;
mod runs;
mod table;

use std::sync::Arc;

pub use self::exchanges::{Pull, Pulled, Resume, disconnected, is_last_part};
pub use self::graph::{PendingCall, WaitGraph, WaitingTask};
pub use self::groups::{Groups, QUEUE_BYTE_LIMIT, QUEUE_LIMIT, Submitter};
pub use self::requests::{Control, TaskFilter, TaskRequest, TaskRerun, TaskView};
pub use self::restarts::restart_obstacle;
pub use self::runs::{Place, Repeats, Standing, TaskKey, TaskRules, TaskRun, Unsent, UnsentRequest, Withholding};
pub use self::table::Ended;
pub use self::table::{TaskEdit, Tasks};
use super::encoding::{extended_fields, fields, variants};
use super::entries::Message;
pub use super::task_ids::{CANCEL, CANCEL_TASK};
pub use super::task_ids::{REPLY, TASK_METHOD, TaskId, WaitId};
use crate::api::{CallFailure, Code, Committed};
use crate::id::{GrainName, Revision};

/// Unfinished tasks per grain. Each of its writing turns passes their IDs to the guest.
pub const TASK_LIMIT: usize = 1024;
/// Those that one end user may have started.
pub const USER_TASK_LIMIT: usize = TASK_LIMIT / 8;
/// Waits per task.
pub const WAIT_LIMIT: usize = 10_000;
/// Signals that one task has not read yet.
pub const SIGNAL_LIMIT: usize = 1024;
/// Bytes of a grain's table at which it takes no further task or signal. At twice this, it takes no result either.
pub const TASK_BYTE_LIMIT: usize = 32 << 20;

/// The part of a task that its steps do not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The method with its arguments, caller and trace.
    pub call: Arc<Message>,
    /// Set once a workflow has been restarted with other arguments, so that a repeat of its call can still attach.
    pub first_call: Option<Arc<Message>>,
    /// The tasks that wait for this one.
    pub callers: Vec<(GrainName, WaitId)>,
    /// In Unix milliseconds.
    pub created_ms: u64,
    /// How long the result is kept.
    pub retention_ms: u64,
    /// Whether the grain exists for this task alone, and is deleted when the result expires.
    pub is_workflow: bool,
    /// Missing in a task that was stored before format level 4. Only one with this has a [`Standing`] and [`Repeats`].
    pub run: Option<Arc<TaskRun>>,
}
extended_fields!(Task: call, first_call, callers, created_ms, retention_ms; extension: run; is_workflow);

impl Task {
    /// The call that has started a workflow.
    pub fn first_call(&self) -> &Arc<Message> {
        self.first_call.as_ref().unwrap_or(&self.call)
    }

    /// Whether it is known to be an HTTP handler.
    pub fn is_handler(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.is_handler)
    }
}

/// How far a task is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Rises with each task of the grain.
    pub order: u64,
    /// The revision of the last step.
    pub revision: Revision,
    /// Whether the guest's memory holds the function.
    pub is_live: bool,
    /// Whether the task is live and not at a restart point.
    pub pins: bool,
    /// Whether it has yet to start, and does so as soon as no task pins the grain.
    pub awaits_upgrade: bool,
    /// Whether it cannot start on the old code while it does. It is then due only for a search for cycles.
    pub needs_new_code: bool,
    /// Whether it needs a step, whatever the clock says.
    pub is_ready: bool,
    /// When its next step is due. For an ended task, when its result expires.
    pub due_ms: Option<u64>,
    /// Committed steps.
    pub steps: u64,
    /// The highest number of a wait so far.
    pub last_wait: u64,
    /// The same at the last restart, after which the guest counts from 1 again.
    pub wait_base: u64,
    /// Entries of the timeline so far.
    pub events: u64,
    /// Whether it has been asked to cancel.
    pub is_cancelled: bool,
    /// How often its next step has failed.
    pub traps: u32,
    /// While it is paused, the dead letter that tells operators so.
    pub dead_letter: Option<u64>,
    /// Its group, its operators and its upgrade.
    pub standing: Standing,
    /// When and how it has ended.
    pub end: Option<(u64, Arc<TaskResult>)>,
}
extended_fields!(Progress: order, revision, is_live, pins, awaits_upgrade, needs_new_code, is_ready, due_ms, steps, last_wait,
    wait_base, events, is_cancelled, traps, dead_letter; extension: standing; end);

/// What operators see of a [`Progress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskState {
    /// It has yet to start, or to start again on new code.
    Queued,
    /// A step is due.
    Running,
    /// None of its waits has ended.
    Waiting,
    /// A step keeps failing.
    Paused,
    /// It has returned a value.
    Completed,
    /// It has returned an error, or was killed.
    Failed,
    /// Only in a filter: it is paused, or a call or request of it keeps failing.
    Stalled,
}
variants!(TaskState: Queued = "queued", Running = "running", Waiting = "waiting", Paused = "paused",
    Completed = "completed", Failed = "failed", Stalled = "stalled");

/// Something that a task waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// What it is.
    pub kind: WaitKind,
    /// A signal's name, a callee's method, a request's origin, a URL's hash, or a part of a response.
    pub name: Arc<str>,
    /// The grain that a call goes to.
    pub callee: Option<GrainName>,
    /// The end of a sleep or of the wait for a client, or the number of an HTTP request.
    pub number: u64,
    /// When it began.
    pub since_ms: u64,
    /// Set at a restart point: the call that continues the task on new code.
    pub restart: Option<Arc<Message>>,
    /// Whether cancellation leaves it alone.
    pub is_shielded: bool,
    /// Whether the task has given up a call or request that is still in progress.
    pub is_withdrawn: bool,
    /// Set while a call or request may have to be made again, or is being held up.
    pub repeats: Option<Arc<Repeats>>,
    /// When and how a call or request has ended.
    pub end: Option<(u64, Arc<TaskResult>)>,
}
extended_fields!(Wait: kind, name, callee, number, since_ms, restart, is_shielded, is_withdrawn; extension: repeats; end);

/// The kinds of [`Wait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitKind {
    /// A point in time.
    Sleep,
    /// A signal.
    Signal,
    /// A condition on the state, which only the guest can evaluate.
    Condition,
    /// The reply of a method.
    Call,
    /// The result of another task.
    Task,
    /// The response to an HTTP request.
    Fetch,
    /// The next part of that response.
    Body,
    /// A request to a single-use URL.
    Url,
    /// The client of a streamed response, until it wants the next part.
    Respond,
}
variants!(WaitKind: Sleep = "sleep", Signal = "signal", Condition = "condition", Call = "call", Task = "task",
    Fetch = "fetch", Body = "body", Url = "url", Respond = "respond");

/// A signal that its task has not read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signal {
    /// The name of its method.
    pub name: Arc<str>,
    /// JSON.
    pub value: Box<[u8]>,
    /// When it arrived.
    pub at_ms: u64,
}
fields!(Signal: name, value, at_ms);

/// A signal that has come before its workflow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlySignal {
    /// When it becomes a dead letter.
    pub expires_ms: u64,
    /// The call of its method.
    pub call: Arc<Message>,
}
fields!(EarlySignal: expires_ms, call);

/// An entry of a task's timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskEvent {
    /// What has happened.
    pub kind: EventKind,
    /// When.
    pub at_ms: u64,
    /// For the end of a wait, how long it has lasted.
    pub took_ms: u64,
    /// The wait that has ended, or the task's method.
    pub label: Arc<str>,
    /// The code and the message of an error.
    pub error: Option<Arc<str>>,
}
fields!(TaskEvent: kind, at_ms, took_ms, label, error);

/// The kinds of [`TaskEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The task was accepted.
    Created,
    /// A wait has ended, and the task has got its result.
    Waited,
    /// A call or request has failed after the task gave it up, or a signal was never read.
    Unheard,
    /// A step has failed and was undone.
    Trapped,
    /// That has happened too often.
    Paused,
    /// An operator has let it try again.
    Retried,
    /// It was asked to cancel.
    Cancelled,
    /// An upgrade has dropped the function at its restart point.
    Restarted,
    /// It has a result.
    Ended,
    /// An attempt of a call or request has failed, and is repeated.
    Repeating,
    /// An operator has started it again.
    Rerun,
    /// A cancellation has withheld a result, on which the task's step traps.
    Withheld,
    /// A signal has come after its workflow's end.
    Ignored,
}
variants!(EventKind: Created = "created", Waited = "waited", Unheard = "unheard", Trapped = "trapped", Paused = "paused",
    Retried = "retried", Cancelled = "cancelled", Restarted = "restarted", Ended = "ended",
    Repeating = "repeating", Rerun = "rerun", Withheld = "withheld", Ignored = "ignored");

/// How a task or a wait has ended: with a JSON value, or an error.
pub type TaskResult = Result<Box<[u8]>, TaskError>;

/// The error of a task or a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskError {
    /// A [`Code`], or the code of a refused HTTP request.
    pub code: Arc<str>,
    /// Human-readable.
    pub message: Arc<str>,
    /// An application error, as JSON.
    pub error: Option<Box<[u8]>>,
    /// Its HTTP status.
    pub status: Option<u32>,
}
fields!(TaskError: code, message, error, status);

impl TaskError {
    /// An error without an application's value.
    pub fn new(code: &str, message: impl Into<Arc<str>>) -> TaskError {
        TaskError {
            code: code.into(),
            message: message.into(),
            error: None,
            status: None,
        }
    }

    /// The error of a task, as its caller gets it. The task's steps have committed.
    pub fn to_failure(&self) -> CallFailure {
        let (code, detail) = match Code::from_word(&self.code) {
            Some(code) => (code, self.message.to_string()),
            // Such as `connect_failed`, from an HTTP request.
            None => (Code::RequestFailed, format!("{}: {}", self.code, self.message)),
        };
        CallFailure {
            committed: Committed::Yes,
            error: self.error.as_deref().map(Vec::from),
            status: self.status.and_then(|status| status.try_into().ok()),
            ..CallFailure::before(code, detail)
        }
    }
}

impl From<CallFailure> for TaskError {
    fn from(failure: CallFailure) -> TaskError {
        TaskError {
            error: failure.error.map(Box::from),
            status: failure.status.map(u32::from),
            ..TaskError::new(failure.code.as_str(), failure.detail)
        }
    }
}

impl Progress {
    /// Whether only the grain's upgrade lets the task start.
    pub fn is_held(&self) -> bool {
        self.awaits_upgrade && self.needs_new_code
    }

    /// Whether it waits for a place in its group.
    pub fn is_in_line(&self) -> bool {
        self.standing
            .place
            .as_ref()
            .is_some_and(|place| place.since_ms.is_none())
    }

    /// Whether it is paused, or a call or request of it keeps failing.
    pub fn is_stalled(&self) -> bool {
        self.end.is_none() && (self.dead_letter.is_some() || self.standing.report.is_some())
    }

    /// The state at this Unix time.
    pub fn state(&self, wall_ms: u64) -> TaskState {
        match self.end.as_ref().map(|(_, result)| result.is_ok()) {
            Some(true) => TaskState::Completed,
            Some(false) => TaskState::Failed,
            None if self.dead_letter.is_some() => TaskState::Paused,
            None if !self.is_live => TaskState::Queued,
            None if self.is_ready || self.due_ms.is_some_and(|due_ms| due_ms <= wall_ms) => TaskState::Running,
            None => TaskState::Waiting,
        }
    }
}

impl Wait {
    /// A wait of this kind that begins now.
    pub fn new(kind: WaitKind, since_ms: u64) -> Wait {
        Wait {
            kind,
            name: Arc::default(),
            callee: None,
            number: 0,
            since_ms,
            restart: None,
            is_shielded: false,
            is_withdrawn: false,
            repeats: None,
            end: None,
        }
    }

    /// What it is for, such as `stock/a reserve`. Empty for a sleep and a condition.
    pub fn label(&self) -> String {
        match &self.callee {
            Some(callee) => format!("{callee} {}", self.name),
            None if self.is_exchange() => String::new(),
            None => self.name.to_string(),
        }
    }

    /// Whether it is a call or request that has yet to be made, or to be made again.
    pub fn is_unsent(&self) -> bool {
        self.repeats.as_ref().is_some_and(|repeats| !repeats.is_sent)
    }

    /// Whether nothing outside the grain is working on it.
    pub fn is_passive(&self) -> bool {
        matches!(self.kind, WaitKind::Sleep | WaitKind::Signal | WaitKind::Condition)
    }
}
