//! One request and its reply: the steps that hold for every path.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, StatusCode, Version, header};
use granary_base::boxed_in_place;
use granary_base::spans::{OpenSpan, TraceParent};
use granary_core::api::Code;
use granary_core::api::pipelining::Ending;
use granary_core::id::{GrainName, RequestId, SpanId};
use granary_grain::blobs::urls;
use granary_grain::tasks::single_use;
use granary_runtime::calls::PipelinedCall;
use http_body_util::Either;
use hyper::body::Body;
use tower::ServiceExt;

use super::access::{Need, Principal, Purpose, Trail, remove_ticket, request_id};
use super::api::{Api, Caller, ROUTED, closed_to_users, is_load};
use super::arguments::{body, path};
use super::connection::arrival::{Ends, Entrance};
use super::cors::{allow_origin, preflight_reply};
use super::error::HttpError;
use super::intended_wait::IntendedWait;
use super::metrics::Metrics;
use super::routes::{grains, invoke};
use super::{ReplyBody, Response, app, blobs, dashboard, headers};

/// Counts a request as long as it's worked on, also when its client goes away.
struct InFlight<'a>(&'a Metrics);

impl<'a> InFlight<'a> {
    fn new(metrics: &'a Metrics) -> InFlight<'a> {
        metrics.in_flight.inc();
        InFlight(metrics)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.in_flight.dec();
    }
}

/// Answers a request.
pub(super) async fn answer<B>(api: &Arc<Api>, rest: &axum::Router, ends: Ends, request: Request<B>) -> Response
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<axum::BoxError>,
{
    let started = Instant::now();
    let _in_flight = InFlight::new(&api.metrics);
    let (parts, body) = request.into_parts();
    let mut body = Some(body);
    let trace_parent = headers::trace_parent(&parts.headers);
    let id = request_id::of(trace_parent);
    let (part_of, mut span) = begin_span(api, id, trace_parent, (&parts, ends.entrance));
    let noted = tracing::enabled!(tracing::Level::DEBUG).then(|| AccessLogEntry::of(&parts));
    let is_chunked = parts.headers.contains_key(header::TRANSFER_ENCODING);
    let mut found = app::Findings::default();
    let answer = checked(api, rest, ends, (id, part_of), &parts, &mut body, &mut found).await;
    let waited = IntendedWait::of(&answer);
    let (mut response, code) = match answer {
        Ok(response) => {
            let code = response.extensions().get::<Code>().copied();
            (response, code)
        }
        Err(refusal) => {
            let code = refusal.code();
            let (refusal, unread) = (refusal.for_request(&parts), body.filter(|_| code != Code::SlowClient));
            (refuse(api, (id, ends), &parts, unread, refusal).await, Some(code))
        }
    };
    let headers = response.headers_mut();
    // Some caches keep the responses to requests with a token too, and by default also a 404.
    if code.is_some() && !headers.contains_key(header::CACHE_CONTROL) {
        headers::not_cached(headers);
    }
    if is_chunked {
        // A proxy in front may believe in a length that came along. For such a proxy the bytes behind the last chunk
        // are no request.
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    headers.insert(headers::REQUEST_ID, headers::request_id(id));
    headers.insert(headers::HOST, api.host.clone());
    if let Some(origin) = found.allowed_origin {
        allow_origin(headers, origin, ends.entrance == Entrance::App);
    }
    let is_local = ends.peer.ip().to_canonical().is_loopback() && ends.entrance != Entrance::App;
    if code == Some(Code::Unauthenticated) && is_local {
        headers.extend(api.owner.clone().map(|path| (headers::OWNER_SOCKET, path)));
    }
    if let Some(span) = &mut span {
        end_span(span, response.status(), code, found.route.as_deref());
    }
    let took = started.elapsed();
    api.metrics.answered(code, took.saturating_sub(waited));
    if let Some(route) = &found.route {
        api.metrics.routes.answered(route, response.status(), took);
    }
    if let Some(note) = noted {
        note.log(id, &response, code, took.as_micros() as u64);
    }
    headers::recycle(parts.headers);
    response
}

/// The response to a request that has failed, whose client may still be sending its body.
async fn refuse<B>(
    api: &Api,
    (id, ends): (RequestId, Ends),
    parts: &Parts,
    mut body: Option<B>,
    refusal: HttpError,
) -> Response
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<axum::BoxError>,
{
    if parts.uri.path().starts_with(urls::PREFIX) {
        let mut response = refusal.into_public_response(id, &parts.headers);
        // HTTP/2 tells the client to stop by resetting the stream after the response.
        if let Some(body) = body.filter(|body| !body.is_end_stream() && parts.version < Version::HTTP_2) {
            blobs::upload::linger(axum::body::Body::new(body), api.config.body_timeout, &mut response);
        }
        return response;
    }
    if let Some(body) = &mut body {
        body::discard(body, &parts.headers, api.config.body_timeout).await;
    }
    match ends.entrance {
        Entrance::App => refusal.into_public_response(id, &parts.headers),
        Entrance::Port | Entrance::OwnerSocket => refusal.into_response(id),
    }
}

fn end_span(span: &mut OpenSpan, status: StatusCode, code: Option<Code>, route: Option<&str>) {
    // Only a mount has a path.
    if let Some(route) = route.filter(|route| route.contains('/')) {
        span.extend_name(route);
        span.set_attribute("http.route", route);
    }
    span.set_attribute("http.response.status_code", u64::from(status.as_u16()));
    match code {
        // By OpenTelemetry's conventions, a 4xx is the client's error and leaves the server span's status unset.
        Some(code) if !status.is_server_error() => span.set_attribute("granary.code", code.as_str()),
        // A handler's own response has no code.
        None if status.is_server_error() => span.fail(Code::GuestError.as_str()),
        code => span.fail_with(code),
    }
}

/// Begins the span of a call or of a request to the application's listener, if it's traced. Also returns the parent of the
/// call's own spans.
fn begin_span(
    api: &Api,
    id: RequestId,
    caller: Option<TraceParent>,
    (parts, entrance): (&Parts, Entrance),
) -> (Option<SpanId>, Option<OpenSpan>) {
    let path = parts.uri.path();
    let grain = path.strip_prefix(path::PREFIX);
    let is_call = grain.is_some_and(|grain| grain.bytes().filter(|byte| *byte == b'/').count() == 2);
    // A single-use URL is a credential, and must not reach the collector.
    let is_untraced = || matches!(path, "/healthz" | "/readyz") || path.contains(single_use::PREFIX);
    if !is_call && (entrance != Entrance::App || is_untraced()) {
        return (None, None);
    }
    let verb = match parts.method {
        Method::GET | Method::HEAD | Method::POST => parts.method.as_str(),
        Method::PUT | Method::PATCH | Method::DELETE | Method::OPTIONS if !is_call => parts.method.as_str(),
        // Callers can make up any number of others.
        _ => "_OTHER",
    };
    let name = || match is_call {
        true => format!("{verb} {}{{type}}/{{key}}/{{method}}", path::PREFIX),
        // The route is added once it is known.
        false => verb.replace("_OTHER", "HTTP"),
    };
    let (part_of, mut span) = api.spans.begin_request(id, caller, name);
    if let Some(span) = &mut span {
        span.set_attribute("http.request.method", verb);
        span.set_attribute("url.path", shortened(path));
        if let Some(state) = caller.and_then(|_| headers::trace_state(&parts.headers)) {
            span.set_trace_state(&state);
        }
    }
    (part_of, span)
}

/// Checks a request and has it handled. The body stays with the caller unless axum's routes take it.
async fn checked<B>(
    api: &Arc<Api>,
    rest: &axum::Router,
    ends: Ends,
    (id, span): (RequestId, Option<SpanId>),
    parts: &Parts,
    body: &mut Option<B>,
    found: &mut app::Findings,
) -> Result<Response, HttpError>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<axum::BoxError>,
{
    let (path, mut address) = (parts.uri.path(), ends.peer.ip());
    if ends.entrance == Entrance::App {
        address = app::client_address(&api.config.app, address, &parts.headers);
    }
    if path.starts_with(urls::PREFIX) {
        found.allowed_origin = api.security.listed_origin(&parts.headers);
        return Box::pin(blobs::upload::answer(api, (id, address), parts, body)).await;
    }
    if ends.entrance == Entrance::App {
        let arrival = app::Arrival {
            id,
            span,
            ends,
            address,
        };
        if let Some(response) = Box::pin(app::answer(api, arrival, parts, body, found)).await? {
            return Ok(response);
        }
    }
    // Before admission: a client would take another cluster's `forbidden` for its call's result.
    headers::check_expected_host(&parts.headers, &api.host)?;
    let purpose = purpose(parts, ends.entrance);
    let pass = api.admit(parts, (address, ends), purpose).await;
    // Without CORS headers, a page could not tell a 401 from a network error.
    let pass = pass.inspect_err(|_| found.allowed_origin = api.security.listed_origin(&parts.headers))?;
    found.allowed_origin = pass.origin;
    if purpose == Purpose::Preflight {
        return Ok(preflight_reply(&parts.headers));
    }
    headers::refuse_compressed(&parts.headers)?;
    let caller = Caller::new((id, span), (address, ends), pass.by, pass.rights);
    if let Some(grain) = path.strip_prefix(path::PREFIX) {
        return match path::parse(grain)? {
            path::Target::Method(grain, method) => call(api, &caller, parts, (grain, &method), body).await,
            // All but calls are boxed: a request's future has room for its largest branch, and is copied whole.
            path::Target::Grain(grain) => Box::pin(grains::one(api, &caller, parts, grain)).await,
            path::Target::Type(kind) => Box::pin(grains::list(api, &caller, parts, kind)).await,
        };
    }
    Box::pin(routed(api, rest, caller, parts, body)).await
}

/// Queues a call and runs it, or refuses it because of load. Its body stays unread while it waits.
pub(super) async fn call<B>(
    api: &Arc<Api>,
    caller: &Caller,
    parts: &Parts,
    (grain, method): (GrainName, &str),
    body: &mut Option<B>,
) -> Result<Response, HttpError>
where
    B: Body<Data = Bytes> + Unpin,
{
    let arrived = tokio::time::Instant::now();
    // An invalid header is reported later, after the caller's rights have been checked.
    let timeout = headers::timeout(&parts.headers, &api.config).unwrap_or(api.config.default_deadline);
    let called = match api.admit_call(&grain, timeout).await {
        Ok(mut admitted) => {
            // Boxed, so that a connection or a queued call does not hold this state, nor push it out of the CPU cache.
            let (target, place) = ((grain, method), &mut admitted);
            let called = boxed_in_place(move || invoke::call(api, caller, parts, target, body, place)).await;
            if !called.as_ref().is_err_and(|error| is_load(error.code())) {
                admitted.answered();
            }
            called
        }
        Err(refusal) => Err(refusal),
    };
    let (took, failure) = (arrived.elapsed(), called.as_ref().err().map(HttpError::code));
    api.end_call(took, timeout, failure).await;
    // The wait for a task is no load, and no call's latency.
    let started = called.as_ref().ok().and_then(|it| {
        let started = it.extensions().get::<invoke::Started>()?;
        (!headers::prefers_async(&parts.headers))
            .then(|| (started.clone(), it.headers().get(headers::GRAIN_HOST).cloned()))
    });
    let called = match started {
        Some((invoke::Started(grain, id), grain_host)) => {
            if let Some(pipelined) = parts.extensions.get::<PipelinedCall>() {
                pipelined.end(Ending::Done).await;
            }
            let mut waited = Box::pin(invoke::task_result(
                api,
                caller,
                (&grain, id, false),
                timeout.saturating_sub(took),
            ))
            .await;
            if let (Ok(response), Some(host)) = (&mut waited, grain_host)
                && response.status() == StatusCode::ACCEPTED
            {
                response.headers_mut().insert(headers::GRAIN_HOST, host);
            }
            waited.map_err(|error| error.after_start(id))
        }
        None => called,
    };
    called.map_err(|error| caller.shown(error))
}

/// Has axum's routes answer a request that isn't about grains, if its caller has the right.
async fn routed<B>(
    api: &Api,
    rest: &axum::Router,
    caller: Caller,
    parts: &Parts,
    body: &mut Option<B>,
) -> Result<Response, HttpError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<axum::BoxError>,
{
    let path = parts.uri.path();
    if matches!(caller.by, Principal::User(_)) && !Need::is_for_users(path) {
        return Err(closed_to_users());
    }
    let need = Need::of(&parts.method, path);
    need.act().map_or(Ok(()), |act| caller.may(act))?;
    let trail = match need.is_audited() {
        true => Some(Trail::begin(&api.audit, &caller, &parts.method, path).await?),
        false => None,
    };
    let body = body.take().map_or_else(axum::body::Body::empty, axum::body::Body::new);
    let mut request = Request::from_parts(parts.clone(), body);
    remove_ticket(request.uri_mut());
    let routed = (caller.id, caller.is_public());
    request.extensions_mut().insert(caller);
    let Ok(response) = ROUTED.scope(routed, rest.clone().oneshot(request)).await;
    if let Some(trail) = trail {
        trail
            .end(response.extensions().get().copied(), response.extensions())
            .await;
    }
    Ok(response.map(Either::Right))
}

/// The purpose of a request. Balancers that were told nothing else ask `OPTIONS /`.
fn purpose(parts: &Parts, entrance: Entrance) -> Purpose {
    let is_question = parts.method == Method::OPTIONS;
    match parts.uri.path() {
        _ if is_question && parts.headers.contains_key(header::ORIGIN) => Purpose::Preflight,
        "/healthz" | "/readyz" => Purpose::Probe(parts.version),
        // A browser cannot set headers on a WebSocket, which therefore asks for the token in its first message.
        "/v1/socket" if is_bare_upgrade(parts) => Purpose::Page,
        // Under `granary dev`, a page signs in there.
        "/v1/dev/token" if entrance == Entrance::App => Purpose::Page,
        "/" if is_question => Purpose::Probe(parts.version),
        "/" | "/dashboard" => Purpose::Page,
        path if path.starts_with(dashboard::FOLDER) => Purpose::Page,
        _ => Purpose::Use,
    }
}

fn is_bare_upgrade(parts: &Parts) -> bool {
    let has = |name| parts.headers.contains_key(name);
    has(header::UPGRADE) && !has(header::AUTHORIZATION) && parts.uri.query().is_none()
}

/// A path as logs and traces have it: a caller decides how long it is.
fn shortened(path: &str) -> String {
    path.chars().take(256).collect()
}

/// The verb and the path of a request for the log, kept only when the log takes them.
struct AccessLogEntry {
    verb: Method,
    path: String,
}

impl AccessLogEntry {
    fn of(parts: &Parts) -> AccessLogEntry {
        AccessLogEntry {
            verb: parts.method.clone(),
            // The rest of such a path is a credential.
            path: match parts.uri.path().starts_with(single_use::PREFIX) {
                true => single_use::PREFIX.to_owned(),
                false => shortened(parts.uri.path()),
            },
        }
    }

    fn log(self, id: RequestId, response: &axum::http::Response<ReplyBody>, code: Option<Code>, micros: u64) {
        let (kind, key, method) = match self.path.strip_prefix(path::PREFIX).map(path::parse) {
            Some(Ok(path::Target::Method(name, method))) => (Some(name.kind), Some(name.key), Some(method)),
            Some(Ok(path::Target::Grain(name))) => (Some(name.kind), Some(name.key), None),
            Some(Ok(path::Target::Type(kind))) => (Some(kind), None, None),
            _ => (None, None, None),
        };
        tracing::debug!(
            request = %id,
            verb = %self.verb,
            path = self.path,
            r#type = kind.as_ref().map(|kind| kind.as_str()),
            key = key.as_ref().map(|key| key.as_str()),
            method = method.as_deref(),
            status = response.status().as_u16(),
            code = code.map(Code::as_str),
            micros,
            "request"
        );
    }
}
