//! The ledger's rules for a task's life: its steps, its end and its expiry. The protocol is described in
//! [`tasks`](granary_core::system::tasks).

mod bodies;
mod controls;
mod exchanges;
mod held;
mod replies;

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, Lsn};
use granary_core::system::{
    DeadLetter, Edit, EventKind, Message, Progress, TASK_BYTE_LIMIT, TRAP_LIMIT, Task, TaskEdit, TaskError, TaskEvent,
    TaskId, TaskResult, Tasks, Wait, WaitId, WaitKind, call_id,
};

use super::listing::without_arguments;
use super::{Delivery, Ledger, Origin};
use crate::lanes::backoff_ms;
use crate::rules::Rule;
use crate::staged::{StagedStep, StagedTasks};

/// Entries kept of a timeline.
const TIMELINE: u64 = 32;
/// Characters kept of an error in it.
const ERROR_LIMIT: usize = 500;
/// Ended tasks per grain. Beyond this, results expire early.
const ENDED_LIMIT: usize = 10_000;
/// Bytes of an ended task's arguments that are not worth an edit to remove them.
const KEPT_ARGUMENTS: usize = 256;
/// How long a result stays although the table is large, or its grain is deleted. Its caller has fetched it by then.
const RESULT_LEAST_MS: u64 = 60_000;

impl Ledger {
    pub(crate) fn tasks(&self) -> Option<&Tasks> {
        self.state.as_ref()?.tasks()
    }

    /// The step that has been due for longest, and since when.
    pub(super) fn next_step(&self) -> Option<(u64, Delivery)> {
        let tasks = self.tasks().filter(|_| !self.is_paused())?;
        let due = tasks.by_due.first().filter(|(due_ms, ..)| *due_ms <= self.wall_ms);
        // A ready task has a due time too, but the clock may have been set back since.
        let (due_ms, id) = due
            .map(|(ms, _, id)| (*ms, *id))
            .or(tasks.ready.first().map(|id| (0, *id)))?;
        let (task, progress) = (tasks.tasks.get(&id)?, tasks.progress.get(&id)?);
        let message = match progress.is_live {
            true => Arc::new(Message {
                on_behalf_of: task.call.on_behalf_of.clone(),
                ..Arc::unwrap_or_clone(without_arguments(&task.call))
            }),
            false => task.call.clone(),
        };
        let delivery = Delivery {
            origin: Origin::Step(id),
            // A step that has not committed has had no effect, so another activation may give it other IDs.
            call: call_id(&(message.target.clone(), (id, progress.steps)), self.nonce),
            message,
            record: None,
        };
        Some((due_ms, delivery))
    }

    pub(crate) fn forget_synced_steps(&mut self, durable: Lsn) {
        let synced = self
            .unsynced_steps
            .partition_point(|(_, at)| at.is_some_and(|at| at <= durable));
        match synced == self.unsynced_steps.len() {
            // Frees the allocation, which a waiting task would otherwise keep.
            true => self.unsynced_steps = Vec::new(),
            false => drop(self.unsynced_steps.drain(..synced)),
        }
    }

    /// Whether a delivery is a step that has to wait, because its task's previous step is not durable.
    pub(crate) fn is_early(&mut self, delivery: &Delivery, durable: Lsn) -> bool {
        self.forget_synced_steps(durable);
        let is_unsynced = |id: &TaskId| self.unsynced_steps.iter().any(|(task, _)| task == id);
        matches!(&delivery.origin, Origin::Step(id) if is_unsynced(id)) && Rule::DurableSteps.holds()
    }

