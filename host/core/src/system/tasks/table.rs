//! The sections of a grain's effects that hold its tasks, and the indexes that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::{
    EarlySignal, Groups, Progress, Signal, Submitter, Task, TaskEvent, TaskId, TaskResult, Wait, WaitId, WaitKind,
};
use crate::id::{CallId, GrainName};
use crate::system::entries::Message;
use crate::system::timing::TIME_LIMIT_MS;

/// What an entry counts for in the limit on bytes, besides its values.
const ENTRY_COST: usize = 64;

/// Sets an entry, or removes it if the value is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskEdit {
    /// A task. It is set before the task's other entries, and removed after them.
    Task(TaskId, Option<Arc<Task>>),
    /// Its progress.
    Progress(TaskId, Option<Arc<Progress>>),
    /// A wait.
    Wait(WaitId, Option<Arc<Wait>>),
    /// A signal, by its task and in the order of arrival.
    Signal(WaitId, Option<Arc<Signal>>),
    /// An entry of a timeline, by its task and position.
    Event(WaitId, Option<Arc<TaskEvent>>),
    /// Marks the signal with this number until its workflow starts.
    Early(u64, Option<Arc<EarlySignal>>),
}

/// A grain's tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    pub tasks: BTreeMap<TaskId, Arc<Task>>,
    pub progress: BTreeMap<TaskId, Arc<Progress>>,
    pub waits: BTreeMap<WaitId, Arc<Wait>>,
    pub signals: BTreeMap<WaitId, Arc<Signal>>,
    pub events: BTreeMap<WaitId, Arc<TaskEvent>>,
    pub early: BTreeMap<u64, Arc<EarlySignal>>,
    /// Oldest first, without those that wait for a place in a group.
    pub unfinished: BTreeSet<(u64, TaskId)>,
    /// Unfinished tasks by due time, and then by age.
    pub by_due: BTreeSet<(u64, u64, TaskId)>,
    pub ready: BTreeSet<TaskId>,
    pub pinning: BTreeSet<TaskId>,
    pub awaiting_upgrade: BTreeSet<TaskId>,
    /// Ended tasks by the time when they expire.
    pub ended: BTreeSet<(u64, TaskId)>,
    pub groups: Groups,
    /// By the idempotency keys of their calls.
    pub by_key: BTreeMap<CallId, TaskId>,
    /// The tasks that wait for each other's results, by the waits of their callers.
    pub by_caller: BTreeMap<(GrainName, WaitId), TaskId>,
    workflow: Option<TaskId>,
    bytes: usize,
    /// The cost of the calls and requests that may have to be made again. If it counted as `bytes` do, it could keep out
    /// the replies that would end them.
    pub unsent_bytes: usize,
}

/// A wait that has ended, as its task's next step gets it.
#[derive(Clone, Debug)]
pub struct Ended {
    pub at_ms: u64,
    pub wait: WaitId,
    pub signal: Option<WaitId>,
}

impl Tasks {
    /// The cost of the table, without the tasks that wait for a place in a group.
    pub fn bytes(&self) -> usize {
        self.bytes.saturating_sub(self.groups.bytes())
    }

    /// Whether a task keeps the grain on its revision.
    pub fn is_pinned(&self) -> bool {
        !self.pinning.is_empty()
    }

    /// The oldest task that does.
    pub fn oldest_pin(&self) -> Option<(TaskId, &Task)> {
        let (_, id) = self.unfinished.iter().find(|(_, id)| self.pinning.contains(id))?;
        Some((*id, self.tasks.get(id)?))
    }

    /// Whether a task that pins the grain waits for a call. Otherwise its upgrade cannot be in a cycle.
    pub fn pins_await_calls(&self) -> bool {
        self.pinning.iter().any(|id| self.pending_calls(*id).next().is_some())
    }

    /// The calls that a task waits for, with their callees and the times when they were made.
    pub fn pending_calls(&self, task: TaskId) -> impl Iterator<Item = (WaitId, &GrainName, u64)> {
        let pending = self
            .waits_of(task)
            .filter(|(_, wait)| wait.end.is_none() && !wait.is_withdrawn);
        pending.filter_map(|(id, wait)| Some((id, wait.callee.as_ref()?, wait.since_ms)))
    }

    /// The task that the grain exists for.
    pub fn workflow(&self) -> Option<(TaskId, &Task)> {
        let id = self.workflow?;
        Some((id, self.tasks.get(&id)?))
    }

    /// Whether the task is here and has no result yet.
    pub fn is_unfinished(&self, id: TaskId) -> bool {
        self.progress.get(&id).is_some_and(|progress| progress.end.is_none())
    }

    /// The tasks that have not ended, oldest first, without those that wait for a place in a group.
    pub fn unfinished(&self) -> impl Iterator<Item = (TaskId, &Task, &Progress)> {
        self.unfinished.iter().filter_map(|(_, id)| self.entry(*id))
    }

