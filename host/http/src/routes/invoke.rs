//! Calls: `/v1/grains/{type}/{key}/{method}`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{self, Method, Uri};
use granary_api::tasks::Pending;
use granary_base::timeout;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{GrainName, GrainType};
use granary_core::message::{Principal, Reply, RestsOn};
use granary_core::system::TaskId;
use granary_runtime::calls::{AdmittedCall, Freshness, Invocation};
use granary_schema::description::{self, Action, MethodKind};
use granary_services::deploy::Deployed;
use hyper::body::Body;
use tokio::time::Instant;

use crate::access::Act;
use crate::api::{Api, Caller};
use crate::arguments::path::grain_type;
use crate::arguments::{body, query};
use crate::error::HttpError;
use crate::intended_wait::IntendedWait;
use crate::memory::Memory;
use crate::{Response, arguments, full, headers};

/// The pause between lookups of a type while there is no quorum.
const LOOKUP_BACKOFF: Duration = Duration::from_millis(250);

/// Marks the response to a call that has started a task.
#[derive(Clone, Debug)]
pub(crate) struct Started(pub(crate) GrainName, pub(crate) TaskId);

/// Calls a method of a grain, which was taken on.
pub(crate) async fn call<B>(
    api: &Arc<Api>,
    caller: &Caller,
    parts: &Parts,
    (grain, method): (GrainName, &str),
    body: &mut Option<B>,
    admitted: &mut AdmittedCall<'_>,
) -> Result<Response, HttpError>
where
    B: Body<Data = Bytes> + Unpin,
{
    // A caller that may not even read isn't told which methods there are.
    caller.may_read(&grain)?;
    let timeout = headers::timeout(&parts.headers, &api.config)?.saturating_sub(admitted.waited());
    let found = deployed_within(api, &grain.kind, parts, timeout).await;
    let found = found.map_err(|error| caller.hide_unknown_type(error, &grain, Action::Call(method)));
    let (deployment, timeout) = found.map_err(|error| error.for_request(parts))?;
    let invalid = |error: HttpError| match api.services.deploy.history(&grain.kind).len() {
        0 | 1 => error,
        _ => error.for_request_after_deploy(parts),
    };
    let described = method_of(&deployment, &grain, method, caller).map_err(invalid)?;
    let by_query = by_query(&parts.method, described)?;
    let idempotency = headers::idempotency(&parts.headers, &caller.client)?;
    let freshness = headers::freshness(&parts.headers)?;
    check_freshness(freshness, method, described.kind)?;
    let _place = api.place()?;
    let user = caller.client.identity.user();
    let memory = api.body_memory.for_user(user.map(|user| user.account()));
    // The body's share of the memory is held until the reply is there, as the body's bytes are.
    let (args, _share) = if by_query {
        if body.as_ref().is_some_and(|body| !body.is_end_stream()) {
            let detail = "a GET takes its arguments from the query string and must not have a body";
            return Err(HttpError::new(Code::BadArguments, detail));
        }
        let query = parts.uri.query().unwrap_or_default();
        (query::from_query(described, query, api.config.depth_limit)?, None)
    } else {
        if parts.uri.query().is_some_and(|query| !query.is_empty()) {
            let detail = "a POST takes its arguments from the body and must not have a query string";
            return Err(HttpError::new(Code::BadArguments, detail));
        }
        let read = match body {
            Some(body) => body::read(body, api.body_limits(), &memory).await?,
            None => body::Read::default(),
        };
        let args = arguments::from_body(described, &read.bytes, api.config.depth_limit);
        (args.map_err(|failure| invalid(failure.into()))?, read.share)
    };
    let invocation = Invocation {
        id: caller.id,
        grain,
        identity: caller.identity(),
        method: method.to_owned(),
        is_mounted: false,
        args,
        timeout,
        idempotency,
        freshness,
        span: caller.span,
    };
    let (pipelined, grain) = (parts.extensions.get(), described.task.then(|| invocation.grain.clone()));
    let reply = api.services.calls.invoke_in_order(invocation, pipelined).await;
    if reply.by.is_some() {
        admitted.ran_elsewhere();
    }
    // A stored reply may be from before the method became a task.
    let task = |json: &Vec<u8>| serde_json::from_slice::<Pending>(json).ok()?.task.parse().ok();
    let started = grain.and_then(|grain| Some(Started(grain, task(reply.result.as_ref().ok()?)?)));
    let old = why_old(freshness, reply.rests_on);
    let mut response = respond(&memory, described.kind, reply).await?;
    if let Some(started) = started {
        mark_pending(&mut response, started.1);
        response.extensions_mut().insert(started);
    }
    if let Some(why) = old {
        headers::mark_old(response.headers_mut(), why);
    }
    if by_query {
        headers::not_cached(response.headers_mut());
    }
    Ok(response)
}

