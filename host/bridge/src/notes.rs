//! Tells the test what has happened in the engine, as far as it reports that or plays a client in it.

use granary_core::api::Code;
use granary_core::id::GrainName;
use granary_core::message::{Caller, Work};
use granary_core::system::{
    Attempted, Audience, DeadLetter, Edit, Effects, EventKind, Progress, Publication, SOCKET_TOPIC, SocketId,
    SocketOutput, SystemChange, TaskEdit, TaskId, WaitKind,
};
use granary_grain::report::Report;
use granary_grain::turn::TurnEnd;
use granary_local::{CRASHING_STEP, Event, INJECTED_TRAP, Observer};
use serde_json::{Value, json};

use crate::pipe;
use crate::values::{error_json, failure_json, name_json, text};

pub(crate) struct Notes;

impl Observer for Notes {
    fn observe(&self, grain: &GrainName, event: Event<'_>) {
        let note = |mut note: Value| {
            note["grain"] = name_json(grain);
            pipe::send(&json!({ "is": "note", "note": note }));
        };
        match event {
            Event::Began(running, request) => {
                if let Work::Call { method, .. } = &request.work {
                    let (method, is_delivery) =
                        (running.contract.current_name(method), request.caller == Caller::Effect);
                    note(json!({ "is": "began", "method": method, "isDelivery": is_delivery }));
                }
            }
            Event::Ended(TurnEnd::Undone(failure) | TurnEnd::Failed(failure)) => {
                note(json!({ "is": "undone", "failure": failure_json(failure) }));
            }
            Event::Reported(_, report) => of_report(report).into_iter().for_each(note),
            Event::Committed(change, effects) => of_commit(change, effects).into_iter().for_each(note),
            Event::Published(publication) => of_publication(publication).for_each(note),
            Event::Fault(INJECTED_TRAP) => note(json!({ "is": "injected" })),
            Event::Fault(CRASHING_STEP) => note(json!({ "is": "crashing" })),
            Event::Crashed => note(json!({ "is": "crashed" })),
            Event::Delayed(ms) => note(json!({ "is": "delayed", "ms": ms })),
            Event::Ended(_) | Event::Logged(..) | Event::Fault(_) => {}
        }
    }
}

fn of_report(report: Report<'_>) -> Option<Value> {
    match report {
        Report::Delivered {
            has_listener: false,
            end: TurnEnd::Done(outcome),
            ..
        } => {
            let failure = outcome.clone().into_result().err()?;
            Some(json!({ "is": "unheard", "failure": failure_json(&failure) }))
        }
        Report::Delivered {
            has_listener: false,
            end: TurnEnd::Undone(failure),
            ..
        } => Some(json!({ "is": "deliveryUndone", "failure": failure_json(failure) })),
        Report::HookFailed { method, message } => {
            Some(json!({ "is": "hookFailed", "method": method, "message": message }))
        }
        Report::SocketUnanswered | Report::Reverted { .. } | Report::HookUndone { .. } | Report::Decided { .. } => {
            Some(json!({ "is": "log", "message": report.record()?.1 }))
        }
        _ => None,
    }
}

fn of_commit(change: &SystemChange, effects: Option<&Effects>) -> Vec<Value> {
    let edits = change.effects.iter().flat_map(|change| &change.edits);
    let mut notes = Vec::from_iter(edits.filter_map(|edit| of_edit(edit, effects)));
    // A deletion drops all effects without an edit for each.
    notes.extend(effects.is_none().then(|| json!({ "is": "cleared" })));
    notes
}

fn of_edit(edit: &Edit, effects: Option<&Effects>) -> Option<Value> {
    let of_letter = |is: &str, letter: &DeadLetter, attempted: Option<&Attempted>| {
        json!({
            "is": is,
            "method": letter.message.method,
            "failure": error_json(&letter.code, &letter.detail, None, None),
            "delivery": attempted.map(|it| it.root.to_string()),
            "attempts": attempted.map_or(1, |it| it.count),
        })
    };
    match edit {
        Edit::Retry(_, Some(retry)) => Some(of_letter("retry", &retry.last, Some(&retry.attempted))),
        // With `reply_to`, it only tells operators of a task, whose progress says the same.
        Edit::DeadLetter(id, Some(letter)) if letter.message.reply_to.is_none() => Some(of_letter(
            "deadLetter",
            letter,
            effects.and_then(|it| it.dead_calls.get(id)),
        )),
        Edit::Socket(id, None) => Some(json!({ "is": "socketRemoved", "socket": id.to_string() })),
        Edit::Task(edit) => of_task_edit(edit, effects),
        _ => None,
    }
}

