//! The index of a grain's groups of tasks. No turn looks at more of a line than its head.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Place, Task, TaskId};
use crate::identity::Identity;

/// Tasks per grain that wait for a place in a group.
pub const QUEUE_LIMIT: usize = 100_000;
/// Their bytes. They do not count towards [`TASK_BYTE_LIMIT`](super::TASK_BYTE_LIMIT).
pub const QUEUE_BYTE_LIMIT: usize = 64 << 20;

/// Who has started a task, where that has a limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Submitter {
    /// An end user's account.
    User(Arc<str>),
    Schedule(Arc<str>),
}

impl Submitter {
    pub fn of(task: &Task) -> Option<Submitter> {
        match task.call.on_behalf_of.as_deref()? {
            Identity::Schedule(name) => Some(Submitter::Schedule(name.clone())),
            caller => Some(Submitter::User(caller.user()?.account().clone())),
        }
    }
}

/// A group, and the order and the ID of one of its tasks.
type Key = (Arc<str>, u64, TaskId);

/// The unfinished tasks that belong to groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    running: BTreeSet<Key>,
    /// Each with its cost and its submitter.
    in_line: BTreeMap<Key, (usize, Option<Submitter>)>,
    by_submitter: BTreeSet<(Submitter, TaskId)>,
    bytes: usize,
}

impl Groups {
    /// The tasks that have a place in a group, oldest first.
    pub fn running(&self, group: &Arc<str>) -> impl Iterator<Item = TaskId> {
        self.running.range(all_of(group)).map(|(.., id)| *id)
    }

    /// The task that gets the group's next place.
    pub fn head(&self, group: &Arc<str>) -> Option<TaskId> {
        self.in_line.range(all_of(group)).next().map(|((.., id), _)| *id)
    }

    /// Whether a new task of the group has to wait.
    pub fn is_full(&self, group: &Arc<str>, limit: u32) -> bool {
        self.head(group).is_some() || self.running(group).count() >= limit as usize
    }

    /// The tasks in all lines.
    pub fn in_line(&self) -> impl ExactSizeIterator<Item = TaskId> {
        self.in_line.keys().map(|(.., id)| *id)
    }

    /// Those that a user or a schedule has started.
    pub fn in_line_for(&self, submitter: &Submitter) -> impl Iterator<Item = TaskId> {
        let key = |id| (submitter.clone(), TaskId(id));
        self.by_submitter.range(key(0)..=key(u64::MAX)).map(|(_, id)| *id)
    }

    /// The cost of the tasks in all lines.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, (order, id): (u64, TaskId), place: &Place, cost: usize, submitter: Option<Submitter>) {
        let key = (place.group.clone(), order, id);
        if place.since_ms.is_some() {
            self.running.insert(key);
            return;
        }
        self.bytes += cost;
        self.by_submitter.extend(submitter.clone().map(|it| (it, id)));
        self.in_line.insert(key, (cost, submitter));
    }

    pub(super) fn remove(&mut self, (order, id): (u64, TaskId), place: &Place) {
        let key = (place.group.clone(), order, id);
        self.running.remove(&key);
        if let Some((cost, submitter)) = self.in_line.remove(&key) {
            self.bytes -= cost;
            submitter
                .into_iter()
                .for_each(|it| _ = self.by_submitter.remove(&(it, id)));
        }
    }
}

fn all_of(group: &Arc<str>) -> std::ops::RangeInclusive<Key> {
    (group.clone(), 0, TaskId(0))..=(group.clone(), u64::MAX, TaskId(u64::MAX))
}
