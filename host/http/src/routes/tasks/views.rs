//! A task as the API shows it.

use granary_api::tasks::{Callee, Event, Relative, Task, Wait};
use granary_archive::format_time;
use granary_base::clock::wall_millis;
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::{self, TaskState, TaskView, WaitId, WaitKind, restart_obstacle};

/// Removes what names other grains, and the errors that the task has handled.
pub(super) fn hide_from_user(task: &mut Task) {
    (
        task.timeline,
        task.error,
        task.args,
        task.parent,
        task.awaited_by,
        task.restart,
    ) = Default::default();
    for wait in &mut task.waits {
        (wait.callee, wait.error) = (None, None);
        if wait.kind != WaitKind::Signal.as_str() {
            wait.label.clear();
        }
    }
}

pub(super) fn task(kind: &GrainType, key: &GrainKey, view: &TaskView) -> Task {
    let (TaskView { task, progress, .. }, ended_ms) = (view, view.progress.end.as_ref().map(|(at_ms, _)| *at_ms));
    let failure = progress.end.as_ref().and_then(|(_, result)| (**result).as_ref().err());
    let (stalled_ms, stall) = view.stall().unzip();
    Task {
        r#type: kind.as_str().into(),
        key: key.as_str().into(),
        id: view.id.to_string(),
        method: task.call.method.to_string(),
        state: view.state.as_str().into(),
        revision: (progress.steps > 0).then_some(progress.revision.0),
        pins: progress.pins,
        cancelled: progress.is_cancelled,
        request_id: task.call.request.to_string(),
        started: format_time(task.created_ms),
        age_ms: ended_ms.unwrap_or_else(wall_millis).saturating_sub(task.created_ms),
        ended: ended_ms.map(format_time),
        retention_ms: task.retention_ms,
        starts: progress
            .due_ms
            .filter(|_| view.state == TaskState::Queued)
            .map(format_time),
        steps: progress.steps,
        wait_count: view.wait_count,
        waits: view.waits.iter().map(wait).collect(),
        error: (failure.map(|error| format!("{}: {}", error.code, error.message))).or(stall),
        stalled_since: stalled_ms.map(format_time),
        group: progress.standing.place.as_ref().map(|place| place.group.to_string()),
        parent: task.run.as_ref().and_then(|run| run.parent.as_ref()).map(relative),
        restart: restart(view).map(str::to_owned),
        args: serde_json::from_slice(&task.call.args).ok(),
        awaited_by: task.callers.iter().map(relative).collect(),
        timeline: Vec::new(),
    }
}

pub(super) fn timeline(view: &TaskView) -> Vec<Event> {
    let events = view.events.iter().map(|event| Event {
        at: format_time(event.at_ms),
        kind: event.kind.as_str().into(),
        label: event.label.to_string(),
        took_ms: event.took_ms,
        error: event.error.as_deref().map(str::to_owned),
    });
    events.collect()
}

fn wait(wait: &system::Wait) -> Wait {
    let (error, repeats) = (wait.trouble(), wait.repeats.as_deref());
    let next_ms = repeats.filter(|it| !it.is_sent).and_then(|it| it.due_ms);
    Wait {
        kind: wait.kind.as_str().into(),
        label: wait.label(),
        since: format_time(wait.since_ms),
        until: (wait.kind == WaitKind::Sleep).then(|| format_time(wait.number)),
        callee: wait.callee.as_ref().map(|callee| Callee {
            r#type: callee.kind.as_str().into(),
            key: callee.key.as_str().into(),
        }),
        attempts: repeats.filter(|it| it.failure.is_some()).map(|it| it.attempts),
        next_attempt: next_ms.map(format_time),
        error,
    }
}

fn relative((grain, wait): &(GrainName, WaitId)) -> Relative {
    Relative {
        r#type: grain.kind.as_str().into(),
        key: grain.key.as_str().into(),
        id: wait.task.to_string(),
    }
}

fn restart(view: &TaskView) -> Option<&'static str> {
    view.waits.iter().find(|wait| wait.restart.is_some())?;
    Some(match (view.progress.pins, view.progress.is_cancelled) {
        (false, _) => "it waits at a restart point, so an upgrade can start it again on new code",
        (true, true) => "its restart point does not count, because it has been cancelled",
        (true, false) => {
            restart_obstacle(view.waits.iter()).unwrap_or("its restart point does not count while it has other waits")
        }
    })
}
