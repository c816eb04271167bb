//! Durable messages from clients: `POST /v1/send/{type}/{key}/{method}`.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Extension, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use granary_core::admission::Source;
use granary_core::api::{CallFailure, Code};
use granary_runtime::calls::{Freshness, Invocation};

use super::invoke::{deployed_within, method_of};
use crate::access::Act;
use crate::api::{Api, Caller, Shared};
use crate::arguments::{self, body, path, query};
use crate::error::HttpError;
use crate::headers;

/// Answers 202 once the message is durable.
pub(super) async fn post(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, mut body) = request.into_parts();
    let result = accept(&api, &caller, &parts, &mut body).await;
    let result = api.finish(result, &parts.headers, body).await;
    result.map_err(|refusal| refusal.for_request(&parts))?;
    Ok(StatusCode::ACCEPTED.into_response())
}

async fn accept(api: &Api, caller: &Caller, parts: &Parts, body: &mut Body) -> Result<(), HttpError> {
    let rest = parts.uri.path().strip_prefix("/v1/send/").unwrap_or_default();
    let path::Target::Method(grain, method) = path::parse(rest)? else {
        return Err(HttpError::new(
            Code::NotFound,
            "expected /v1/send/{type}/{key}/{method}",
        ));
    };
    caller.may(Act::Call(&grain.kind))?;
    let delay = delay(parts.uri.query().unwrap_or_default())?;
    let idempotency = headers::idempotency(&parts.headers, &caller.client)?;
    let timeout = headers::timeout(&parts.headers, &api.config)?;
    let admitted = api.admission_control.admit(Source::Client, &grain, timeout).await?;
    let timeout = timeout.saturating_sub(admitted.waited());
    let (deployment, timeout) = deployed_within(api, &grain.kind, parts, timeout).await?;
    let described = method_of(&deployment, &grain, &method, caller)?;
    let _place = api.place()?;
    let read = body::read(body, api.body_limits(), &api.body_memory).await?;
    let invocation = Invocation {
        id: caller.id,
        grain,
        identity: caller.identity(),
        method: method.into_owned(),
        is_mounted: false,
        args: arguments::from_body(described, &read.bytes, api.config.depth_limit)?,
        timeout,
        idempotency,
        freshness: Freshness::ByMethod,
        span: caller.span,
    };
    let mut reply = api.services.calls.post(invocation, delay).await;
    admitted.answered();
    let result = std::mem::replace(&mut reply.result, Ok(Vec::new()));
    result.map(drop).map_err(|failure| HttpError::of_reply(failure, reply))
}

fn delay(query: &str) -> Result<Duration, CallFailure> {
    let bad = |detail: &str| CallFailure::before(Code::BadArguments, detail);
    let mut delay = None;
    for pair in query::pairs(query) {
        let (name, value) = pair?;
        if name != "delay" {
            return Err(query::unknown(
                &name,
                "A message takes `delay`, and its arguments in the body",
            ));
        }
        let parsed = headers::duration(&value);
        let parsed =
            parsed.ok_or_else(|| bad("`delay` must be a duration such as `500ms`, `5s`, `10m`, `2h` or `7d`"))?;
        if delay.replace(parsed).is_some() {
            return Err(bad("`delay` is given twice"));
        }
    }
    Ok(delay.unwrap_or_default())
}