/// Waits for a task's result. Answers 202 if there is none in time.
pub(crate) async fn task_result(
    api: &Api,
    caller: &Caller,
    (grain, id, is_handler): (&GrainName, TaskId, bool),
    timeout: Duration,
) -> Result<Response, HttpError> {
    let (mut draining, began) = (api.draining.subscribe(), Instant::now());
    let reply = tokio::select! {
        reply = api.services.tasks.wait(grain, id, timeout) => reply,
        // The caller gets the ID before the connection closes, and does not hold up a restart.
        _ = draining.wait_for(|is_draining| *is_draining) => Ok(None),
    };
    let waited = IntendedWait(began.elapsed());
    waited.mark(match reply {
        Ok(reply) => respond_for_task(api, caller, (id, is_handler), reply).await,
        Err(failure) => Err(failure.into()),
    })
}

async fn respond_for_task(
    api: &Api,
    caller: &Caller,
    (id, is_handler): (TaskId, bool),
    reply: Option<Reply>,
) -> Result<Response, HttpError> {
    let Some(mut reply) = reply else {
        let mut response = http::Response::new(full(granary_api::encode(&Pending { task: id.to_string() })));
        headers::json(response.headers_mut());
        mark_pending(&mut response, id);
        return Ok(response);
    };
    if is_handler {
        reply.result = reply.result.map(crate::app::without_cookies);
    }
    let user = caller.client.identity.user();
    let memory = api.body_memory.for_user(user.map(|user| user.account()));
    let has_failed = reply.result.is_err();
    let mut responded = respond(&memory, MethodKind::Write, reply).await;
    match &mut responded {
        Ok(response) => _ = response.headers_mut().insert(headers::TASK, headers::task(id)),
        Err(error) if has_failed => error.task = Some(id),
        Err(_) => {
            let detail = format!("task {id} has completed, but the host has no memory available for its result");
            return Err(HttpError::from(CallFailure {
                committed: Committed::Yes,
                ..CallFailure::before(Code::Overloaded, detail)
            }));
        }
    }
    responded
}

fn check_freshness(freshness: Freshness, method: &str, kind: MethodKind) -> Result<(), HttpError> {
    if freshness == Freshness::AnyCopy && kind != MethodKind::Read {
        let detail = format!("`{method}` is a write method: only read methods allow stale reads");
        return Err(HttpError::new(Code::BadArguments, detail));
    }
    Ok(())
}

fn mark_pending(response: &mut Response, id: TaskId) {
    *response.status_mut() = http::StatusCode::ACCEPTED;
    response.headers_mut().insert(headers::TASK, headers::task(id));
}

/// Why a reply may not show the grain's latest state.
fn why_old(freshness: Freshness, rests_on: RestsOn) -> Option<&'static str> {
    match rests_on {
        _ if freshness == Freshness::AnyCopy => Some("stale"),
        RestsOn::EarlierRead => Some("kept"),
        _ => None,
    }
}

/// Makes a response of a grain's reply.
async fn respond(memory: &Memory, kind: MethodKind, mut reply: Reply) -> Result<Response, HttpError> {
    let value = match std::mem::replace(&mut reply.result, Ok(Vec::new())) {
        Ok(value) if value.is_empty() => b"null".to_vec(),
        Ok(value) => value,
        Err(failure) => return Err(HttpError::of_reply(failure, reply)),
    };
    let Some(value) = memory.keep(value).await else {
        return Err(HttpError::of_reply(no_room(kind), reply));
    };
    let mut response = http::Response::new(full(value));
    *response.headers_mut() = headers::empty();
    headers::json(response.headers_mut());
    headers::stamp(response.headers_mut(), &reply);
    Ok(response)
}

