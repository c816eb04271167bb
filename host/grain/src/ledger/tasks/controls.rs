//! Shows tasks to callers and operators, and cancels, retries and kills them.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::system::{
    CANCEL, Control, EventKind, Progress, Task, TaskError, TaskFilter, TaskId, TaskRequest, TaskState, TaskView, Wait,
    WaitId, WaitKind,
};

use super::shortened;
use crate::ledger::Ledger;
use crate::ledger::listing::without_arguments;

/// Waits in a view.
const WAITS_SHOWN: usize = 16;

impl Ledger {
    /// Carries out a request. `is_held` is whether tasks keep the grain from its type's current revision.
    pub(crate) fn serve_tasks(&mut self, request: &TaskRequest, is_held: bool) -> Vec<TaskView> {
        let mut selected = self.select(&request.filter, is_held);
        match request.control {
            Some(control) => selected.retain(|id| self.control(*id, control)),
            None => selected.truncate(TaskRequest::PAGE),
        }
        let mut views: Vec<_> = selected.into_iter().filter_map(|id| self.view(id, request)).collect();
        if !request.is_brief {
            self.name_paused_task(&mut views);
        }
        views
    }

    /// A task without waits awaits another's code, such as a lock or a place in a queue. Only the guest knows whose, but a
    /// paused task is the one that will not release it by itself.
    fn name_paused_task(&self, views: &mut [TaskView]) {
        let is_blocked = |view: &&mut TaskView| view.state == TaskState::Waiting && view.wait_count == 0;
        let mut blocked = views.iter_mut().filter(is_blocked).peekable();
        let Some(tasks) = blocked.peek().and(self.tasks()) else {
            return;
        };
        let paused = tasks
            .progress
            .iter()
            .filter(|(_, it)| it.is_live && it.dead_letter.is_some());
        let Some((id, _)) = paused.min_by_key(|(_, progress)| progress.order) else {
            return;
        };
        let name: Arc<str> = format!("in other code, perhaps held up by paused task {id}").into();
        for view in blocked {
            view.wait_count = 1;
            view.waits.push(Wait {
                kind: WaitKind::Condition,
                name: Arc::clone(&name),
                callee: None,
                number: 0,
                since_ms: view.events.last().map_or(self.wall_ms, |event| event.at_ms),
                restart: None,
                is_shielded: false,
                is_withdrawn: false,
                end: None,
            });
        }
    }

    /// Returns whether the control applies to the task.
    pub(crate) fn control(&mut self, id: TaskId, control: Control) -> bool {
        let applies = |progress: &Arc<Progress>| progress.end.is_some() == (control == Control::Release);
        let Some(progress) = self.progress_of(id).filter(applies) else {
            return false;
        };
        match control {
            // A workflow's grain is deleted when this result expires.
            Control::Release if self.task_of(id).is_some_and(|task| task.is_workflow) => return false,
            Control::Release => self.remove_task(id),
            Control::Kill => {
                let killed = TaskError::new(Code::Killed.as_str(), "an operator has killed the task");
                self.end_task(id, Err(killed), true);
            }
            // It has done nothing to compensate for. One that an upgrade has restarted starts, and fails at its first wait.
            Control::Cancel if progress.steps == 0 => {
                let cancelled = TaskError::new(Code::Cancelled.as_str(), "the task was cancelled while it was queued");
                self.end_task(id, Err(cancelled), true);
            }
            // A second cancellation would interrupt the compensation for the first.
            Control::Cancel if progress.is_cancelled => {}
            Control::Cancel => self.cancel(id),
            Control::Retry if progress.dead_letter.is_none() => return false,
            Control::Retry => {
                self.resume(id);
                self.note(id, EventKind::Retried, Arc::default(), None);
            }
        }
        true
    }

    /// Cancels the task that a call has started, unless others wait for it too.
    pub(super) fn cancel_callee(&mut self, caller: &(GrainName, WaitId)) {
        let mut unfinished = self.tasks().into_iter().flat_map(|tasks| tasks.unfinished());
        let found = unfinished.find(|(_, task, _)| task.callers == std::slice::from_ref(caller));
        let id = found.map(|(id, ..)| id);
        drop(unfinished);
        id.into_iter().for_each(|id| _ = self.control(id, Control::Cancel));
    }

