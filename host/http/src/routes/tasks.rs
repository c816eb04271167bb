//! `/v1/tasks`: a task's state and result, listings, and cancelling, retrying and killing.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::http::request::Parts;
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use granary_api::tasks::{Event, Task, TaskPage, Wait};
use granary_archive::format_time;
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::{Control, EventKind, TaskFilter, TaskId, TaskRequest, TaskState, TaskView, WaitKind};
use granary_schema::description::Action;
use granary_services::tasks::{Position, unknown_task};

use super::grains::{cursor, key_of};
use super::import::grain_failure;
use super::invoke::{deployed, task_result};
use crate::access::Act;
use crate::api::{Api, Caller, Shared, closed_to_users};
use crate::arguments::options::{Options, bad};
use crate::arguments::{path, query};
use crate::error::HttpError;
use crate::headers;

const SHAPE: &str = "expected /v1/tasks/{type}[/{key}[/{id}[/result|/cancel|/retry|/kill]]]";

pub(super) async fn answer(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    parts: Parts,
) -> Result<Response, HttpError> {
    let rest = parts.uri.path().strip_prefix("/v1/tasks/").unwrap_or_default();
    let (rest, last) = match rest.match_indices('/').nth(2) {
        Some((at, _)) => (&rest[..at], Some(&rest[at + 1..])),
        None => (rest, None),
    };
    let mut response = match path::parse(rest)? {
        path::Target::Type(kind) => page(&api, &caller, &parts, (&kind, None)).await,
        path::Target::Grain(grain) => page(&api, &caller, &parts, (&grain.kind, Some(&grain.key))).await,
        path::Target::Method(grain, id) => {
            query::none(&parts.uri)?;
            one(&api, &caller, &parts, (&grain, id.parse().map_err(bad)?), last).await
        }
    }?;
    let no_store = header::HeaderValue::from_static("no-store");
    response.headers_mut().insert(header::CACHE_CONTROL, no_store);
    Ok(response)
}

async fn one(
    api: &Api,
    caller: &Caller,
    parts: &Parts,
    (grain, id): (&GrainName, TaskId),
    last: Option<&str>,
) -> Result<Response, HttpError> {
    let control = match (parts.method == Method::POST, last, last.and_then(control_of)) {
        (true, _, control @ Some(_)) | (false, None | Some("result"), control) => control,
        (true, None | Some("result"), _) => return Err(HttpError::verb("GET, HEAD", "use GET to read a task")),
        (false, _, Some(_)) => return Err(HttpError::verb("POST", "use POST to change a task")),
        _ => return Err(HttpError::new(Code::NotFound, SHAPE)),
    };
    let (tasks, mut request) = (&api.services.tasks, TaskRequest::default());
    request.filter.id = Some(id);
    let find = async |request| {
        let found = tasks.request(grain, request).await?.pop();
        found.ok_or_else(|| unknown_task(grain, id))
    };
    if let Some(user) = caller.client.identity.user() {
        // Before the grain is asked, so that a user cannot activate grains that no rule opens to them.
        let contract = deployed(api, &grain.kind)
            .await
            .map_err(|_| closed_to_users())?
            .contract;
        let mut methods = contract.description.methods.iter().filter(|method| method.task);
        if !methods.any(|method| contract.admit(user, grain, Action::Call(&method.name)).is_ok()) {
            return Err(closed_to_users());
        }
        request.filter.user = Some(user.subject.clone());
        let method = find(request.clone()).await?.task.call.method.clone();
        api.authorize(caller, grain, Action::Call(&method)).await?;
    } else {
        // The table of paths has checked the right to retry and to kill.
        match (last, control) {
            (None, _) => caller.may(Act::Read(&grain.kind))?,
            (_, None | Some(Control::Cancel)) => caller.may(Act::Call(&grain.kind))?,
            _ => {}
        }
        deployed(api, &grain.kind).await?;
    }
    if last == Some("result") {
        if api.services.cluster.format_level() < granary_protocol::format_level::FormatLevel::EDITIONS {
            return Err(unknown_task(grain, id).into());
        }
        let contract = deployed(api, &grain.kind).await?.contract;
        let is_handler = contract.serves_http && contract.handler(&find(request).await?.task.call.method).is_some();
        let timeout = headers::timeout(&parts.headers, &api.config)?;
        return result_in_session(api, caller, (grain, id, is_handler), timeout).await;
    }
    let changed = tasks
        .request(
            grain,
            TaskRequest {
                control,
                ..request.clone()
            },
        )
        .await?
        .pop();
    let view = match (changed, control) {
        (Some(view), _) => view,
        (None, None) => return Err(unknown_task(grain, id).into()),
        (None, Some(control)) => {
            let (state, control) = (find(request).await?.state.as_str(), control.as_str());
            let detail = format!("cannot {control} task {id}, because it is {state}");
            return Err(HttpError::new(Code::PreconditionFailed, detail));
        }
    };
    let mut task = task(&grain.kind, &grain.key, &view);
    task.timeline = timeline(&view);
    if caller.client.identity.user().is_some() {
        hide_from_user(&mut task);
    }
    Ok(Json(task).into_response())
}