    /// `caller` is the task that waits for the turn's call. It is taken if that call has started a task.
    pub(super) fn accept_tasks(&mut self, staged: StagedTasks, caller: &mut Option<(GrainName, WaitId)>) {
        if let Some((id, task)) = staged.called.zip(staged.created) {
            let needs_new_code = staged.queued == Some(None);
            let progress = Progress {
                order: self.next_number(),
                awaits_upgrade: staged.queued.is_some(),
                needs_new_code,
                due_ms: (staged.queued.flatten()).or((needs_new_code && caller.is_some()).then_some(self.wall_ms)),
                ..Progress::default()
            };
            let (method, callers) = (task.call.method.clone(), caller.take().into_iter().collect());
            self.edit_tasks(TaskEdit::Task(id, Some(Arc::new(Task { callers, ..task }))));
            self.edit_tasks(TaskEdit::Progress(id, Some(Arc::new(progress))));
            self.note(id, EventKind::Created, method, None);
        } else if let Some(id) = staged.called {
            caller.take().into_iter().for_each(|caller| self.add_caller(id, caller));
        }
        staged.step.into_iter().for_each(|step| self.accept_step(step));
        if let Some((task, signal)) = staged.signal {
            let number = self.next_number();
            self.edit_tasks(TaskEdit::Signal(WaitId { task, number }, Some(Arc::new(signal))));
            if self.has_ended_waits(task) {
                self.wake(task);
            }
        }
        staged.woken.into_iter().for_each(|id| self.wake(id));
    }

    fn accept_step(&mut self, step: StagedStep) {
        let task = step.task;
        for ended in step.offered.iter().filter(|it| !step.withdrawn.contains(&it.wait)) {
            if Rule::ConsumeResults.holds() {
                self.remove_wait(ended.wait, Some(ended.at_ms));
            }
            ended
                .signal
                .into_iter()
                .for_each(|id| self.edit_tasks(TaskEdit::Signal(id, None)));
        }
        step.withdrawn.into_iter().for_each(|id| self.withdraw(id, true));
        let last_wait = step.waits.iter().map(|(id, _)| id.number).max().unwrap_or(0);
        for (id, mut wait) in step.waits {
            self.check_body_wait(id, &mut wait);
            self.edit_tasks(TaskEdit::Wait(id, Some(Arc::new(wait))));
        }
        let Some(tasks) = self.tasks() else { return };
        let sleeps = tasks.waits_of(task).filter(|(_, wait)| wait.is_timed());
        let (due_ms, is_at_restart) = (
            sleeps.map(|(_, it)| it.number).min(),
            tasks.restart_point(task).is_some(),
        );
        self.change(task, |progress| {
            (progress.revision, progress.is_live, progress.awaits_upgrade) = (step.revision, true, false);
            (progress.is_ready, progress.due_ms, progress.traps) = (false, due_ms, 0);
            // A restart would lose the cancellation.
            progress.pins = !is_at_restart || progress.is_cancelled;
            progress.steps += 1;
            progress.last_wait = progress.last_wait.max(last_wait);
        });
        if step.outcome.is_none() {
            self.unsynced_steps.push((task, None));
        }
        match step.outcome {
            Some(result) => self.end_task(task, result, false),
            None if self.has_ended_waits(task) => self.wake(task),
            None => {}
        }
    }

