//! What a running turn does to its grain's tasks: it starts one, runs a step, or wakes some.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Revision;
use granary_core::identity::Identity;
use granary_core::rng::Rng;
use granary_core::system::{
    Ended, Message, Place, Progress, QUEUE_BYTE_LIMIT, QUEUE_LIMIT, Submitter, TASK_BYTE_LIMIT, TASK_LIMIT, Task,
    TaskId, TaskKey, TaskResult, TaskRules, Tasks, USER_TASK_LIMIT, WAIT_LIMIT, Wait, WaitId, Withholding,
};
use granary_schema::description::Contract;

use super::table::is_cancellation;
use super::{StagedStep, StagedTasks, groups, table};
use crate::staged::{TurnEffects, check_arguments};

/// Bytes of results after which a step gets no further one. The guest has to hold all of them at once.
const STEP_BYTES: usize = 1 << 20;
/// Results per step, so that a large fan-out fits into the CPU time of its steps.
const STEP_RESULTS: usize = 256;
/// Tasks that may wait for one workflow.
const CALLER_LIMIT: usize = 256;
/// The groups of the tasks above it that a task knows. The search for cycles has to find a deadlock with any other.
const GROUP_DEPTH: usize = 32;

/// What a step starts with.
#[derive(Debug)]
pub struct StepInput {
    /// The task's method, caller and trace.
    pub call: Arc<Message>,
    /// Whether the guest has to call the method.
    pub is_start: bool,
    /// Whether the task has been asked to cancel.
    pub is_cancelled: bool,
    /// Whether it gets nothing but that cancellation.
    pub cancels_first: bool,
    /// See [`Standing::must_wait`](granary_core::system::Standing::must_wait).
    pub must_wait: bool,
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

    /// Makes the turn's call attach to the task that an earlier call with the same idempotency key has started.
    pub(super) fn attach_by_key(&mut self, key: &TaskKey) -> Result<Option<TaskId>, CallFailure> {
        let found = self
            .tasks()
            .and_then(|tasks| tasks.entry(*tasks.by_key.get(&key.call)?));
        let Some((id, first)) = found.and_then(|(id, task, _)| Some((id, task.run.as_ref()?.key?))) else {
            return Ok(None);
        };
        if !first
            .exact
            .zip(key.exact)
            .map_or(first.fingerprint == key.fingerprint, |(a, b)| a == b)
        {
            let detail = "this idempotency-key was used with a different method or arguments: use a new key";
            return Err(CallFailure::before(Code::IdempotencyMismatch, detail));
        }
        self.staged_tasks().called = Some(id);
        Ok(Some(id))
    }

    /// The previous run of a repeating schedule, if that is still in line.
    fn previous_run(&self, task: &Task) -> Option<TaskId> {
        let (tasks, submitter) = (self.tasks()?, Submitter::of(task)?);
        let repeats =
            matches!(&submitter, Submitter::Schedule(name) if self.schedules.get(name).is_some_and(Option::is_some));
        let is_same = |id: &TaskId| {
            tasks
                .tasks
                .get(id)
                .is_some_and(|it| (&it.call.method, &it.call.args) == (&task.call.method, &task.call.args))
        };
        tasks
            .groups
            .in_line_for(&submitter)
            .take_while(|_| repeats)
            .find(is_same)
    }

    /// Adds a task, and returns whether it has to wait for its `place`. Otherwise the turn must run its first step, or queue it.
    pub fn create_task(&mut self, task: Task, mut place: Option<Place>) -> Result<(TaskId, bool), CallFailure> {
        // A request's body has met the limit for all handlers.
        if !task.is_handler() {
            check_arguments(&task.call)?;
        }
        let is_in_line = place
            .as_ref()
            .zip(self.tasks())
            .is_some_and(|(it, tasks)| tasks.groups.is_full(&it.group, it.limit));
        if let Some(previous) = self.previous_run(&task).filter(|_| is_in_line) {
            return Ok((previous, true));
        }
        if let Some(tasks) = self.tasks() {
            check_room(tasks, &task, is_in_line)?;
        }
        place
            .iter_mut()
            .for_each(|place| place.since_ms = (!is_in_line).then_some(task.created_ms));
        let id = TaskId(Rng::new(!self.salt).draw());
        let staged = self.staged_tasks();
        (staged.called, staged.created, staged.place) = (Some(id), Some(task), place);
        Ok((id, is_in_line))
    }

