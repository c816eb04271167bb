//! What a running turn does to its grain's tasks: it starts one, runs a step, sends a signal, or wakes some.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, Revision};
use granary_core::identity::Identity;
use granary_core::rng::Rng;
use granary_core::system::{
    ARGUMENT_LIMIT, Ended, Message, SIGNAL_LIMIT, Signal, TASK_BYTE_LIMIT, TASK_LIMIT, Task, TaskId, TaskResult, Tasks,
    USER_TASK_LIMIT, WAIT_LIMIT, Wait, WaitId, WaitKind,
};

use super::{StagedStep, StagedTasks};
use crate::staged::{TurnEffects, check_arguments};

/// Bytes of results after which a step gets no further one. The guest has to hold all of them at once.
const STEP_BYTES: usize = 1 << 20;
/// Results per step, so that a large fan-out fits into the CPU time of its steps.
const STEP_RESULTS: usize = 256;
/// Tasks that may wait for one workflow.
const CALLER_LIMIT: usize = 256;

/// What a step starts with.
#[derive(Debug)]
pub struct StepInput {
    /// The task's method, caller and trace.
    pub call: Arc<Message>,
    /// Whether the guest has to call the method.
    pub is_start: bool,
    /// Whether the task has been asked to cancel.
    pub is_cancelled: bool,
    /// The waits that have ended, by the guest's numbers, oldest first.
    pub results: Vec<(u64, Arc<TaskResult>)>,
}

impl TurnEffects {
    /// The grain's committed tasks.
    pub fn tasks(&self) -> Option<&Tasks> {
        self.base.as_ref()?.tasks()
    }

    /// Whether the guest's memory holds this task's function.
    pub fn is_live(&self, task: TaskId) -> bool {
        let progress = self.tasks().and_then(|tasks| tasks.progress.get(&task));
        progress.is_some_and(|progress| progress.is_live)
    }

    /// Whether a step of this task has committed.
    pub fn has_started(&self, task: TaskId) -> bool {
        let progress = self.tasks().and_then(|tasks| tasks.progress.get(&task));
        progress.is_some_and(|progress| progress.steps > 0)
    }

    /// The tasks whose functions the guest's memory holds.
    pub fn live_tasks(&self) -> Vec<TaskId> {
        let unfinished = self.tasks().into_iter().flat_map(Tasks::unfinished);
        unfinished.filter(|(.., it)| it.is_live).map(|(id, ..)| id).collect()
    }

    /// The method of the task for which the grain exists.
    pub fn workflow(&self) -> Option<&str> {
        self.tasks()?.workflow().map(|(_, task)| &*task.call.method)
    }

    /// Makes the turn's call attach to the grain's workflow, if it has one. `is_same` compares the two calls.
    pub fn attach(&mut self, is_same: impl FnOnce(&Message) -> bool) -> Result<Option<TaskId>, CallFailure> {
        let Some((id, task)) = self.tasks().and_then(Tasks::workflow) else {
            return Ok(None);
        };
        if !is_same(task.first_call()) {
            let detail = "this workflow has been started with another method or other arguments: use a new key";
            return Err(CallFailure::before(Code::TaskExists, detail));
        }
        if self.is_awaited && task.callers.len() >= CALLER_LIMIT {
            return Err(full(format!(
                "{CALLER_LIMIT} tasks are already waiting for this workflow"
            )));
        }
        self.staged_tasks().called = Some(id);
        Ok(Some(id))
    }

    /// Adds a task. The turn must then run its first step, or queue it.
    pub fn create_task(&mut self, task: Task) -> Result<TaskId, CallFailure> {
        check_arguments(&task.call)?;
        if let Some(tasks) = self.tasks() {
            check_room(tasks, &task)?;
        }
        let id = TaskId(Rng::new(!self.salt).draw());
        let staged = self.staged_tasks();
        (staged.called, staged.created) = (Some(id), Some(task));
        Ok(id)
    }

    /// Whether a new task should wait for the grain's upgrade. It need not if a task has outlasted the drain already.
    pub fn is_draining(&self, drain_ms: u64, now_ms: u64) -> bool {
        let oldest = self.tasks().and_then(Tasks::oldest_pin);
        oldest.is_some_and(|(_, task)| now_ms.saturating_sub(task.created_ms) < drain_ms)
    }

    /// Lets the new task start when no task pins the grain, or at `until_ms` on the code that runs by then.
    pub fn queue_task(&mut self, until_ms: Option<u64>) {
        self.staged_tasks().queued = Some(until_ms);
    }