    /// Notes a step that was undone. Returns false if that changes nothing, because the host was at fault.
    ///
    /// `is_behind` is whether the grain has yet to reach its type's current revision.
    pub(crate) fn fail_step(&mut self, id: TaskId, failure: &CallFailure, has_run: bool, is_behind: bool) -> bool {
        let (Some(progress), is_pinned) = (self.progress_of(id), self.tasks().is_some_and(Tasks::is_pinned)) else {
            return false;
        };
        let is_misfit =
            !progress.is_live && matches!(failure.code, Code::UnknownMethod | Code::BadArguments | Code::Forbidden);
        if is_misfit && is_behind {
            if is_pinned {
                let is_awaited = self.task_of(id).is_some_and(|task| !task.callers.is_empty());
                let due_ms = is_awaited.then_some(self.wall_ms + backoff_ms(u32::MAX));
                self.change(id, |it| {
                    (it.awaits_upgrade, it.needs_new_code, it.is_ready, it.due_ms) = (true, true, false, due_ms)
                });
            }
            return is_pinned;
        }
        if is_misfit && progress.steps == 0 {
            self.end_task(id, Err(failure.clone().into()), false);
        } else if is_misfit || has_run && failure.code != Code::Overloaded {
            let (traps, wall_ms) = (progress.traps + 1, self.wall_ms);
            let due_ms = (traps < TRAP_LIMIT && !is_misfit).then(|| wall_ms + backoff_ms(traps));
            self.change(id, |it| {
                (it.traps, it.due_ms, it.is_ready, it.awaits_upgrade) = (traps, due_ms, false, false)
            });
            match due_ms {
                Some(_) => self.note(id, EventKind::Trapped, Arc::default(), Some(&failure.to_string())),
                None => self.pause(id, failure),
            }
        } else {
            return false;
        }
        true
    }

    /// The dead letter puts the task into the index, the status and the alerts that operators already watch.
    fn pause(&mut self, id: TaskId, failure: &CallFailure) {
        let Some(task) = self.task_of(id) else { return };
        let message = Message {
            reply_to: Some(WaitId { task: id, number: 0 }),
            ..Arc::unwrap_or_clone(without_arguments(&task.call))
        };
        let dead = DeadLetter {
            sender: Some(message.target.clone()),
            message: Arc::new(message),
            schedule: None,
            code: failure.code.as_str().into(),
            detail: format!("task {id} is paused: {}", shortened(&failure.detail)).into(),
            at_ms: self.wall_ms,
        };
        let number = self.next_number();
        self.edit(Edit::DeadLetter(number, Some(Arc::new(dead))));
        self.change(id, |progress| progress.dead_letter = Some(number));
        self.note(id, EventKind::Paused, Arc::default(), Some(&failure.to_string()));
    }

    /// Forgets a task's failed steps.
    fn unpause(&mut self, id: TaskId) {
        if let Some(number) = self.progress_of(id).and_then(|progress| progress.dead_letter) {
            self.edit(Edit::DeadLetter(number, None));
        }
        self.change(id, |progress| (progress.traps, progress.dead_letter) = (0, None));
    }

    /// Gives a task its result. Its calls go on, and so do its requests unless it `is_killed`.
    fn end_task(&mut self, id: TaskId, result: TaskResult, is_killed: bool) {
        let (Some(task), Some(tasks)) = (self.task_of(id), self.tasks()) else {
            return;
        };
        let waits: Vec<WaitId> = tasks.waits_of(id).map(|(id, _)| id).collect();
        let signals: Vec<_> = tasks.signals_of(id).map(|(id, it)| (id, it.name.clone())).collect();
        waits.into_iter().for_each(|wait| self.withdraw(wait, is_killed));
        self.close_bodies(id);
        if let Some((_, name)) = signals.first() {
            let error = format!("the task has ended with {} unread signals", signals.len());
            self.note(id, EventKind::Unheard, format!("signal {name}").into(), Some(&error));
        }
        signals
            .into_iter()
            .for_each(|(id, _)| self.edit_tasks(TaskEdit::Signal(id, None)));
        self.unpause(id);
        self.note(
            id,
            EventKind::Ended,
            task.call.method.clone(),
            error_text(&result).as_deref(),
        );
        for caller in &task.callers {
            self.send_outcome(caller.clone(), &result, &task.call);
        }
        let wall_ms = self.wall_ms;
        self.change(id, |progress| {
            (
                progress.is_live,
                progress.pins,
                progress.is_ready,
                progress.awaits_upgrade,
            ) = Default::default();
            progress.due_ms = Some(wall_ms.saturating_add(task.retention_ms));
            progress.end = Some((wall_ms, Arc::new(result)));
        });
        if task.is_workflow {
            return;
        }
        if task.call.args.len() > KEPT_ARGUMENTS {
            let (call, callers) = (without_arguments(&task.call), Vec::new());
            self.edit_tasks(TaskEdit::Task(
                id,
                Some(Arc::new(Task {
                    call,
                    callers,
                    ..Task::clone(&task)
                })),
            ));
        }
        self.make_room();
        // The other results are too young to go. If this one stayed, no task could start, and so none would make room.
        if self.tasks().is_some_and(|tasks| tasks.bytes > TASK_BYTE_LIMIT / 2) {
            self.change(id, |it| it.due_ms = it.due_ms.min(Some(wall_ms + RESULT_LEAST_MS)));
        }
    }

