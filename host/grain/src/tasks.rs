//! Functions that wait between turns. Their protocol is in `granary_core::system::tasks`.

pub(crate) mod admission;
pub(crate) mod controls;
pub mod cycles;
pub(crate) mod due;
pub(crate) mod endings;
pub(crate) mod exchanges;
pub mod guest;
pub(crate) mod held;
pub(crate) mod protocol;
pub(crate) mod replies;
pub(crate) mod results;
pub mod single_use;
pub mod staged;
pub mod stateless;
pub(crate) mod steps;
pub(crate) mod table;
mod waits;

use std::collections::BTreeSet;

use granary_core::id::Revision;
use granary_core::system::{Ended, Signal, Task, TaskId, TaskResult, Wait, WaitId};

/// A turn's changes to its grain's tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct StagedTasks {
    /// The task that the turn's call has started or attached to.
    pub(crate) called: Option<TaskId>,
    pub(crate) created: Option<Task>,
    /// Set if that task has to wait for an upgrade, with the time at which it stops waiting.
    pub(crate) queued: Option<Option<u64>>,
    pub(crate) step: Option<StagedStep>,
    pub(crate) signals: Vec<(TaskId, Signal)>,
    pub(crate) woken: Vec<TaskId>,
}

#[derive(Clone, Debug)]
pub(crate) struct StagedStep {
    pub(crate) task: TaskId,
    pub(crate) revision: Revision,
    wait_base: u64,
    pub(crate) offered: Vec<Ended>,
    pub(crate) waits: Vec<(WaitId, Wait)>,
    pub(crate) withdrawn: BTreeSet<WaitId>,
    pub(crate) outcome: Option<TaskResult>,
}