    /// Begins a step of the new task or of a committed one.
    pub fn begin_step(&mut self, task: TaskId, revision: Revision, now_ms: u64) -> Option<StepInput> {
        let created = self.staged_tasks().created.as_ref().map(|task| task.call.clone());
        let tasks = self.tasks();
        let progress = tasks.and_then(|tasks| tasks.progress.get(&task));
        let wait_base = progress.map_or(0, |progress| progress.wait_base);
        let mut input = StepInput {
            call: created.or_else(|| Some(tasks?.tasks.get(&task)?.call.clone()))?,
            is_start: !self.is_live(task),
            is_cancelled: progress.is_some_and(|progress| progress.is_cancelled),
            results: Vec::new(),
        };
        let (mut offered, mut bytes) = (tasks.map_or_else(Vec::new, |it| it.ended_waits(task, now_ms)), 0);
        for ended in offered.iter().take(STEP_RESULTS) {
            if bytes >= STEP_BYTES {
                break;
            }
            let result = result_of(tasks?, ended)?;
            bytes += (*result).as_ref().map_or(0, |value| value.len());
            input.results.push((ended.wait.number - wait_base, result));
        }
        offered.truncate(input.results.len());
        self.staged_tasks().step = Some(StagedStep {
            task,
            revision,
            wait_base,
            offered,
            waits: Vec::new(),
            withdrawn: BTreeSet::new(),
            outcome: None,
        });
        Some(input)
    }

    /// The task whose step is running.
    pub fn running_task(&self) -> Option<TaskId> {
        Some(self.tasks.as_ref()?.step.as_ref()?.task)
    }

    /// The grains that have yet to reply to the calls of the running step's task.
    pub fn callees(&self) -> BTreeSet<GrainName> {
        let step = self.tasks.as_ref().and_then(|staged| staged.step.as_ref());
        let waits = self
            .tasks()
            .zip(step)
            .into_iter()
            .flat_map(|(tasks, step)| tasks.waits_of(step.task));
        let pending = waits.filter(|(_, wait)| wait.end.is_none());
        pending.filter_map(|(_, wait)| wait.callee.clone()).collect()
    }

    /// The ID of the running step's wait with this number.
    pub fn wait_id(&self, number: u32) -> Option<WaitId> {
        let step = self.tasks.as_ref()?.step.as_ref().filter(|_| number > 0)?;
        Some(WaitId {
            task: step.task,
            number: step.wait_base + u64::from(number),
        })
    }

    /// Ends the step. If this fails, the turn must not commit.
    pub fn end_step(
        &mut self,
        waits: Vec<(WaitId, Wait)>,
        withdrawn: BTreeSet<WaitId>,
        outcome: Option<TaskResult>,
    ) -> Result<(), String> {
        let tasks = self.base.as_ref().and_then(|base| base.tasks());
        let step = self.tasks.as_mut().and_then(|staged| staged.step.as_mut());
        let step = step.ok_or("no step is running")?;
        let mut ids: BTreeSet<WaitId> = tasks
            .iter()
            .flat_map(|it| it.waits_of(step.task))
            .map(|it| it.0)
            .collect();
        if !waits.iter().all(|(id, _)| ids.insert(*id)) {
            return Err("the task has used a wait's number twice".to_owned());
        }
        if !waits.is_empty() && ids.len() - step.offered.len() > WAIT_LIMIT {
            return Err(format!("a task can wait for at most {WAIT_LIMIT} things at once"));
        }
        let added: usize = waits.iter().map(|(_, wait)| wait.cost()).sum();
        // Higher than the limit on results, so that the step which would remove them still fits.
        if tasks.map_or(0, |tasks| tasks.bytes) + added > 3 * TASK_BYTE_LIMIT {
            return Err(format!(
                "the grain's tasks would hold more than {} bytes",
                3 * TASK_BYTE_LIMIT
            ));
        }
        (step.waits, step.withdrawn, step.outcome) = (waits, withdrawn, outcome);
        Ok(())
    }