    /// Those others.
    pub fn in_line(&self) -> impl Iterator<Item = (TaskId, &Task, &Progress)> {
        self.groups.in_line().filter_map(|id| self.entry(id))
    }

    pub fn entry(&self, id: TaskId) -> Option<(TaskId, &Task, &Progress)> {
        Some((id, self.tasks.get(&id)?, self.progress.get(&id)?))
    }

    /// The calls that will start, or start again, on the code that is current by then.
    pub(in crate::system) fn pending_starts(&self) -> impl Iterator<Item = &Message> {
        let queued = self
            .unfinished()
            .chain(self.in_line())
            .filter(|(.., progress)| !progress.is_live);
        let restarts = self.waits.values().filter_map(|wait| wait.restart.as_deref());
        queued.map(|(_, task, _)| &*task.call).chain(restarts)
    }

    pub fn waits_of(&self, task: TaskId) -> impl Iterator<Item = (WaitId, &Arc<Wait>)> + Clone {
        self.waits.range(all_of(task)).map(|(id, wait)| (*id, wait))
    }

    pub fn signals_of(&self, task: TaskId) -> impl Iterator<Item = (WaitId, &Arc<Signal>)> {
        self.signals.range(all_of(task)).map(|(id, signal)| (*id, signal))
    }

    pub fn events_of(&self, task: TaskId) -> impl Iterator<Item = (WaitId, &Arc<TaskEvent>)> {
        self.events.range(all_of(task)).map(|(id, event)| (*id, event))
    }

    /// A task's waits that have ended by `wall_ms`, in the order in which they did.
    pub fn ended_waits(&self, task: TaskId, wall_ms: u64) -> Vec<Ended> {
        let mut unread: Vec<_> = self.signals_of(task).chain(self.signals_of(TaskId::ANY)).collect();
        unread.sort_by_key(|(id, _)| id.number);
        let mut end = |(id, wait): (WaitId, &Arc<Wait>)| {
            let (at_ms, signal) = match (&wait.end, wait.kind) {
                (Some((at_ms, _)), _) => (*at_ms, None),
                (None, _) if wait.is_timed() && wait.number <= wall_ms => (wait.number, None),
                (None, WaitKind::Signal) => {
                    let (id, signal) = unread.remove(unread.iter().position(|(_, it)| it.name == wait.name)?);
                    (signal.at_ms, Some(id))
                }
                _ => return None,
            };
            let wait = id;
            Some(Ended { at_ms, wait, signal })
        };
        let mut ended: Vec<Ended> = self.waits_of(task).filter_map(&mut end).collect();
        ended.sort_by_key(|ended| ended.at_ms);
        ended
    }

    /// When the grain has to be woken for a step or an expiry.
    pub(in crate::system) fn next_due_ms(&self) -> Option<u64> {
        let ready = self.ready.first().map(|_| 0);
        let step = self.by_due.first().map(|(due_ms, ..)| *due_ms);
        // The result of a workflow may be kept for ever, which must not cost an entry in the due index.
        let expiry = self
            .ended
            .first()
            .map(|(due_ms, _)| *due_ms)
            .filter(|due_ms| *due_ms < TIME_LIMIT_MS);
        let early = self.early.values().next().map(|early| early.expires_ms);
        // A deploy checks the code that tasks pin and the calls that will start on its own, and finds their grains there.
        let start = (!self.unfinished.is_empty()).then_some(TIME_LIMIT_MS);
        [ready, step, expiry, early, start].into_iter().flatten().min()
    }

    pub(in crate::system) fn apply(&mut self, edit: TaskEdit) {
        let bytes = &mut self.bytes;
        match edit {
            TaskEdit::Task(id, task) => {
                let is_workflow = task.as_ref().is_some_and(|task| task.is_workflow);
                self.workflow = is_workflow.then_some(id).or(self.workflow.filter(|old| *old != id));
                let old = set(&mut self.tasks, id, task.clone(), bytes, task_cost);
                self.index_calls(id, old.as_deref(), task.as_deref());
            }
            TaskEdit::Wait(id, wait) => {
                self.unsent_bytes += wait.as_deref().map_or(0, Wait::unsent_cost);
                let old = set(&mut self.waits, id, wait, bytes, Wait::cost);
                self.unsent_bytes -= old.as_deref().map_or(0, Wait::unsent_cost);
            }
            TaskEdit::Early(number, early) => drop(set(&mut self.early, number, early, bytes, |it| it.call.cost())),
            TaskEdit::Signal(id, signal) => drop(set(&mut self.signals, id, signal, bytes, |it| it.value.len())),
            TaskEdit::Event(id, event) => drop(set(&mut self.events, id, event, bytes, event_cost)),
            TaskEdit::Progress(id, new) => {
                if let Some(old) = set(&mut self.progress, id, new.clone(), bytes, |it| end_cost(&it.end)) {
                    self.index(id, &old, false);
                }
                new.into_iter().for_each(|new| self.index(id, &new, true));
            }
        }
    }