/// A type's current module, and how much of `timeout` is left. A host that has not heard of the type needs a quorum
/// to look it up. A request that is safe to repeat waits for one.
pub(crate) async fn deployed_within(
    api: &Api,
    kind: &GrainType,
    request: &Parts,
    timeout: Duration,
) -> Result<(Deployed, Duration), HttpError> {
    let (mut waits_since, mut cause) = (None, None);
    let find = async {
        loop {
            let is_repeatable = || request.method.is_safe() || request.headers.contains_key(headers::IDEMPOTENCY_KEY);
            match deployed(api, kind).await {
                Err(error) if error.code() == Code::NoQuorum && is_repeatable() => cause = Some(error),
                found => return found,
            }
            tokio::time::sleep(LOOKUP_BACKOFF).await;
        }
    };
    let limit = || {
        waits_since = Some(Instant::now());
        timeout
    };
    let found = timeout::lazy(limit, find).await;
    let deployment = found.map_err(|_| cause.unwrap_or_else(|| CallFailure::deadline(Committed::No).into()))??;
    let waited = waits_since.map_or(Duration::ZERO, |since| since.elapsed());
    Ok((deployment, timeout.saturating_sub(waited)))
}

/// A type's current module.
pub(crate) async fn deployed(api: &Api, kind: &GrainType) -> Result<Deployed, HttpError> {
    api.services.deploy.find(kind).await.map_err(|failure| {
        if failure.code != Code::UnknownType {
            return failure.into();
        }
        let detail = format!(
            "no module of type `{kind}` is deployed: `granary ls` lists the types, and `granary deploy` adds one"
        );
        HttpError::new(Code::UnknownType, detail)
    })
}

/// The current module of the type that a path names. The path takes no query.
pub(crate) async fn deployed_by(api: &Api, kind: &str, uri: &Uri) -> Result<Deployed, HttpError> {
    query::none(uri)?;
    deployed(api, &grain_type(kind)?).await
}

/// A type's method, if the caller may call it. A user's call still has to pass its hook, which the runtime runs.
pub(crate) fn method_of<'a>(
    deployment: &'a Deployed,
    grain: &GrainName,
    method: &str,
    caller: &Caller,
) -> Result<&'a description::Method, HttpError> {
    let user = caller.client.identity.user();
    if let Some(user) = user {
        deployment.contract.admit(user, grain, Action::Call(method))?;
    }
    let Some((_, described)) = deployment.contract.method(method) else {
        return Err(unknown_method(deployment, method));
    };
    described.visibility.admit(method, Principal::Client)?;
    if described.kind == MethodKind::Write && user.is_none() {
        caller.may(Act::Call(&deployment.kind))?;
    }
    Ok(described)
}

/// Whether the arguments are in the query; refuses verbs that the method doesn't have.
fn by_query(verb: &Method, method: &description::Method) -> Result<bool, HttpError> {
    let reads = method.kind == MethodKind::Read;
    match *verb {
        Method::POST => Ok(false),
        Method::GET | Method::HEAD if reads => Ok(true),
        Method::GET | Method::HEAD => Err(HttpError::verb(
            "POST",
            format!("`{}` is a write method: use POST", method.name),
        )),
        _ if reads => Err(HttpError::verb(
            "GET, HEAD, POST",
            "use GET or POST to call a #[read] method",
        )),
        _ => Err(HttpError::verb("POST", "use POST to call a write method")),
    }
}

/// The failure when a reply can't be held while it's sent. The call's effect stands.
pub(crate) fn no_room(kind: MethodKind) -> CallFailure {
    let detail = "the call ran, but the host has no memory available for a reply of this size";
    after_turn(kind, Code::ReplyNotKept, detail)
}

/// A failure of the host after the method has run.
pub(crate) fn after_turn(kind: MethodKind, code: Code, detail: &'static str) -> CallFailure {
    CallFailure {
        committed: match kind {
            MethodKind::Read => Committed::No,
            MethodKind::Write => Committed::Yes,
        },
        ..CallFailure::before(code, detail)
    }
}

fn unknown_method(deployment: &Deployed, method: &str) -> HttpError {
    let names: Vec<&str> = deployment
        .contract
        .description
        .methods
        .iter()
        .filter(|method| method.visibility.is_public())
        .map(|method| method.name.as_str())
        .collect();
    let method: String = method.chars().take(80).collect();
    let detail = format!(
        "`{}` has no method `{method}`; available methods: {}",
        deployment.kind,
        names.join(", ")
    );
    HttpError::new(Code::UnknownMethod, detail)
}