/// The wait may outlast the session. Only the call that has started a task gets its result regardless.
async fn result_in_session(
    api: &Api,
    caller: &Caller,
    task: (&GrainName, TaskId, bool),
    timeout: std::time::Duration,
) -> Result<Response, HttpError> {
    let response = task_result(api, caller, task, timeout).await;
    if let Some(user) = caller.client.identity.user() {
        api.check_session(user)?;
    }
    Ok(response?.map(axum::body::Body::new))
}

fn control_of(word: &str) -> Option<Control> {
    Control::from_word(word).filter(|control| *control != Control::Release)
}

/// Removes what names other grains, and the errors that the task has handled.
fn hide_from_user(task: &mut Task) {
    (task.timeline, task.error) = Default::default();
    for wait in &mut task.waits {
        if wait.kind != WaitKind::Signal.as_str() {
            wait.label.clear();
        }
    }
}

async fn page(
    api: &Api,
    caller: &Caller,
    parts: &Parts,
    (kind, key): (&GrainType, Option<&GrainKey>),
) -> Result<Response, HttpError> {
    let changes = parts.method == Method::POST;
    if !changes {
        caller.may(Act::Read(kind))?;
    }
    let known = ["method", "state", "unfinished", "behind", "cursor", "action"];
    let options = Options::read(
        parts.uri.query().unwrap_or_default(),
        &known[..5 + usize::from(changes)],
    )?;
    let state =
        |word: &str| TaskState::from_word(word).ok_or("expected queued, running, waiting, paused, completed or failed");
    let action = |word: &str| control_of(word).ok_or("expected cancel, retry or kill");
    let request = TaskRequest {
        filter: TaskFilter {
            method: options.text("method").map(Arc::from),
            state: options.parsed("state", state)?,
            is_unfinished: options.flag("unfinished")?,
            is_behind: options.flag("behind")?,
            ..TaskFilter::default()
        },
        control: options.parsed("action", action)?,
        is_brief: changes,
    };
    if changes && request.control.is_none() {
        return Err(bad("`action` is required: cancel, retry or kill").into());
    }
    let from = options.text("cursor").map(position).transpose()?;
    deployed(api, kind).await?;
    let page = api.services.tasks.page((kind, key), from, &request).await?;
    let next = |(key, order): Position| order.map_or_else(|| cursor(&key), |order| format!("{}.{order}", cursor(&key)));
    let page = TaskPage {
        tasks: page.tasks.iter().map(|(key, view)| task(kind, key, view)).collect(),
        failures: page.failures.iter().map(|(key, it)| grain_failure(key, it)).collect(),
        next: page.next.map(next),
    };
    Ok(Json(page).into_response())
}

fn position(cursor: &str) -> Result<Position, CallFailure> {
    let (key, order) = cursor
        .split_once('.')
        .map_or((cursor, None), |(key, order)| (key, Some(order)));
    let order = order.map(str::parse).transpose();
    let order = order.map_err(|_| bad("`cursor` must be the `next` value of a previous page"))?;
    Ok((key_of(key)?, order))
}

fn task(kind: &GrainType, key: &GrainKey, view: &TaskView) -> Task {
    let (TaskView { task, progress, .. }, ended_ms) = (view, view.progress.end.as_ref().map(|(at_ms, _)| *at_ms));
    let failure = progress.end.as_ref().and_then(|(_, result)| (**result).as_ref().err());
    let pause = view.events.iter().rfind(|event| event.kind == EventKind::Paused);
    let pause = pause.filter(|_| view.state == TaskState::Paused);
    let waits = view.waits.iter().map(|wait| Wait {
        kind: wait.kind.as_str().into(),
        label: wait.label(),
        since: format_time(wait.since_ms),
        until: (wait.kind == WaitKind::Sleep).then(|| format_time(wait.number)),
    });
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
        waits: waits.collect(),
        error: (failure.map(|error| format!("{}: {}", error.code, error.message)))
            .or_else(|| Some(pause?.error.as_ref()?.to_string())),
        timeline: Vec::new(),
    }
}

fn timeline(view: &TaskView) -> Vec<Event> {
    let events = view.events.iter().map(|event| Event {
        at: format_time(event.at_ms),
        kind: event.kind.as_str().into(),
        label: event.label.to_string(),
        took_ms: event.took_ms,
        error: event.error.as_deref().map(str::to_owned),
    });
    events.collect()
}