    /// Kills all tasks, because the memory that they are in goes. The key is then free for another workflow.
    pub(crate) fn kill_tasks(&mut self, why: &str) {
        let Some(tasks) = self.tasks().filter(|_| Rule::EndWithMemory.holds()) else {
            return;
        };
        let all: Vec<_> = tasks.tasks.iter().map(|(id, task)| (*id, task.clone())).collect();
        let least_ms = self.wall_ms + RESULT_LEAST_MS;
        for (id, task) in all {
            if self.progress_of(id).is_some_and(|progress| progress.end.is_none()) {
                self.end_task(id, Err(TaskError::new(Code::Killed.as_str(), why)), true);
            }
            if task.is_workflow {
                let is_workflow = false;
                let task = Task {
                    is_workflow,
                    ..Task::clone(&task)
                };
                self.edit_tasks(TaskEdit::Task(id, Some(Arc::new(task))));
            }
            self.change(id, |progress| progress.due_ms = progress.due_ms.min(Some(least_ms)));
        }
    }

    /// Queues the tasks that wait at restart points, for the commit that moves the grain to other code.
    pub(crate) fn restart_tasks(&mut self) {
        let Some(tasks) = self.tasks() else { return };
        let point = |(id, task, _): (TaskId, &Task, _)| Some((id, task.clone(), tasks.restart_point(id)?.clone()));
        for (id, task, point) in tasks.unfinished().filter_map(point).collect::<Vec<_>>() {
            let Some(restart) = &point.restart else { continue };
            let call = Arc::new(Message {
                on_behalf_of: task.call.on_behalf_of.clone(),
                ..Message::clone(restart)
            });
            let first_call = task.is_workflow.then(|| task.first_call().clone());
            self.edit_tasks(TaskEdit::Task(
                id,
                Some(Arc::new(Task {
                    call,
                    first_call,
                    ..task
                })),
            ));
            let waits = self.tasks().into_iter().flat_map(|tasks| tasks.waits_of(id));
            for wait in waits.map(|(id, _)| id).collect::<Vec<_>>() {
                self.withdraw(wait, false);
            }
            self.close_bodies(id);
            self.unpause(id);
            let due_ms = if point.kind == WaitKind::Sleep {
                point.number
            } else {
                self.wall_ms
            };
            self.change(id, |progress| {
                (progress.is_live, progress.pins, progress.is_ready) = (false, false, false);
                progress.due_ms = Some(due_ms);
                if Rule::FreshWaitIds.holds() {
                    progress.wait_base = progress.last_wait;
                }
            });
            self.note(id, EventKind::Restarted, restart.method.clone(), None);
        }
    }

    /// Lets the tasks that wait for an upgrade start, once nothing holds it back. Their wake-up brings it about.
    pub(super) fn release_queued_tasks(&mut self) {
        let Some(tasks) = self.tasks().filter(|tasks| !tasks.is_pinned()) else {
            return;
        };
        let wall_ms = self.wall_ms;
        for id in tasks.awaiting_upgrade.clone() {
            self.change(id, |it| {
                (it.awaits_upgrade, it.is_ready, it.due_ms) = (false, true, Some(wall_ms))
            });
        }
    }