    /// The task that gets a signal: the one that the sender names, the oldest that waits for it, or the only one.
    pub fn signal_target(&self, name: &str, named: Option<TaskId>) -> Result<TaskId, CallFailure> {
        let unknown = |detail: String| CallFailure::before(Code::UnknownTask, detail);
        let none = || unknown(format!("the grain has no unfinished task that could get `{name}`"));
        let tasks = self.tasks().ok_or_else(none)?;
        let unfinished: Vec<TaskId> = tasks.unfinished().map(|(id, ..)| id).collect();
        // A transaction may send several.
        let unread = |id: TaskId| {
            let staged = self
                .tasks
                .iter()
                .flat_map(|it| &it.signals)
                .filter(move |(task, _)| *task == id);
            (tasks.signals_of(id).map(|(_, it)| &it.name)).chain(staged.map(|(_, it)| &it.name))
        };
        // A wait that an earlier signal has ended does not count, although its task may not have run yet.
        let is_waiting = |id: &&TaskId| {
            let is_for_it = |wait: &Wait| wait.kind == WaitKind::Signal && *wait.name == *name;
            let waits = tasks.waits_of(**id).filter(|(_, wait)| is_for_it(wait)).count();
            waits > unread(**id).filter(|it| ***it == *name).count()
        };
        let target = match (named, unfinished.iter().find(is_waiting), &unfinished[..]) {
            (Some(id), ..) if !unfinished.contains(&id) => {
                return Err(unknown(format!("the grain has no unfinished task {id}")));
            }
            (Some(id), ..) | (None, Some(&id), _) | (None, None, &[id]) => id,
            (None, None, []) => return Err(none()),
            (None, None, _) => {
                return Err(unknown(format!(
                    "none of the grain's {} tasks is waiting for `{name}`: name one in the argument `task`",
                    unfinished.len()
                )));
            }
        };
        if unread(target).count() >= SIGNAL_LIMIT || tasks.bytes >= TASK_BYTE_LIMIT {
            return Err(full(format!(
                "task {target} has too many unread signals ({SIGNAL_LIMIT}, or {TASK_BYTE_LIMIT} bytes in its grain)"
            )));
        }
        Ok(target)
    }

    /// Queues a signal for the task from [`TurnEffects::signal_target`]. If this fails, the turn must not commit.
    pub fn signal(&mut self, task: TaskId, signal: Signal) -> Result<(), String> {
        if signal.value.len() > ARGUMENT_LIMIT {
            return Err(format!("a signal may carry at most {ARGUMENT_LIMIT} bytes"));
        }
        self.staged_tasks().signals.push((task, signal));
        Ok(())
    }

    /// Notes that the guest wants to run these tasks.
    pub fn wake_tasks(&mut self, woken: Vec<TaskId>) {
        if !woken.is_empty() {
            self.staged_tasks().woken = woken;
        }
    }

    fn staged_tasks(&mut self) -> &mut StagedTasks {
        self.tasks.get_or_insert_default()
    }
}

fn result_of(tasks: &Tasks, ended: &Ended) -> Option<Arc<TaskResult>> {
    Some(match (tasks.waits.get(&ended.wait)?.result(), ended.signal) {
        (Some(result), _) => result,
        (None, Some(signal)) => Arc::new(Ok(tasks.signals.get(&signal)?.value.clone())),
        (None, None) => Arc::new(Ok(b"null"[..].into())),
    })
}

fn check_room(tasks: &Tasks, new: &Task) -> Result<(), CallFailure> {
    if tasks.unfinished.len() >= TASK_LIMIT {
        return Err(full(format!("the grain already has {TASK_LIMIT} unfinished tasks")));
    }
    if tasks.bytes + new.call.cost() > TASK_BYTE_LIMIT {
        return Err(full(format!("the grain's tasks already hold {TASK_BYTE_LIMIT} bytes")));
    }
    let caller = new.call.on_behalf_of.as_deref().and_then(Identity::user);
    let used = [(tasks.unfinished.len(), TASK_LIMIT), (tasks.bytes, TASK_BYTE_LIMIT)];
    if caller.is_some_and(|user| used.iter().any(|(used, limit)| user.must_leave_room(*used, *limit))) {
        return Err(full("the grain has no room for further tasks of visitors".into()));
    }
    let account = |task: &Task| {
        let user = task.call.on_behalf_of.as_deref().and_then(Identity::user);
        user.map(|user| user.account().clone())
    };
    let Some(user) = account(new) else { return Ok(()) };
    let own = tasks
        .unfinished()
        .filter(|(_, it, _)| account(it).as_ref() == Some(&user));
    let (count, bytes) = own.fold((0, 0), |(count, bytes), (_, it, _)| (count + 1, bytes + it.call.cost()));
    if count >= USER_TASK_LIMIT {
        return Err(full(format!(
            "this user already has {USER_TASK_LIMIT} unfinished tasks in the grain"
        )));
    }
    if bytes + new.call.cost() > TASK_BYTE_LIMIT / 4 {
        return Err(full(format!(
            "this user's unfinished tasks in the grain already hold {bytes} bytes"
        )));
    }
    Ok(())
}

fn full(cause: String) -> CallFailure {
    CallFailure::before(Code::TooManyTasks, format!("{cause}: retry later"))
}
