//! Shows tasks to callers and operators, and cancels, retries and kills them.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::system::{
    CANCEL, Control, EventKind, Progress, Task, TaskError, TaskFilter, TaskId, TaskRequest, TaskState, TaskView, Wait,
    WaitId, WaitKind,
};

use super::table::shortened;
use super::{endings, table};
use crate::deliveries::listing::without_arguments;
use crate::deliveries::{Delivery, Origin};
use crate::ledger::Ledger;
use crate::messages::{marks, outbox};
use crate::requests::bodies;

/// Waits in a view.
const WAITS_SHOWN: usize = 16;

/// Carries out a request. `is_held` is whether tasks keep the grain from its type's current revision.
pub(crate) fn serve_tasks(ledger: &mut Ledger, request: &TaskRequest, is_held: bool) -> Vec<TaskView> {
    let mut selected = select(ledger, &request.filter, is_held);
    match request.control {
        Some(control) => selected.retain(|id| apply_control(ledger, *id, control)),
        None => selected.truncate(TaskRequest::PAGE),
    }
    let mut views: Vec<_> = selected
        .into_iter()
        .filter_map(|id| view_of(ledger, id, request))
        .collect();
    if !request.is_brief {
        name_paused_task(ledger, &mut views);
    }
    views
}

/// A task without waits awaits another's code, such as a lock or a place in a queue. Only the guest knows whose, but a
/// paused task is the one that will not release it by itself.
fn name_paused_task(ledger: &Ledger, views: &mut [TaskView]) {
    let is_blocked = |view: &&mut TaskView| view.state == TaskState::Waiting && view.wait_count == 0;
    let mut blocked = views.iter_mut().filter(is_blocked).peekable();
    let Some(tasks) = blocked.peek().and(ledger.tasks()) else {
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
            since_ms: view.events.last().map_or(ledger.wall_ms, |event| event.at_ms),
            restart: None,
            is_shielded: false,
            is_withdrawn: false,
            end: None,
        });
    }
}

/// Returns whether the control applies to the task.
pub(crate) fn apply_control(ledger: &mut Ledger, id: TaskId, control: Control) -> bool {
    let applies = |progress: &Arc<Progress>| progress.end.is_some() == (control == Control::Release);
    let Some(progress) = table::progress_of(ledger, id).filter(applies) else {
        return false;
    };
    match control {
        // A workflow's grain is deleted when this result expires.
        Control::Release if table::task_of(ledger, id).is_some_and(|task| task.is_workflow) => return false,
        Control::Release => table::remove_task(ledger, id),
        Control::Kill => {
            let killed = TaskError::new(Code::Killed.as_str(), "an operator has killed the task");
            endings::end_task(ledger, id, Err(killed), true);
        }
        // It has done nothing to compensate for. One that an upgrade has restarted starts, and fails at its first wait.
        Control::Cancel if progress.steps == 0 => {
            let cancelled = TaskError::new(Code::Cancelled.as_str(), "the task was cancelled while it was queued");
            endings::end_task(ledger, id, Err(cancelled), true);
        }
        // A second cancellation would interrupt the compensation for the first.
        Control::Cancel if progress.is_cancelled => {}
        Control::Cancel => cancel(ledger, id),
        Control::Retry if progress.dead_letter.is_none() => return false,
        Control::Retry => {
            resume(ledger, id);
            table::note(ledger, id, EventKind::Retried, Arc::default(), None);
        }
    }
    true
}

/// Completes a delivery that runs no turn: the response to a task's request, or the cancellation of its callee.
/// Returns whether it was one.
pub(crate) fn complete_for_task(ledger: &mut Ledger, delivery: &Delivery) -> bool {
    match (&delivery.origin, delivery.message.reply_to) {
        (&Origin::Fetch(number), Some(wait)) => {
            bodies::end_response(ledger, number, wait, &delivery.message.args);
        }
        (Origin::Message(sender, number), Some(wait)) if delivery.message.is_internal() => {
            cancel_callee(ledger, &(sender.grain.clone(), wait));
            marks::advance_mark(ledger, sender, *number, 0);
        }
        _ => return false,
    }
    true
}

/// Cancels the task that a call has started, unless others wait for it too.
fn cancel_callee(ledger: &mut Ledger, caller: &(GrainName, WaitId)) {
    let mut unfinished = ledger.tasks().into_iter().flat_map(|tasks| tasks.unfinished());
    let found = unfinished.find(|(_, task, _)| task.callers == std::slice::from_ref(caller));
    let id = found.map(|(id, ..)| id);
    drop(unfinished);
    id.into_iter()
        .for_each(|id| _ = apply_control(ledger, id, Control::Cancel));
}

fn cancel(ledger: &mut Ledger, id: TaskId) {
    let (Some(task), Some(tasks)) = (table::task_of(ledger, id), ledger.tasks()) else {
        return;
    };
    let is_callee = |wait: &Wait| wait.kind == WaitKind::Task && !wait.is_shielded && wait.end.is_none();
    let callees = tasks.waits_of(id).filter(|(_, wait)| is_callee(wait));
    let callees: Vec<_> = callees.filter_map(|(id, it)| Some((id, it.callee.clone()?))).collect();
    for (wait, callee) in callees {
        outbox::send(ledger, task.call.about(wait, (callee, CANCEL, Vec::new())));
    }
    table::update(ledger, id, |progress| {
        (progress.is_cancelled, progress.pins) = (true, progress.is_live)
    });
    resume(ledger, id);
    table::note(ledger, id, EventKind::Cancelled, Arc::default(), None);
}

fn resume(ledger: &mut Ledger, id: TaskId) {
    table::unpause(ledger, id);
    let wall_ms = ledger.wall_ms;
    table::update(ledger, id, |progress| {
        (progress.is_ready, progress.due_ms) = (true, Some(wall_ms))
    });
}

fn select(ledger: &Ledger, filter: &TaskFilter, is_held: bool) -> Vec<TaskId> {
    let Some(tasks) = ledger.tasks() else { return Vec::new() };
    let is_selected = |(id, progress): &(&TaskId, &Arc<Progress>)| {
        let Some(call) = tasks.tasks.get(id).map(|task| &task.call) else {
            return false;
        };
        let user = call.on_behalf_of.as_deref().and_then(Identity::user);
        filter.method.as_ref().is_none_or(|method| *method == call.method)
            && filter.state.is_none_or(|state| state == progress.state(ledger.wall_ms))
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

fn view_of(ledger: &Ledger, id: TaskId, request: &TaskRequest) -> Option<TaskView> {
    let (tasks, is_listed) = (ledger.tasks()?, request.filter.id.is_none());
    let (task, mut progress) = (tasks.tasks.get(&id)?, Progress::clone(tasks.progress.get(&id)?));
    if let Some((_, result)) = progress.end.as_mut().filter(|_| is_listed) {
        let brief = |error: &TaskError| TaskError::new(&error.code, shortened(&error.message));
        *result = Arc::new((**result).as_ref().map(|_| Box::default()).map_err(brief));
    }
    let mut view = TaskView {
        id,
        state: progress.state(ledger.wall_ms),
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
