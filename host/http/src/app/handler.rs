//! Passes a request to a handler, and on to those that it forwards the request to.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use granary_api::tasks::Pending;
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainName;
use granary_core::identity::{Identity, User};
use granary_grain::sessions::revocations::Revocation;
use granary_runtime::calls::{Freshness, Invocation};
use granary_schema::description::{Action, MethodKind};
use granary_services::deploy::Deployed;
use hyper::body::Body;
use tokio::time::Instant;
use url::Url;

use super::caching;
use super::callers::Callers;
use super::forwarded::Arrival;
use super::messages::{self, Returned};
use super::socket::Candidate;
use super::streamed::Reader;
use crate::access::{Principal, cookies};
use crate::api::{Api, is_load};
use crate::arguments::body::{self, Limits};
use crate::blobs::download::{self, Download};
use crate::error::HttpError;
use crate::intended_wait::IntendedWait;
use crate::memory::Memory;
use crate::routes::invoke::{after_turn, deployed_within, no_room};
use crate::streams::handshake::{Handshake, items};
use crate::{Response, cors, full};

/// How often one request may be forwarded.
const FORWARD_LIMIT: usize = 4;

/// One request for a handler.
pub(super) struct Exchange<'a> {
    pub(super) api: &'a Api,
    pub(super) arrival: Arrival,
    pub(super) parts: &'a Parts,
    pub(super) url: &'a Url,
    /// How long it has waited for handlers that are tasks.
    pub(super) waited: Duration,
}

/// A grain and the name of its handler.
type Target = (GrainName, String);

