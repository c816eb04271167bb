//! The calls in flight on one WebSocket. Each goes through the code of an HTTP call, so the rules are the same.
//!
//! The calls to one grain form a [pipeline](PipelinedCall), which keeps their order. A call that names an earlier one in
//! `after` is refused if that one was, so that a client can pipeline its calls and still retry them in order.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{self, HeaderValue, Method, Uri};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use granary_core::api::pipelining::Ending;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainName;
use granary_runtime::calls::PipelinedCall;
use http_body_util::{BodyExt, Full};
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::output::Output;
use crate::access::request_id;
use crate::api::{Api, Caller};
use crate::arguments::path;
use crate::error::HttpError;
use crate::streams::protocol::{CallOptions, Target};
use crate::{exchange, headers};

/// The log target of the calls, which `granary dev` shows.
const TURNS: &str = "granary::turn";
/// Calls in flight, and bytes of their arguments, at which the socket's next message waits unread.
const CALL_LIMIT: usize = 1024;
const BYTE_LIMIT: usize = 4 << 20;
/// Room for the fields of a plain result, so that they need not grow.
const USUAL_FIELDS_BYTES: usize = 64;

#[derive(Default)]
pub(super) struct Calls {
    running: FuturesUnordered<BoxFuture<'static, (u64, GrainName, usize, Output)>>,
    ids: HashSet<u64>,
    bytes: usize,
    /// Each grain's latest call.
    latest: HashMap<GrainName, (u64, PipelinedCall)>,
    refusals: Arc<Refusals>,
    /// Set once the client has sent `connect`.
    pub(super) connection: Option<Arc<Connection>>,
}

/// The latest [`CALL_LIMIT`] calls that have ended with a retryable error. They outlast their replies, because the calls
/// behind them may still be on their way.
#[derive(Default)]
struct Refusals(Mutex<VecDeque<(u64, Code)>>);

impl Refusals {
    fn note(&self, id: u64, code: Code) {
        let mut refusals = self.lock();
        if refusals.len() >= CALL_LIMIT {
            refusals.pop_front();
        }
        refusals.push_back((id, code));
    }

