//! `/v1/tasks`: a task's state and result, listings, and what operators do to tasks.

mod views;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, Uri, header};
use axum::response::{IntoResponse, Response};
use granary_api::tasks::{StalledTasks, StalledType, TaskPage};
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::identity::User;
use granary_core::system::{ARGUMENT_LIMIT, Control, TaskFilter, TaskId, TaskRequest, TaskRerun, TaskState};
use granary_grain::arguments::{by_name, by_position};
use granary_schema::description::Action;
use granary_services::tasks::{Position, Stalled, unknown_task};

use self::views::{hide_from_user, task, timeline};
use super::grains::{cursor, key_of};
use super::import::grain_failure;
use super::invoke::{deployed, task_result};
use crate::access::Act;
use crate::api::{Api, Caller, Shared, closed_to_users};
use crate::arguments::options::{Options, bad};
use crate::arguments::{path, query};
use crate::error::HttpError;
use crate::headers;

const SHAPE: &str = "expected /v1/tasks/{type}[/{key}[/{id}[/result|/cancel|/retry|/rerun|/kill]]]";

pub(super) async fn answer(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    let rest = parts.uri.path().strip_prefix("/v1/tasks/").unwrap_or_default();
    let (rest, last) = match rest.match_indices('/').nth(2) {
        Some((at, _)) => (&rest[..at], Some(&rest[at + 1..])),
        None => (rest, None),
    };
    let mut response = match path::parse(rest)? {
        path::Target::Type(kind) => page(&api, &caller, &parts, (&kind, None)).await,
        path::Target::Grain(grain) => page(&api, &caller, &parts, (&grain.kind, Some(&grain.key))).await,
        path::Target::Method(grain, id) if last == Some("rerun") && parts.method == Method::POST => {
            rerun(&api, &parts, body, (&grain, id.parse().map_err(bad)?)).await
        }
        path::Target::Method(grain, id) => one(&api, &caller, &parts, (&grain, id.parse().map_err(bad)?), last).await,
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
    let control = with_discards(control, parts.uri.query().unwrap_or_default())?;
    let (tasks, mut request) = (&api.services.tasks, TaskRequest::default());
    request.filter.id = Some(id);
    let find = async |request| {
        let found = tasks.request(grain, request).await?.pop();
        found.ok_or_else(|| unknown_task(grain, id))
    };
    if control == Some(Control::Discard) {
        caller.may(Act::Deploy(&grain.kind))?;
    }
    if let Some(user) = caller.client.identity.user() {
        // Before the grain is asked, so that a user cannot activate grains that no rule opens to them.
        admit_user(api, user, grain).await?;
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

async fn admit_user(api: &Api, user: &User, grain: &GrainName) -> Result<(), HttpError> {
    let contract = deployed(api, &grain.kind)
        .await
        .map_err(|_| closed_to_users())?
        .contract;
    let mut methods = contract.description.methods.iter().filter(|method| method.task);
    let is_open = methods.any(|method| contract.admit(user, grain, Action::Call(&method.name)).is_ok());
    is_open.then_some(()).ok_or_else(closed_to_users)
}

/// Reads the only option of a request for one task.
fn with_discards(control: Option<Control>, query: &str) -> Result<Option<Control>, HttpError> {
    let options = Options::read(
        query,
        &["discard_results"][..usize::from(control == Some(Control::Cancel))],
    )?;
    Ok(if options.flag("discard_results")? {
        Some(Control::Discard)
    } else {
        control
    })
}

/// `POST /v1/tasks/{type}/{key}/{id}/rerun`. A body replaces the task's arguments.
async fn rerun(api: &Api, parts: &Parts, body: Body, (grain, id): (&GrainName, TaskId)) -> Result<Response, HttpError> {
    let options = Options::read(parts.uri.query().unwrap_or_default(), &["repeat_effects"])?;
    let too_large = |_| {
        HttpError::new(
            Code::TooLarge,
            format!("a task's arguments may have at most {ARGUMENT_LIMIT} bytes"),
        )
    };
    let body = axum::body::to_bytes(body, ARGUMENT_LIMIT).await.map_err(too_large)?;
    let current = deployed(api, &grain.kind).await?;
    let mut request = TaskRequest::default();
    request.filter.id = Some(id);
    let view = api.services.tasks.request(grain, request).await?.pop();
    let call = view.ok_or_else(|| unknown_task(grain, id))?.task.call;
    // A misfit would only pause the task again.
    let method = current
        .contract
        .method(&call.method)
        .map(|(_, method)| method)
        .filter(|method| method.task);
    let method = method.ok_or_else(|| {
        HttpError::new(
            Code::UnknownMethod,
            format!("`{}` is no longer a task of `{}`", call.method, grain.kind),
        )
    })?;
    let args = match body.trim_ascii() {
        [] => None,
        given @ [b'[', ..] => Some(by_name(given, method).map_err(bad)?),
        given => Some(
            by_position(given, method)
                .and_then(|args| by_name(&args, method))
                .map_err(bad)?,
        ),
    };
    let rerun = TaskRerun {
        id,
        args: args.map(Box::from),
        revision: current.revision,
        repeats_effects: options.flag("repeat_effects")?,
    };
    let view = api.services.tasks.rerun(grain, rerun).await?;
    let mut task = task(&grain.kind, &grain.key, &view);
    task.timeline = timeline(&view);
    Ok(Json(task).into_response())
}

/// `GET /v1/stalled-tasks`.
pub(super) async fn stalled(State(api): Shared, uri: Uri) -> Result<Response, HttpError> {
    query::none(&uri)?;
    let stalled = api.services.tasks.stalled().await?;
    let types = stalled.types.into_values().map(
        |Stalled {
             count,
             oldest: (grain, since_ms, error),
         }| StalledType {
            r#type: grain.kind.as_str().into(),
            count,
            age_ms: wall_millis().saturating_sub(since_ms),
            key: grain.key.as_str().into(),
            error,
        },
    );
    let (types, more) = (types.collect(), stalled.has_more);
    Ok((
        [(header::CACHE_CONTROL, "no-store")],
        Json(StalledTasks { types, more }),
    )
        .into_response())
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
    Ok(response?.map(Body::new))
}

fn control_of(word: &str) -> Option<Control> {
    Control::from_word(word).filter(|control| matches!(control, Control::Cancel | Control::Retry | Control::Kill))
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
    let state = |word: &str| {
        TaskState::from_word(word).ok_or("expected queued, running, waiting, paused, stalled, completed or failed")
    };
    let action = |word: &str| {
        let drain = Control::from_word(word).filter(|control| matches!(control, Control::Drain | Control::Undrain));
        control_of(word)
            .or(drain)
            .ok_or("expected cancel, retry, kill, drain or undrain")
    };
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
        return Err(bad("`action` is required: cancel, retry, kill, drain or undrain").into());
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