impl Exchange<'_> {
    pub(super) async fn run<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        target: Target,
        body: &mut Option<B>,
        allowed_origin: &mut Option<HeaderValue>,
    ) -> Result<Response, HttpError> {
        let mut of_front_doors = HeaderMap::new();
        let mut response = match self.follow(target, body, (allowed_origin, &mut of_front_doors)).await {
            Ok(response) => response,
            Err(error) if of_front_doors.is_empty() => return self.with_wait(Err(error)),
            // Without the front door's CORS headers, a page would see only a network error. The body has been read.
            Err(error) => self.error_response(error),
        };
        merge(response.headers_mut(), &of_front_doors);
        if let Err(error) = self.sign_out(response.headers()).await {
            // The browser is signed out all the same, since the next person may be using it.
            let signed_out = std::mem::replace(&mut response, self.error_response(error));
            for cookie in signed_out.headers().get_all(header::SET_COOKIE) {
                response.headers_mut().append(header::SET_COOKIE, cookie.clone());
            }
        }
        // Without it, a browser may run users' text as a page.
        let options = response.headers_mut().entry(header::X_CONTENT_TYPE_OPTIONS);
        options.or_insert(HeaderValue::from_static("nosniff"));
        caching::restrict(&self.parts.headers, response.status(), response.headers_mut());
        self.with_wait(Ok(response))
    }

    /// An extension costs an allocation, which a handler that is no task is spared.
    fn with_wait(&self, outcome: Result<Response, HttpError>) -> Result<Response, HttpError> {
        match self.waited.is_zero() {
            true => outcome,
            false => IntendedWait(self.waited).mark(outcome),
        }
    }

    fn error_response(&self, error: HttpError) -> Response {
        let code = error.code();
        let mut response = error.into_public_response(self.arrival.id, &self.parts.headers);
        response.extensions_mut().insert(code);
        crate::headers::not_cached(response.headers_mut());
        response
    }

    /// Ends the session of the request's sign-in cookie, if the response empties that. The request's origin does not matter,
    /// because the browser loses the cookie in any case.
    async fn sign_out(&self, response: &HeaderMap) -> Result<(), HttpError> {
        let api = self.api;
        let is_removed = cookies::set_by(response, cookies::USER)
            .last()
            .is_some_and(<[u8]>::is_empty);
        let Some((_, user)) = is_removed
            .then(|| api.valid_in_cookie(&self.parts.headers, cookies::USER))
            .flatten()
        else {
            return Ok(());
        };
        let revoked = api
            .services
            .configs
            .revoke(Revocation::sign_out(&user, wall_millis()))
            .await;
        let committed = Committed::Yes;
        revoked.map_err(|failure| CallFailure { committed, ..failure }.into())
    }

    async fn follow<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        mut target: Target,
        body: &mut Option<B>,
        (allowed_origin, of_front_doors): (&mut Option<HeaderValue>, &mut HeaderMap),
    ) -> Result<Response, HttpError> {
        let (api, headers, handshake) = (self.api, &self.parts.headers, Handshake::of(self.parts)?);
        let mut callers = Callers::of(api, self.arrival, self.parts, handshake.is_some()).await?;
        let (memory, mut read) = (api.body_memory.for_user(Some(callers.subject())), None);
        for _ in 0..=FORWARD_LIMIT {
            let deployment = self.find(&target).await?;
            let handler = deployment.contract.handler(&target.1).expect("`find` has checked it");
            if handler.users.is_some() {
                // A preflight has no token and a refusal comes from the host, so such a handler cannot do its own CORS.
                *allowed_origin = api.security.listed_origin(headers);
                if self.is_preflight() && allowed_origin.is_some() {
                    return Ok(cors::preflight_reply(headers));
                }
            }
            let user = callers.for_rule(api, (handler.users.as_ref(), self.url), of_front_doors)?;
            deployment.contract.admit(&user, &target.0, Action::Handle(&target.1))?;
            if read.is_none() {
                read = Some(self.read(body, &memory).await?);
            }
            // Only a stateless type may forward, so that no request commits in one grain and is then refused by another.
            let may_forward = deployment.contract.description.stateless;
            let candidate = match handshake.is_some() && !may_forward {
                true => Some(Box::pin(Candidate::prepare(api, self.arrival, &target.0)).await?),
                false => None,
            };
            let bytes = read.as_ref().map_or(&[][..], |read| &read.bytes);
            let mut request = messages::request(
                &api.security,
                self.parts,
                (self.url.as_str(), self.arrival.address),
                bytes,
            );
            if handshake.is_some() {
                request.upgrade(candidate.as_ref().map(Candidate::offer));
            }
            // The share stays, for the copy in the arguments.
            read.iter_mut()
                .filter(|_| !may_forward)
                .for_each(|read| read.bytes = Bytes::new());
            let (result, rest) = self.call(&target, &user, request.into_arguments()).await?;
            let invalid = |why: &str| self.invalid_response(&target, handler.kind, why);
            let returned = messages::decode(&result, self.parts.method == Method::HEAD);
            let mut returned = returned.map_err(|why| invalid(&why))?;
            target = match returned.forward.take() {
                None if returned.accepts_socket => {
                    let socket = candidate
                        .zip(handshake)
                        .ok_or("it accepts a WebSocket that was not offered");
                    return socket
                        .and_then(|it| self.upgrade(it, user, returned.headers))
                        .map_err(invalid);
                }
                None => {
                    match candidate {
                        Some(candidate) if returned.status.is_success() => candidate.leave_unanswered(),
                        other => drop(other),
                    }
                    return self.respond((returned, rest), &memory, (&target.0, handler.kind)).await;
                }
                Some(_) if !may_forward => return Err(invalid("only a stateless type can forward a request")),
                Some(next) => next,
            };
            merge(&mut returned.headers, of_front_doors);
            *of_front_doors = returned.headers;
        }
        let detail = format!("the request was forwarded more than {FORWARD_LIMIT} times");
        Err(HttpError::new(Code::ChainTooDeep, detail))
    }

    fn upgrade(
        &self,
        (candidate, handshake): (Candidate, Handshake),
        user: Arc<User>,
        headers: HeaderMap,
    ) -> Result<Response, &'static str> {
        let is_offered = |chosen| items(&self.parts.headers, header::SEC_WEBSOCKET_PROTOCOL).any(|it| it == chosen);
        match Vec::from_iter(items(&headers, header::SEC_WEBSOCKET_PROTOCOL))[..] {
            [] => {}
            [chosen] if is_offered(chosen) => {}
            _ => return Err("it chooses a subprotocol that the client has not offered"),
        }
        let mut response = Response::new(full(Bytes::new()));
        *response.headers_mut() = headers;
        candidate.open(self.api, (handshake, user), &mut response);
        Ok(response)
    }

    /// `rest` is set if the response is streamed.
    async fn respond(
        &self,
        (returned, rest): (Returned, Option<Reader>),
        memory: &Memory,
        (owner, kind): (&GrainName, MethodKind),
    ) -> Result<Response, HttpError> {
        if let Some(body) = returned.blob {
            let blobs = &self.api.services.blobs;
            let send = async {
                let found = blobs.open(owner, &body.name).await?;
                let download = Download {
                    owner: owner.clone(),
                    blob: found
                        .filter(|it| it.blob.hash_text() == body.hash)
                        .ok_or_else(download::not_found)?,
                    headers: returned.headers,
                    is_trusted: body.is_trusted,
                };
                download.send(blobs, self.parts, memory).await
            };
            let failed = |error: HttpError| match error.code() {
                Code::NotFound => after_turn(kind, Code::NotFound, "the file has been deleted or replaced"),
                code => after_turn(kind, code, "the file cannot be read; see the host's log"),
            };
            return Ok(Box::pin(send).await.map_err(failed)?);
        }
        let body = memory.keep(returned.body).await.ok_or_else(|| no_room(kind))?;
        let mut response = Response::new(full(body.clone()));
        (*response.status_mut(), *response.headers_mut()) = (returned.status, returned.headers);
        let has_no_body = [
            StatusCode::NO_CONTENT,
            StatusCode::RESET_CONTENT,
            StatusCode::NOT_MODIFIED,
        ];
        if let Some(rest) = rest.filter(|_| !has_no_body.contains(&returned.status)) {
            let attached = rest.attach(
                (self.api, self.arrival, self.parts.version),
                (&mut response, body),
                memory.clone(),
            );
            attached.map_err(|error| after_turn(kind, error.code(), "the host has no room for another stream"))?;
        }
        Ok(response)
    }

    fn is_preflight(&self) -> bool {
        self.parts.method == Method::OPTIONS && self.parts.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
    }

    /// The type's current revision, if that has the handler. Otherwise the fault is the operator's: the status is not 404,
    /// so that the sender of a webhook tries again.
    async fn find(&self, (grain, name): &Target) -> Result<Deployed, HttpError> {
        match deployed_within(self.api, &grain.kind, self.parts, self.api.config.default_deadline).await {
            Ok((deployment, _)) if deployment.contract.handler(name).is_some() => Ok(deployment),
            Err(error) if error.code() != Code::UnknownType => Err(error),
            _ => {
                let (request, kind) = (self.arrival.id, grain.kind.as_str());
                tracing::warn!(%request, kind, handler = name, "a request is for an HTTP handler that is not deployed");
                let detail = "the handler for this path is not deployed; see the host's log";
                Err(HttpError::new(Code::Internal, detail))
            }
        }
    }

    /// Reads the body before the call is queued, so that a slow client holds up nobody.
    async fn read<B: Body<Data = Bytes> + Unpin>(
        &self,
        body: &mut Option<B>,
        memory: &Memory,
    ) -> Result<body::Read, HttpError> {
        let (api, method) = (self.api, self.parts.method.as_str());
        // The standard `Request` cannot represent these.
        if ["connect", "trace", "track"]
            .iter()
            .any(|it| method.eq_ignore_ascii_case(it))
        {
            let allowed = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS";
            return Err(HttpError::verb(
                allowed,
                format!("handlers do not get {method} requests"),
            ));
        }
        let limits = Limits {
            // Base64 makes it a third longer.
            bytes: api.config.body_limit / 4 * 3,
            ..api.body_limits()
        };
        let read = match body {
            Some(body) => body::read(body, limits, memory).await?,
            None => body::Read::default(),
        };
        if !read.bytes.is_empty() && ["get", "head"].iter().any(|it| method.eq_ignore_ascii_case(it)) {
            return Err(HttpError::new(
                Code::BadArguments,
                format!("a {method} must not have a body"),
            ));
        }
        Ok(read)
    }

    /// Runs the handler, and waits for its task if it is one. Returns its result, or the first part and the rest.
    async fn call(
        &mut self,
        target: &Target,
        user: &Arc<User>,
        args: Vec<u8>,
    ) -> Result<(Vec<u8>, Option<Reader>), HttpError> {
        let (arrived, timeout) = (Instant::now(), self.api.config.default_deadline);
        let called = self.turn(target, user, args, timeout).await;
        let failure = called.as_ref().err().map(HttpError::code);
        self.api.end_call(arrived.elapsed(), timeout, failure).await;
        let result = called?;
        // By the result rather than the description, because the grain may run another revision.
        let may_be_task = result.starts_with(br#"{"task":"#);
        let pending = may_be_task
            .then(|| serde_json::from_slice::<Pending>(&result).ok())
            .flatten();
        let Some(id) = pending.and_then(|pending| pending.task.parse().ok()) else {
            return Ok((result, None));
        };
        let pieces = self
            .api
            .services
            .tasks
            .read_response(&target.0, id, self.api.config.deadline_limit);
        let mut reader = Reader::new(self.api, pieces, Principal::User(user.clone()));
        let began = Instant::now();
        let first = reader.next().await;
        self.waited += began.elapsed();
        let first = first.map_err(|error| error.after_start(id))?;
        Ok((first.json, (!first.is_last).then_some(reader)))
    }

    async fn turn(
        &self,
        target: &Target,
        user: &Arc<User>,
        args: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, HttpError> {
        let mut admitted = self.api.admit_call(&target.0, timeout).await?;
        let _place = self.api.place()?;
        let invocation = Invocation {
            id: self.arrival.id,
            grain: target.0.clone(),
            identity: Identity::User(user.clone()),
            method: target.1.clone(),
            is_mounted: true,
            args,
            timeout: timeout.saturating_sub(admitted.waited()),
            // A repeated request has other headers, so it would not match its first attempt.
            idempotency: None,
            freshness: Freshness::ByMethod,
            span: self.arrival.span,
        };
        let reply = self.api.services.calls.invoke_in_order(invocation, None).await;
        if reply.by.is_some() {
            admitted.ran_elsewhere();
        }
        if !reply.result.as_ref().is_err_and(|failure| is_load(failure.code)) {
            admitted.answered();
        }
        Ok(reply.result?)
    }

    fn invalid_response(&self, (grain, name): &Target, kind: MethodKind, why: &str) -> HttpError {
        let request = self.arrival.id;
        tracing::warn!(%request, %grain, handler = name, why, "an HTTP handler has returned an invalid response");
        let detail = "the handler has returned an invalid response; see the host's log";
        after_turn(kind, Code::Internal, detail).into()
    }
}

/// Adds what a front door has set, such as a session's cookie or CORS headers. The later handler's own values win, and so
/// its cookies come last.
fn merge(own: &mut HeaderMap, earlier: &HeaderMap) {
    for name in earlier.keys() {
        if name == header::SET_COOKIE || name == header::VARY || !own.contains_key(name) {
            let values = Vec::from_iter(earlier.get_all(name).iter().chain(own.get_all(name)).cloned());
            own.remove(name);
            values.into_iter().for_each(|value| _ = own.append(name, value));
        }
    }
}