    /// The edits that build the table from nothing.
    pub(in crate::system) fn edits(&self) -> impl Iterator<Item = TaskEdit> {
        fn all<K: Copy, V: Clone>(
            map: &BTreeMap<K, V>,
            edit: fn(K, Option<V>) -> TaskEdit,
        ) -> impl Iterator<Item = TaskEdit> {
            map.iter().map(move |(key, value)| edit(*key, Some(value.clone())))
        }
        all(&self.tasks, TaskEdit::Task)
            .chain(all(&self.progress, TaskEdit::Progress))
            .chain(all(&self.waits, TaskEdit::Wait))
            .chain(all(&self.signals, TaskEdit::Signal))
            .chain(all(&self.events, TaskEdit::Event))
            .chain(all(&self.early, TaskEdit::Early))
    }

    pub(in crate::system) fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.progress.is_empty() && self.bytes == 0
    }

    fn index_calls(&mut self, id: TaskId, old: Option<&Task>, new: Option<&Task>) {
        let key = |task: Option<&Task>| Some(task?.run.as_ref()?.key?.call);
        key(old).into_iter().for_each(|call| _ = self.by_key.remove(&call));
        self.by_key.extend(key(new).map(|call| (call, id)));
        for caller in old.iter().flat_map(|task| &task.callers) {
            self.by_caller.remove(caller);
        }
        let callers = new.iter().flat_map(|task| &task.callers);
        self.by_caller.extend(callers.map(|caller| (caller.clone(), id)));
    }

    fn index(&mut self, id: TaskId, progress: &Progress, is_added: bool) {
        fn put<K: Ord>(set: &mut BTreeSet<K>, key: Option<K>, is_added: bool) {
            key.into_iter().for_each(|key| match is_added {
                true => drop(set.insert(key)),
                false => drop(set.remove(&key)),
            });
        }
        let (order, due_ms) = (progress.order, progress.due_ms);
        if progress.end.is_some() {
            return put(&mut self.ended, Some((due_ms.unwrap_or(0), id)), is_added);
        }
        match (&progress.standing.place, self.tasks.get(&id)) {
            (Some(place), Some(task)) if is_added => {
                // With its progress and the first entry of its timeline.
                let cost = task_cost(task) + 3 * ENTRY_COST + task.call.method.len();
                self.groups.add((order, id), place, cost, Submitter::of(task));
            }
            (Some(place), _) => self.groups.remove((order, id), place),
            (None, _) => {}
        }
        put(
            &mut self.unfinished,
            (!progress.is_in_line()).then_some((order, id)),
            is_added,
        );
        put(&mut self.by_due, due_ms.map(|due_ms| (due_ms, order, id)), is_added);
        put(&mut self.ready, progress.is_ready.then_some(id), is_added);
        put(&mut self.pinning, progress.pins.then_some(id), is_added);
        put(
            &mut self.awaiting_upgrade,
            progress.awaits_upgrade.then_some(id),
            is_added,
        );
    }
}

impl Wait {
    pub fn cost(&self) -> usize {
        let callee = self.callee.as_ref().map_or(0, |callee| callee.key.as_str().len());
        callee + self.name.len() + self.restart.as_ref().map_or(0, |call| call.cost()) + end_cost(&self.end)
    }

    /// Its part of [`Tasks::unsent_bytes`].
    pub fn unsent_cost(&self) -> usize {
        let next = self.repeats.as_ref().and_then(|repeats| repeats.next.as_ref());
        next.map_or(0, |next| next.cost())
    }
}

fn all_of(task: TaskId) -> RangeInclusive<WaitId> {
    let id = |number| WaitId { task, number };
    id(0)..=id(u64::MAX)
}

fn task_cost(task: &Task) -> usize {
    let first = task.first_call.as_ref().map_or(0, |call| call.cost());
    first + task.call.cost() + task.call.on_behalf_of.as_ref().map_or(0, |caller| caller.cost())
}

fn event_cost(event: &TaskEvent) -> usize {
    event.label.len() + event.error.as_deref().map_or(0, str::len)
}

fn end_cost(end: &Option<(u64, Arc<TaskResult>)>) -> usize {
    end.as_ref().map_or(0, |(_, result)| match &**result {
        Ok(value) => value.len(),
        Err(error) => error.message.len() + error.error.as_deref().map_or(0, <[u8]>::len),
    })
}

/// Sets or removes an entry and returns the old one. Keeps `bytes` equal to the cost of all entries.
fn set<K: Ord, V>(
    map: &mut BTreeMap<K, Arc<V>>,
    key: K,
    value: Option<Arc<V>>,
    bytes: &mut usize,
    cost: fn(&V) -> usize,
) -> Option<Arc<V>> {
    let cost = |value: &Option<Arc<V>>| value.as_deref().map_or(0, |value| ENTRY_COST + cost(value));
    *bytes += cost(&value);
    let old = match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    *bytes -= cost(&old);
    old
}
