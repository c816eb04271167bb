//! Shows a test its tasks, and lets it act on them as an operator or as the client of a handler.

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{
    self, Effects, Pull, Pulled, Resume, SystemWork, TaskFilter, TaskId, TaskRequest, TaskView, Wait, WaitKind,
};
use granary_grain::tasks::single_use;
use granary_local::Local;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Outcome;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Control {
    Cancel,
    Retry,
    Kill,
}

/// Those that are pending, in the order in which they have begun.
pub(super) fn waits(local: &Local, grain: &GrainName, task: &str) -> Outcome {
    let (id, effects) = (read_id(task)?, local.effects(grain).unwrap_or_default());
    let waits = effects.tasks().into_iter().flat_map(|tasks| tasks.waits_of(id));
    let pending = waits.filter(|(_, wait)| wait.end.is_none() && !wait.is_withdrawn);
    Ok(pending.map(|(_, wait)| describe(wait, &effects)).collect())
}

fn describe(wait: &Wait, effects: &Effects) -> Value {
    let (kind, label) = match wait.kind {
        WaitKind::Sleep => return json!({ "kind": "sleep", "label": "", "until": wait.number }),
        WaitKind::Signal => ("signal", wait.name.to_string()),
        WaitKind::Condition => ("condition", String::new()),
        WaitKind::Call | WaitKind::Task => {
            let callee = wait.callee.as_ref().map(|callee| format!("{callee}/{}", wait.name));
            ("call", callee.unwrap_or_default())
        }
        WaitKind::Fetch => {
            let head = effects.fetches.get(&wait.number).map(|fetch| &fetch.head);
            let head: Value = head.and_then(|it| serde_json::from_slice(it).ok()).unwrap_or_default();
            ("fetch", head["url"].as_str().unwrap_or(&wait.name).to_owned())
        }
        WaitKind::Body => ("body", String::new()),
        WaitKind::Url => ("url", String::new()),
        WaitKind::Respond => ("respond", String::new()),
    };
    json!({ "kind": kind, "label": label })
}

pub(super) fn control(local: &Local, grain: &GrainName, task: &str, control: Control) -> Outcome {
    let filter = TaskFilter {
        id: Some(read_id(task)?),
        ..TaskFilter::default()
    };
    let request = |control| TaskRequest {
        filter,
        control: Some(control),
        is_brief: true,
    };
    let apply = |request| {
        local
            .system::<Vec<TaskView>>(grain, SystemWork::Tasks(request))
            .map(drop)
    };
    match control {
        Control::Cancel => apply(request(system::Control::Cancel))?,
        Control::Retry => apply(request(system::Control::Retry))?,
        Control::Kill => local.kill(grain, request(system::Control::Kill))??,
    }
    Ok(Value::Null)
}

/// Takes a response's parts up to the number `taken`, or fails them all.
pub(super) fn pull(local: &Local, grain: &GrainName, task: &str, taken: u64, is_abandoned: bool) -> Outcome {
    let task = read_id(task)?;
    local.system::<Option<Pulled>>(
        grain,
        SystemWork::Pull(Pull {
            task,
            taken,
            is_abandoned,
        }),
    )?;
    Ok(Value::Null)
}

/// Returns whether a task was waiting for the URL.
pub(super) fn use_url(local: &Local, path: &str, request: &str, length: usize) -> Outcome {
    if length > single_use::BODY_LIMIT {
        let detail = format!(
            "a single-use URL takes a body of up to {} bytes",
            single_use::BODY_LIMIT
        );
        return Err(CallFailure::before(Code::TooLarge, detail));
    }
    let Some((task, grain)) = single_use::parse(path) else {
        return Ok(false.into());
    };
    let (name, value) = (single_use::wait_name(path), request.as_bytes().into());
    local
        .system::<bool>(&grain, SystemWork::Resume(Resume { task, name, value }))
        .map(Value::from)
}

fn read_id(task: &str) -> Result<TaskId, CallFailure> {
    task.parse()
        .map_err(|_| CallFailure::before(Code::UnknownTask, format!("`{task}` is no task's ID")))
}