    /// Fails with the code of the call `after`, if that was refused.
    fn check(&self, after: Option<u64>) -> Result<(), HttpError> {
        let refusal = after.and_then(|after| self.lock().iter().rfind(|(id, _)| *id == after).copied());
        refusal.map_or(Ok(()), |(id, code)| {
            let detail = format!("not run, because the call {id} before it has to be retried: retry both in order");
            Err(HttpError::new(code, detail))
        })
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, Code)>> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Calls {
    pub(super) fn is_full(&self) -> bool {
        self.ids.len() >= CALL_LIMIT || self.bytes >= BYTE_LIMIT
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn start(&mut self, api: &Arc<Api>, caller: &Caller, id: u64, call: (Target, CallOptions, Option<u64>)) {
        let (target, options, after) = call;
        let (grain, bytes) = (target.grain.clone(), target.args.len() + target.method.len());
        let (pipelined, is_after_other) = self.append(id, &grain, after);
        let (api, mut caller) = (api.clone(), caller.clone());
        caller.id = request_id::fresh();
        let (parent, mut span) = api.spans.begin_request(caller.id, None, || "WebSocket call".to_owned());
        caller.span = parent;
        let (refusals, connection) = (self.refusals.clone(), self.connection.clone());
        let logged = tracing::enabled!(target: TURNS, tracing::Level::DEBUG).then(|| target.method.to_string());
        // A client may use an id again.
        refusals.lock().retain(|(refused, _)| *refused != id);
        self.ids.insert(id);
        self.bytes += bytes;
        self.running.push(Box::pin(async move {
            let arrived = Instant::now();
            pipelined.start().await;
            // The pipeline passes a refusal on only from one call to the next.
            if is_after_other || !api.has_spare_places() {
                pipelined.until_first().await;
            }
            let answered = async {
                let mut request = request(options, pipelined.clone())?;
                refusals.check(after).map_err(|error| error.for_request(&request))?;
                let by = (&mut caller, connection.as_deref());
                let answered = answer(&api, by, (&mut request, arrived), target).await;
                answered.map_err(|error| error.for_request(&request))
            };
            let answered = answered.await;
            if let Some(code) = pipelined.end(ending(&answered)).await {
                refusals.note(id, code);
            }
            let code = answered.as_ref().err().map(HttpError::code);
            if let Some(span) = &mut span {
                match code {
                    // As over HTTP, the client's errors leave the span's status unset.
                    Some(code) if code.status() < 500 => span.set_attribute("granary.code", code.as_str()),
                    code => span.fail_with(code),
                }
            }
            api.metrics.answered(code, arrived.elapsed());
            if let Some(method) = logged {
                let (kind, key, outcome) = (grain.kind.as_str(), grain.key.as_str(), code.map_or("ok", Code::as_str));
                tracing::debug!(target: TURNS, kind, key, method, by = "a WebSocket", "{outcome}");
            }
            let mut output = answered.unwrap_or_else(|error| Output::error(id, error, caller.id));
            output.id = Some(id);
            if connection.is_some_and(|connection| connection.is_attached(&grain)) {
                output.fields = [br#""connected":true,"#, &output.fields[..]].concat().into();
            }
            (id, grain, bytes, output)
        }));
    }

    pub(super) fn resume(
        &mut self,
        api: &Arc<Api>,
        caller: &Caller,
        id: u64,
        grain: GrainName,
    ) -> Result<(), HttpError> {
        let connection = self.require_connection()?;
        api.limit_rate(&caller.by, caller.client.address)?;
        let (api, caller) = (api.clone(), caller.clone());
        self.start_in_order(id, grain.clone(), async move {
            match connection.resume(&api, &caller, &grain).await {
                Ok(()) => Output::new(Some(id), r#""op":"ok""#),
                Err(error) => Output::error(id, caller.shown(error), caller.id),
            }
        });
        Ok(())
    }

    pub(super) fn disconnect(&mut self, id: u64, grain: GrainName) -> Result<(), HttpError> {
        let connection = self.require_connection()?;
        self.start_in_order(id, grain.clone(), async move {
            connection.detach(&grain);
            Output::new(Some(id), r#""op":"ok""#)
        });
        Ok(())
    }

    fn require_connection(&self) -> Result<Arc<Connection>, HttpError> {
        let missing = || {
            HttpError::new(
                Code::BadArguments,
                "this socket has no connection: send `connect` first",
            )
        };
        self.connection.clone().ok_or_else(missing)
    }

    /// Runs a request between the earlier and the later calls to its grain.
    fn start_in_order(&mut self, id: u64, grain: GrainName, work: impl Future<Output = Output> + Send + 'static) {
        let (pipelined, _) = self.append(id, &grain, None);
        self.ids.insert(id);
        self.running.push(Box::pin(async move {
            pipelined.until_first().await;
            let output = work.await;
            pipelined.end(Ending::Done).await;
            (id, grain, 0, output)
        }));
    }

    /// Appends a request to its grain's pipeline. Also returns whether `after` names another than the one before it.
    fn append(&mut self, id: u64, grain: &GrainName, after: Option<u64>) -> (PipelinedCall, bool) {
        let before = self.latest.get(grain);
        let is_dependent = before.is_some_and(|(before, _)| Some(*before) == after);
        let first = || PipelinedCall::first(u128::from_le_bytes(request_id::fresh().0) as u64);
        let pipelined = before.map_or_else(first, |(_, before)| before.next(is_dependent));
        self.latest.insert(grain.clone(), (id, pipelined.clone()));
        (pipelined, after.is_some() && !is_dependent)
    }

    /// The next reply; `None` if no call is in flight.
    pub(super) fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Option<Output>> {
        Poll::Ready(
            ready!(self.running.poll_next_unpin(cx)).map(|(id, grain, bytes, output)| {
                self.ids.remove(&id);
                self.bytes -= bytes;
                if self.latest.get(&grain).is_some_and(|(latest, _)| *latest == id) {
                    self.latest.remove(&grain);
                }
                output
            }),
        )
    }

    /// Gives back the room that a burst took.
    pub(super) fn shrink(&mut self) {
        self.ids.shrink_to_fit();
        self.latest.shrink_to_fit();
    }
}

fn ending(answered: &Result<Output, HttpError>) -> Ending {
    match answered {
        Ok(_) => Ending::Done,
        Err(error) if error.is_retryable() => Ending::Refused(error.code()),
        Err(_) => Ending::Failed,
    }
}

/// The head of the HTTP request that stands for a call.
fn request(options: CallOptions, pipelined: PipelinedCall) -> Result<Parts, HttpError> {
    let (mut request, ()) = http::Request::new(()).into_parts();
    (request.method, request.uri) = (Method::POST, Uri::from_static(path::PREFIX));
    request.extensions.insert(pipelined);
    for (name, value) in [
        headers::IDEMPOTENCY_KEY,
        headers::TIMEOUT,
        headers::READ,
        headers::PREFER,
    ]
    .into_iter()
    .zip(options)
    {
        let invalid = |_| {
            HttpError::new(
                Code::BadArguments,
                format!("the value for {name} has a control character"),
            )
        };
        if let Some(value) = value.map(HeaderValue::try_from).transpose().map_err(invalid)? {
            request.headers.insert(name, value);
        }
    }
    Ok(request)
}

async fn answer(
    api: &Arc<Api>,
    (caller, connection): (&mut Caller, Option<&Connection>),
    (request, arrived): (&mut Parts, Instant),
    target: Target,
) -> Result<Output, HttpError> {
    api.limit_rate(&caller.by, caller.client.address)?;
    // Held until the reply, so that a `disconnect` behind a slow call cannot run the hook first.
    let attached = match connection {
        Some(connection) => {
            let deadline = arrived + headers::timeout(&request.headers, &api.config)?;
            let prepared = timeout_at(deadline, Box::pin(connection.prepare(api, caller, request, &target))).await;
            prepared.map_err(|_| CallFailure::deadline(Committed::No))??
        }
        None => None,
    };
    // Calls that follow join their grain's queue one by one, so the hook could pass them once the socket has closed.
    if let Some(pipelined) = request.extensions.get::<PipelinedCall>().filter(|_| attached.is_some()) {
        pipelined.until_first().await;
    }
    let waited = arrived.elapsed();
    if waited >= Duration::from_millis(1) {
        let left_ms = headers::timeout(&request.headers, &api.config)?
            .saturating_sub(waited)
            .as_millis();
        if left_ms == 0 {
            return Err(CallFailure::deadline(Committed::No).into());
        }
        let left = HeaderValue::try_from(format!("{left_ms}ms")).expect("digits are a header value");
        request.headers.insert(headers::TIMEOUT, left);
    }
    let mut body = Some(Full::new(Bytes::from(target.args)));
    let response = exchange::call(api, caller, request, (target.grain, &target.method), &mut body).await?;
    let (head, body) = response.into_parts();
    let value = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    // A guest could otherwise forge the fields of the message.
    if serde_json::from_slice::<&RawValue>(&value).is_err() {
        let failure = CallFailure::before(Code::BadReply, "the method ran, but its value is not JSON");
        return Err(failure.in_doubt().into());
    }
    let number = |name| head.headers.get(name).map_or(&b"0"[..], HeaderValue::as_bytes);
    let (seq, revision) = (number(headers::SEQ), number(headers::REVISION));
    let mut fields = Vec::with_capacity(USUAL_FIELDS_BYTES);
    for part in [br#""op":"result","seq":"#, seq, br#","revision":"#, revision] {
        fields.extend_from_slice(part);
    }
    if let Some(task) = head.headers.get(headers::TASK) {
        fields.extend([br#","task":""#, task.as_bytes(), b"\""].concat());
    }
    if let Some(host) = head.headers.get(headers::GRAIN_HOST) {
        fields.extend([br#","grain_host":""#, host.as_bytes(), b"\""].concat());
    }
    headers::recycle(head.headers);
    if head.status == http::StatusCode::ACCEPTED {
        fields.extend(br#","pending":true"#);
        return Ok(Output::new(None, fields));
    }
    fields.extend(br#","value":"#);
    Ok(Output {
        value,
        ..Output::new(None, fields)
    })
}
