//! Functions that wait between turns. Their protocol is in `granary_core::system::tasks`.

pub(crate) mod admission;
pub(crate) mod backoff;
mod cancellation;
pub(crate) mod controls;
pub mod cycles;
pub(crate) mod due;
pub(crate) mod endings;
pub(crate) mod exchanges;
pub(crate) mod functions;
mod groups;
pub mod guest;
pub(crate) mod held;
mod outgoing;
pub(crate) mod protocol;
pub(crate) mod repeats;
pub(crate) mod replies;
pub(crate) mod reports;
pub(crate) mod restarts;
pub(crate) mod results;
pub(crate) mod signals;
pub mod single_use;
pub mod staged;
pub mod stateless;
pub(crate) mod steps;
pub(crate) mod streams;
pub(crate) mod table;
pub(crate) mod views;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::id::Revision;
use granary_core::system::{EarlySignal, Ended, Place, Signal, Task, TaskId, TaskResult, TaskRules, Wait, WaitId};

/// A turn's changes to its grain's tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct StagedTasks {
    /// The task that the turn's call has started or attached to.
    pub(crate) called: Option<TaskId>,
    pub(crate) created: Option<Task>,
    /// That task's place in a group, or in its line.
    pub(crate) place: Option<Place>,
    /// A task that has to wait for an upgrade, with the time at which it stops waiting.
    pub(crate) queued: Option<(TaskId, Option<u64>)>,
    pub(crate) step: Option<StagedStep>,
    pub(crate) signals: Vec<StagedSignal>,
    pub(crate) woken: Vec<TaskId>,
}

pub(crate) type StagedSignal = (TaskId, (Signal, Option<Arc<EarlySignal>>));

#[derive(Clone, Debug)]
pub(crate) struct StagedStep {
    pub(crate) task: TaskId,
    pub(crate) revision: Revision,
    /// That revision's rules, and its limit for the task's group.
    pub(crate) rules: TaskRules,
    pub(crate) limit: Option<u32>,
    /// Set if the grain is behind, and its streamed responses get only this long.
    stream_drain_ms: Option<u64>,
    wait_base: u64,
    pub(crate) offered: Vec<Ended>,
    pub(crate) waits: Vec<(WaitId, Wait)>,
    pub(crate) repeated: Vec<(WaitId, Wait)>,
    pub(crate) withdrawn: BTreeSet<WaitId>,
    pub(crate) outcome: Option<TaskResult>,
}