fn of_task_edit(edit: &TaskEdit, effects: Option<&Effects>) -> Option<Value> {
    Some(match edit {
        TaskEdit::Task(id, Some(task)) => {
            let callers = Vec::from_iter(task.callers.iter().map(|(_, wait)| wait.task.to_string()));
            json!({ "is": "task", "task": id.to_string(), "method": task.call.method, "callers": callers })
        }
        TaskEdit::Task(id, None) => json!({ "is": "taskRemoved", "task": id.to_string() }),
        TaskEdit::Progress(id, Some(progress)) => of_progress(*id, progress, effects),
        TaskEdit::Wait(id, Some(wait)) if wait.kind == WaitKind::Respond && wait.end.is_none() => {
            json!({ "is": "part", "task": id.task.to_string(), "number": id.number, "part": wait.name, "until": wait.number })
        }
        TaskEdit::Event(id, Some(event)) if matches!(event.kind, EventKind::Trapped | EventKind::Paused) => {
            let is_paused = event.kind == EventKind::Paused;
            json!({ "is": "stepFailed", "task": id.task.to_string(), "isPaused": is_paused, "message": event.error })
        }
        _ => return None,
    })
}

fn of_progress(id: TaskId, progress: &Progress, effects: Option<&Effects>) -> Value {
    let mut shown = json!({
        "steps": progress.steps,
        "traps": progress.traps,
        "revision": progress.revision.0,
        "isLive": progress.is_live,
        "isPaused": progress.dead_letter.is_some(),
        "isCancelled": progress.is_cancelled,
        "isAborted": progress.standing.is_aborted,
    });
    if let Some((_, result)) = &progress.end {
        shown["outcome"] = match &**result {
            Ok(value) => text(value).into(),
            Err(it) => error_json(&it.code, &it.message, it.error.as_deref(), it.status),
        };
    }
    let is_stalled = progress.end.is_none() && progress.standing.report.is_some();
    if let Some(stall) = effects.filter(|_| is_stalled).and_then(|it| stall_of(id, it)) {
        shown["stall"] = stall;
    }
    json!({ "is": "progress", "task": id.to_string(), "progress": shown })
}

/// Describes the call or request of a stalled task that has failed most often.
fn stall_of(id: TaskId, effects: &Effects) -> Option<Value> {
    let waits = effects.tasks()?.waits_of(id).filter(|(_, wait)| wait.end.is_none());
    let (wait, repeats) = waits
        .filter_map(|(_, wait)| Some((wait, wait.repeats.as_deref()?)))
        .filter(|(_, repeats)| repeats.is_undelivered || repeats.failure.is_some())
        .max_by_key(|(_, repeats)| repeats.attempts)?;
    let (code, message) = match &repeats.failure {
        Some(failure) => (&*failure.code, format!("{}: {}", wait.label(), failure.message)),
        None => (Code::Deadline.as_str(), wait.trouble()?),
    };
    Some(json!({
        "code": code,
        "message": message,
        "attempts": repeats.attempts.saturating_sub(repeats.is_sent.into()),
        "isEndless": repeats.until_ms.is_none() && repeats.failure.is_some(),
    }))
}

fn of_publication(publication: &Publication) -> impl Iterator<Item = Value> {
    let runs = publication.runs.iter();
    let durable = runs.flat_map(|(topic, run)| run.events.iter().map(move |event| (topic, event)));
    let ephemeral = publication.ephemeral.iter().map(|(topic, event)| (topic, event));
    durable.chain(ephemeral).filter_map(|(topic, event)| match &**topic {
        SOCKET_TOPIC => SocketOutput::parse(event).map(of_socket),
        _ => Some(json!({ "is": "event", "topic": topic, "json": event })),
    })
}

fn of_socket(output: SocketOutput<'_>) -> Value {
    let message = |audience: Audience, data: &str, is_binary: bool| {
        let (is_only, ids) = match audience {
            Audience::Only(ids) => (true, ids),
            Audience::Except(ids) => (false, ids),
        };
        let ids = Vec::from_iter(ids.iter().map(SocketId::to_string));
        json!({ "is": "socketMessage", "sockets": ids, "isOnly": is_only, "data": data, "isBinary": is_binary })
    };
    match output {
        SocketOutput::Opened(offer) => json!({ "is": "socketOpened", "socket": offer.id.to_string() }),
        SocketOutput::Closed(id, code, reason) => {
            json!({ "is": "socketClosed", "socket": id.to_string(), "code": code, "reason": reason })
        }
        SocketOutput::Text(audience, text) => message(audience, text, false),
        SocketOutput::Binary(audience, base64) => message(audience, base64, true),
    }
}
