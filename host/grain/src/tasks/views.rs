//! Selects tasks, and shows them to callers and operators.

use std::sync::Arc;

use granary_core::identity::Identity;
use granary_core::system::{
    EventKind, Message, Progress, Repeats, Task, TaskError, TaskFilter, TaskId, TaskRequest, TaskRun, TaskState,
    TaskView, Tasks, Wait, WaitKind,
};

use super::backoff;
use super::table::shortened;
use crate::deliveries::listing::without_arguments;
use crate::ledger::Ledger;

/// Waits in a view.
const WAITS_SHOWN: usize = 16;

/// A task without waits awaits another's code, such as a lock or a place in a queue. Only the guest knows whose, but a
/// paused task is the one that will not release it by itself.
pub(super) fn name_paused_task(ledger: &Ledger, views: &mut [TaskView]) {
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
            name: Arc::clone(&name),
            ..Wait::new(
                WaitKind::Condition,
                view.events.last().map_or(ledger.wall_ms, |event| event.at_ms),
            )
        });
    }
}

pub(super) fn select(ledger: &Ledger, filter: &TaskFilter, is_held: bool) -> Vec<TaskId> {
    let Some(tasks) = ledger.tasks() else { return Vec::new() };
    let is_selected = |(id, progress): &(&TaskId, &Arc<Progress>)| {
        let Some(call) = tasks.tasks.get(id).map(|task| &task.call) else {
            return false;
        };
        let user = call.on_behalf_of.as_deref().and_then(Identity::user);
        filter.method.as_ref().is_none_or(|method| *method == call.method)
            && filter.state.is_none_or(|state| match state {
                TaskState::Stalled => progress.is_stalled(),
                state => state == progress.state(ledger.wall_ms),
            })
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

pub(super) fn view_of(ledger: &Ledger, id: TaskId, request: &TaskRequest) -> Option<TaskView> {
    let (tasks, is_listed) = (ledger.tasks()?, request.filter.id.is_none());
    let (task, mut progress) = (tasks.tasks.get(&id)?, Progress::clone(tasks.progress.get(&id)?));
    if let Some((_, result)) = progress.end.as_mut().filter(|_| is_listed) {
        let brief = |error: &TaskError| TaskError::new(&error.code, shortened(&error.message));
        *result = Arc::new((**result).as_ref().map(|_| Box::default()).map_err(brief));
    }
    if progress.awaits_upgrade && tasks.is_drained() {
        // It is due only to see whether the drain still holds.
        progress.due_ms = None;
    }
    let mut view = TaskView {
        id,
        state: progress.state(ledger.wall_ms),
        task: shown_task(task, !is_listed && !request.is_brief),
        progress,
        wait_count: 0,
        waits: Vec::new(),
        events: Vec::new(),
    };
    if request.is_brief {
        return Some(view);
    }
    let mut pending = Vec::from_iter(tasks.awaited(id).filter(|wait| wait.end.is_none()));
    let place = wait_for_place(tasks, task, &view.progress);
    // Those that stall the task come first, however many others it has.
    pending.sort_by_key(|wait| backoff::stall_of(wait).is_none());
    pending.extend(&place);
    view.wait_count = pending.len() as u64;
    view.waits = pending.into_iter().take(WAITS_SHOWN).map(shown).collect();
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

/// A wait without its values.
fn shown(wait: &Wait) -> Wait {
    let without_call = |repeats: &Repeats| {
        Arc::new(Repeats {
            next: None,
            salt: 0,
            ..repeats.clone()
        })
    };
    Wait {
        restart: wait.restart.as_deref().map(without_arguments),
        name: if wait.is_exchange() {
            Arc::default()
        } else {
            wait.name.clone()
        },
        repeats: wait.repeats.as_deref().map(without_call),
        ..wait.clone()
    }
}

/// The task with its arguments and callers if it `is_whole`. A handler's request may have credentials.
fn shown_task(task: &Task, is_whole: bool) -> Task {
    let mut shown = Task {
        call: without_arguments(&task.call),
        first_call: None,
        callers: Vec::new(),
        run: task.run.as_deref().map(|run| {
            Arc::new(TaskRun {
                key: None,
                groups: Vec::new(),
                ..run.clone()
            })
        }),
        ..*task
    };
    if is_whole && task.run.as_ref().is_some_and(|run| !run.is_handler) {
        shown.call = Arc::new(Message {
            args: task.call.args.clone(),
            ..Arc::unwrap_or_clone(shown.call)
        });
        shown.callers = task.callers.clone();
    }
    shown
}

/// What a task in line waits for. It names a paused task that has a place, since that will not free it by itself.
fn wait_for_place(tasks: &Tasks, task: &Task, progress: &Progress) -> Option<Wait> {
    let group = &progress
        .standing
        .place
        .as_ref()
        .filter(|_| progress.is_in_line() && progress.end.is_none())?
        .group;
    let is_stalled = |id: &TaskId| tasks.progress.get(id).is_some_and(|it| it.is_stalled());
    let holder = tasks.groups.running(group).find(is_stalled);
    let holder = holder.map_or_else(String::new, |id| {
        format!(", held up by the paused or stalled task {id}")
    });
    Some(Wait {
        name: format!("a place in the group `{group}`{holder}").into(),
        ..Wait::new(WaitKind::Condition, task.created_ms)
    })
}