    /// Whether a new task should wait for the grain's upgrade. It need not if that may take longer than the drain.
    pub fn is_draining(&self, drain_ms: u64, now_ms: u64) -> bool {
        let is_brief = |(_, task, progress)| table::is_brief(task, progress, drain_ms, now_ms);
        self.pins().next().is_some() && self.pins().all(is_brief)
    }

    fn pins(&self) -> impl Iterator<Item = (TaskId, &Task, &Progress)> {
        let tasks = self.tasks().into_iter();
        tasks.flat_map(|tasks| tasks.pinning.iter().filter_map(|id| tasks.entry(*id)))
    }

    /// Lets a task start when none pins the grain, or at `until_ms` on the code that runs by then.
    pub fn queue_task(&mut self, task: TaskId, until_ms: Option<u64>) {
        self.staged_tasks().queued = Some((task, until_ms));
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
            cancels_first: progress.is_some_and(|progress| progress.standing.withholding == Withholding::Active),
            must_wait: progress.is_some_and(|progress| progress.standing.must_wait),
            results: Vec::new(),
        };
        let (mut offered, mut bytes) = (tasks.map_or_else(Vec::new, |it| it.ended_waits(task, now_ms)), 0);
        if input.cancels_first {
            offered.retain(|ended| {
                tasks
                    .and_then(|it| it.waits.get(&ended.wait))
                    .is_some_and(|it| is_cancellation(it))
            });
        }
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
            rules: TaskRules::EARLIER,
            limit: None,
            stream_drain_ms: None,
            repeated: Vec::new(),
            wait_base,
            offered,
            waits: Vec::new(),
            withdrawn: BTreeSet::new(),
            outcome: None,
        });
        Some(input)
    }

    /// Notes what the running code says of the step's method, and what the step has done to earlier calls and requests.
    pub(super) fn update_step(&mut self, contract: &Contract, method: &str, repeated: Vec<(WaitId, Wait)>) {
        let Some(step) = &mut self.staged_tasks().step else {
            return;
        };
        let place = contract
            .method(method)
            .and_then(|(_, method)| groups::place_for(method));
        (step.rules, step.limit, step.repeated) = (table::rules_of(contract), place.map(|it| it.limit), repeated);
    }

    /// Notes that the grain's streamed responses have to end within this time, so that it can be upgraded.
    pub fn drain_streams(&mut self, drain_ms: u64) {
        let step = self.staged_tasks().step.iter_mut();
        step.for_each(|step| step.stream_drain_ms = Some(drain_ms));
    }

    /// The task whose step is running.
    pub fn running_task(&self) -> Option<TaskId> {
        Some(self.tasks.as_ref()?.step.as_ref()?.task)
    }

    /// The running task's pending calls and requests, unless the step has nothing to do with them.
    pub(super) fn pending_calls(&self, has_new_calls: bool) -> Vec<(WaitId, Arc<Wait>)> {
        let tasks = self.tasks().filter(|tasks| has_new_calls || tasks.unsent_bytes > 0);
        let waits = tasks
            .zip(self.running_task())
            .into_iter()
            .flat_map(|(tasks, id)| tasks.waits_of(id));
        let pending = waits.filter(|(_, wait)| wait.end.is_none() && !wait.is_passive());
        pending.map(|(id, wait)| (id, wait.clone())).collect()
    }

    /// The groups in which the running task, or one that awaits it, has a place.
    pub(super) fn held_groups(&self) -> Vec<u64> {
        let Some(staged) = &self.tasks else { return Vec::new() };
        let stored = self
            .tasks()
            .zip(self.running_task())
            .and_then(|(tasks, id)| tasks.entry(id));
        let stored = stored.map(|(_, task, progress)| (task, &progress.standing.place));
        let Some((task, place)) = stored.or(staged.created.as_ref().map(|task| (task, &staged.place))) else {
            return Vec::new();
        };
        let inherited = task
            .run
            .iter()
            .flat_map(|run| run.groups.iter().rev().take(GROUP_DEPTH).rev().copied());
        inherited
            .chain(
                place
                    .as_ref()
                    .map(|place| groups::hash(&task.call.target, &place.group)),
            )
            .collect()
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
            return Err(format!(
                "a task can wait for at most {WAIT_LIMIT} things at once: work in batches"
            ));
        }
        let added: usize = waits.iter().map(|(_, wait)| wait.cost()).sum();
        // Higher than the limit on results, so that the step which would remove them still fits.
        if tasks.map_or(0, Tasks::bytes) + added > 3 * TASK_BYTE_LIMIT {
            return Err(format!(
                "the grain's tasks would hold more than {} bytes",
                3 * TASK_BYTE_LIMIT
            ));
        }
        (step.waits, step.withdrawn, step.outcome) = (waits, withdrawn, outcome);
        Ok(())
    }

    /// Notes that the guest wants to run the `woken` tasks, and one of those whose conditions are `satisfied`.
    pub fn wake_tasks(&mut self, mut woken: Vec<TaskId>, satisfied: Vec<TaskId>) {
        let satisfied = BTreeSet::from_iter(satisfied);
        let tasks = self.tasks().filter(|_| !satisfied.is_empty());
        woken.extend(tasks.and_then(|tasks| table::oldest_able(tasks, |id| satisfied.contains(&id))));
        if !woken.is_empty() {
            self.staged_tasks().woken = woken;
        }
    }

    pub(super) fn staged_tasks(&mut self) -> &mut StagedTasks {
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

fn check_room(tasks: &Tasks, new: &Task, is_in_line: bool) -> Result<(), CallFailure> {
    let (what, used @ [(count, count_limit), (bytes, byte_limit)]) = match is_in_line {
        true => (
            "queued",
            [
                (tasks.groups.in_line().len(), QUEUE_LIMIT),
                (tasks.groups.bytes(), QUEUE_BYTE_LIMIT),
            ],
        ),
        false => (
            "unfinished",
            [(tasks.unfinished.len(), TASK_LIMIT), (tasks.bytes(), TASK_BYTE_LIMIT)],
        ),
    };
    if count >= count_limit {
        return Err(full(format!("the grain already has {count_limit} {what} tasks")));
    }
    if bytes + new.call.cost() > byte_limit {
        return Err(full(format!("the grain's tasks already hold {byte_limit} bytes")));
    }
    let caller = new.call.on_behalf_of.as_deref().and_then(Identity::user);
    if caller.is_some_and(|user| used.iter().any(|(used, limit)| user.must_leave_room(*used, *limit))) {
        return Err(full("the grain has no room for further tasks of visitors".into()));
    }
    let Some(user @ Submitter::User(_)) = Submitter::of(new) else {
        return Ok(());
    };
    let running = tasks
        .unfinished()
        .filter(|(_, it, _)| Submitter::of(it).as_ref() == Some(&user));
    let own = running.chain(tasks.groups.in_line_for(&user).filter_map(|id| tasks.entry(id)));
    let (count, bytes) = own.fold((0, 0), |(count, bytes), (_, it, _)| (count + 1, bytes + it.call.cost()));
    if count >= USER_TASK_LIMIT {
        return Err(full(format!(
            "this user already has {USER_TASK_LIMIT} unfinished tasks in the grain"
        )));
    }
    // In Base64, the largest request alone exceeds the allowance.
    let needed = if new.is_handler() { 0 } else { new.call.cost() };
    if bytes + needed > TASK_BYTE_LIMIT / 4 {
        return Err(full(format!(
            "this user's unfinished tasks in the grain already hold {bytes} bytes"
        )));
    }
    Ok(())
}

pub(super) fn full(cause: String) -> CallFailure {
    CallFailure::before(Code::TooManyTasks, format!("{cause}: retry later"))
}