    /// Removes the results that have expired. Returns whether that ends a workflow, whose grain is then to be deleted.
    pub(crate) fn expire_tasks(&mut self) -> bool {
        let Some(tasks) = self.tasks().filter(|_| !self.is_paused()) else {
            return false;
        };
        let (wall_ms, is_busy, mut is_over) = (self.wall_ms, !tasks.unfinished.is_empty(), false);
        let expired = tasks.ended.range(..=(wall_ms, TaskId(u64::MAX))).map(|(_, id)| *id);
        for id in expired.collect::<Vec<_>>() {
            let is_workflow = self.task_of(id).is_some_and(|task| task.is_workflow);
            if is_workflow && is_busy {
                self.change(id, |progress| progress.due_ms = Some(wall_ms + RESULT_LEAST_MS));
            } else {
                is_over |= is_workflow;
                self.remove_task(id);
            }
        }
        is_over
    }

    fn make_room(&mut self) {
        let is_full = |tasks: &&Tasks| tasks.ended.len() > ENDED_LIMIT || tasks.bytes > TASK_BYTE_LIMIT / 2;
        while let Some(tasks) = self.tasks().filter(is_full) {
            let is_old = |id: &TaskId| {
                let end = tasks.progress.get(id).and_then(|progress| progress.end.as_ref());
                end.is_none_or(|(at_ms, _)| at_ms.abs_diff(self.wall_ms) >= RESULT_LEAST_MS)
            };
            let is_spare = |id: &TaskId| tasks.tasks.get(id).is_none_or(|task| !task.is_workflow);
            let may_go = |id: &TaskId| is_spare(id) && (tasks.ended.len() > ENDED_LIMIT || is_old(id));
            match tasks.ended.iter().map(|(_, id)| *id).find(may_go) {
                Some(id) => self.remove_task(id),
                None => return,
            }
        }
    }

    fn remove_task(&mut self, id: TaskId) {
        let Some(tasks) = self.tasks() else { return };
        let waits = tasks.waits_of(id).map(|(id, _)| TaskEdit::Wait(id, None));
        let events = tasks.events_of(id).map(|(id, _)| TaskEdit::Event(id, None));
        let own = [TaskEdit::Progress(id, None), TaskEdit::Task(id, None)];
        for edit in waits.chain(events).chain(own).collect::<Vec<_>>() {
            self.edit_tasks(edit);
        }
    }

    /// Gives up a wait. A call or request that goes on keeps its entry, so that its failure leaves a record.
    fn withdraw(&mut self, id: WaitId, cancels_request: bool) {
        let Some(wait) = self.wait_of(id) else { return };
        if let Some(error) = wait.end.as_ref().and_then(|(_, result)| error_text(result)) {
            self.note(id.task, EventKind::Unheard, label(&wait), Some(&error));
        }
        // The rest of a response is of no use without the part that this wait would get, or has got.
        let is_unwanted = wait.end.is_none() && cancels_request || self.has_parts(wait.number);
        let cancels = wait.kind == WaitKind::Body || wait.kind == WaitKind::Fetch && is_unwanted;
        if cancels
            && self
                .request_of(wait.number)
                .is_some_and(|request| request.task == id.task)
        {
            self.remove_fetch(wait.number);
        }
        if wait.is_passive() || wait.is_exchange() || wait.end.is_some() || cancels {
            // The guest ends a condition by withdrawing it. The timeline also tells a response's reader of a lost part.
            let is_noted = matches!(wait.kind, WaitKind::Condition | WaitKind::Respond);
            self.remove_wait(id, is_noted.then_some(self.wall_ms));
        } else if !wait.is_withdrawn {
            let is_withdrawn = true;
            let wait = Wait {
                is_withdrawn,
                ..Wait::clone(&wait)
            };
            self.edit_tasks(TaskEdit::Wait(id, Some(Arc::new(wait))));
        }
    }