    fn cancel(&mut self, id: TaskId) {
        let (Some(task), Some(tasks)) = (self.task_of(id), self.tasks()) else {
            return;
        };
        let is_callee = |wait: &Wait| wait.kind == WaitKind::Task && !wait.is_shielded && wait.end.is_none();
        let callees = tasks.waits_of(id).filter(|(_, wait)| is_callee(wait));
        let callees: Vec<_> = callees.filter_map(|(id, it)| Some((id, it.callee.clone()?))).collect();
        for (wait, callee) in callees {
            self.send(task.call.about(wait, (callee, CANCEL, Vec::new())));
        }
        self.change(id, |progress| {
            (progress.is_cancelled, progress.pins) = (true, progress.is_live)
        });
        self.resume(id);
        self.note(id, EventKind::Cancelled, Arc::default(), None);
    }

    fn resume(&mut self, id: TaskId) {
        self.unpause(id);
        let wall_ms = self.wall_ms;
        self.change(id, |progress| {
            (progress.is_ready, progress.due_ms) = (true, Some(wall_ms))
        });
    }

    fn select(&self, filter: &TaskFilter, is_held: bool) -> Vec<TaskId> {
        let Some(tasks) = self.tasks() else { return Vec::new() };
        let is_selected = |(id, progress): &(&TaskId, &Arc<Progress>)| {
            let Some(call) = tasks.tasks.get(id).map(|task| &task.call) else {
                return false;
            };
            let user = call.on_behalf_of.as_deref().and_then(Identity::user);
            filter.method.as_ref().is_none_or(|method| *method == call.method)
                && filter.state.is_none_or(|state| state == progress.state(self.wall_ms))
                && (!filter.is_unfinished || progress.end.is_none())
                && (!filter.is_behind || is_held && progress.pins)
                && (filter.user.is_none() || filter.user.as_ref() == user.map(|user| &user.subject))
                && progress.order > filter.after
        };
        let range = filter.id.unwrap_or(TaskId(0))..=filter.id.unwrap_or(TaskId(u64::MAX));
        let mut selected: Vec<_> = tasks.progress.range(range).filter(is_selected).collect();
        selected.sort_by_key(|(_, progress)| progress.order);
        selected.into_iter().map(|(id, _)| *id).collect()
    }

    fn view(&self, id: TaskId, request: &TaskRequest) -> Option<TaskView> {
        let (tasks, is_listed) = (self.tasks()?, request.filter.id.is_none());
        let (task, mut progress) = (tasks.tasks.get(&id)?, Progress::clone(tasks.progress.get(&id)?));
        if let Some((_, result)) = progress.end.as_mut().filter(|_| is_listed) {
            let brief = |error: &TaskError| TaskError::new(&error.code, shortened(&error.message));
            *result = Arc::new((**result).as_ref().map(|_| Box::default()).map_err(brief));
        }
        let mut view = TaskView {
            id,
            state: progress.state(self.wall_ms),
            task: Task {
                call: without_arguments(&task.call),
                first_call: None,
                callers: Vec::new(),
                ..**task
            },
            progress,
            wait_count: 0,
            waits: Vec::new(),
            events: Vec::new(),
        };
        if request.is_brief {
            return Some(view);
        }
        let pending = tasks
            .waits_of(id)
            .filter(|(_, it)| !it.is_withdrawn && it.end.is_none());
        let shown = |(_, wait): (WaitId, &Arc<Wait>)| Wait {
            restart: wait.restart.as_deref().map(without_arguments),
            name: if wait.is_exchange() {
                Arc::default()
            } else {
                wait.name.clone()
            },
            ..Wait::clone(wait)
        };
        view.wait_count = pending.clone().count() as u64;
        view.waits = pending.take(WAITS_SHOWN).map(shown).collect();
        view.events = tasks.events_of(id).map(|(_, event)| event.clone()).collect();
        if is_listed {
            let cause = view
                .events
                .iter()
                .rfind(|event| event.kind == EventKind::Paused)
                .cloned();
            view.events = cause
                .filter(|_| view.progress.dead_letter.is_some())
                .into_iter()
                .collect();
        }
        Some(view)
    }
}