    /// With `ended_ms`, the wait goes into the timeline.
    fn remove_wait(&mut self, id: WaitId, ended_ms: Option<u64>) {
        let Some(wait) = self.wait_of(id) else { return };
        self.edit_tasks(TaskEdit::Wait(id, None));
        let Some(at_ms) = ended_ms.map(|at_ms| at_ms.max(wait.since_ms)) else {
            return;
        };
        let error = wait.result().and_then(|result| error_text(&result));
        if matches!(wait.kind, WaitKind::Body | WaitKind::Respond) && error.is_none() {
            // The parts of one response would displace all other events.
            return;
        }
        let event = TaskEvent {
            kind: EventKind::Waited,
            at_ms,
            took_ms: at_ms - wait.since_ms,
            label: label(&wait),
            error: error.as_deref().map(shortened),
        };
        self.add_event(id.task, event);
    }

    /// Makes a live task's next step due. One that has failed keeps its backoff.
    fn wake(&mut self, id: TaskId) {
        let wall_ms = self.wall_ms;
        self.change(id, |progress| {
            if progress.is_live && progress.traps == 0 && !progress.is_ready {
                (progress.is_ready, progress.due_ms) = (true, Some(wall_ms));
            }
        });
    }

    fn has_ended_waits(&self, id: TaskId) -> bool {
        self.tasks()
            .is_some_and(|it| !it.ended_waits(id, self.wall_ms).is_empty())
    }

    fn note(&mut self, task: TaskId, kind: EventKind, label: Arc<str>, error: Option<&str>) {
        let event = TaskEvent {
            kind,
            at_ms: self.wall_ms,
            took_ms: 0,
            label,
            error: error.map(shortened),
        };
        self.add_event(task, event);
    }

    fn add_event(&mut self, task: TaskId, event: TaskEvent) {
        let Some(number) = self.progress_of(task).map(|progress| progress.events) else {
            return;
        };
        self.change(task, |progress| progress.events += 1);
        self.edit_tasks(TaskEdit::Event(WaitId { task, number }, Some(Arc::new(event))));
        if let Some(number) = number.checked_sub(TIMELINE) {
            self.edit_tasks(TaskEdit::Event(WaitId { task, number }, None));
        }
    }

    fn change(&mut self, id: TaskId, change: impl FnOnce(&mut Progress)) {
        let Some(old) = self.progress_of(id) else { return };
        let mut new = Progress::clone(&old);
        change(&mut new);
        if new != *old {
            self.edit_tasks(TaskEdit::Progress(id, Some(Arc::new(new))));
        }
    }

    fn edit_tasks(&mut self, edit: TaskEdit) {
        self.edit(Edit::Task(edit));
    }

    fn task_of(&self, id: TaskId) -> Option<Arc<Task>> {
        self.tasks()?.tasks.get(&id).cloned()
    }

    fn progress_of(&self, id: TaskId) -> Option<Arc<Progress>> {
        self.tasks()?.progress.get(&id).cloned()
    }

    fn wait_of(&self, id: WaitId) -> Option<Arc<Wait>> {
        self.tasks()?.waits.get(&id).cloned()
    }
}

/// Keeps only the last of a commit's edits to each task's progress. One step makes several.
pub(super) fn without_superseded(edits: &mut Vec<Edit>) {
    let mut seen = std::collections::BTreeSet::new();
    edits.reverse();
    edits.retain(|edit| !matches!(edit, Edit::Task(TaskEdit::Progress(id, _)) if !seen.insert(*id)));
    edits.reverse();
}

fn label(wait: &Wait) -> Arc<str> {
    format!("{} {}", wait.kind.as_str(), wait.label()).trim_end().into()
}

fn error_text(result: &TaskResult) -> Option<String> {
    let error = result.as_ref().err()?;
    Some(format!("{}: {}", error.code, error.message))
}

fn shortened(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(ERROR_LIMIT)].into()
}
