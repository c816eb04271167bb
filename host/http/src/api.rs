//! Parts that all handlers of requests share: the host behind them, limits, the caller, and refusals.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::IntoResponse;
use granary_base::audit::Audit;
use granary_base::spans::Spans;
use granary_core::admission::Source;
use granary_core::api::Code;
use granary_core::id::{GrainName, RequestId, SpanId};
use granary_core::identity::Identity;
use granary_runtime::calls::{AdmissionControl, AdmittedCall, CallTimes};
use granary_services::deploy::Deployed;
use tokio::sync::{Semaphore, watch};

use super::access::{Act, Principal, Rights, Security};
use super::arguments::body::{self, Limits};
use super::config::HttpConfig;
use super::connection::arrival::{Ends, Entrance};
use super::error::HttpError;
use super::facts::HostFacts;
use super::headers::Client;
use super::intended_wait::IntendedWait;
use super::memory::Memory;
use super::metrics::Metrics;
use super::services::Services;
use super::streams::places::Places;

/// The state that all requests of a listener share.
pub(super) struct Api {
    pub(super) services: Arc<Services>,
    pub(super) facts: Arc<HostFacts>,
    pub(super) metrics: Metrics,
    pub(super) config: HttpConfig,
    pub(super) security: Security,
    pub(super) audit: Arc<Audit>,
    /// Where the owner's socket is, percent-encoded, for those who could open it.
    pub(super) owner: Option<HeaderValue>,
    /// The memory for large request bodies and replies.
    pub(super) body_memory: Memory,
    /// Calls and deletions that are being waited for.
    pub(super) calls: AtomicUsize,
    pub(super) admission_control: Arc<AdmissionControl>,
    /// How long calls take.
    pub(super) call_times: Arc<CallTimes>,
    /// What traced requests have led to here.
    pub(super) spans: Arc<Spans>,
    /// Places for clients that follow log records.
    pub(super) followers: Arc<Semaphore>,
    /// Places for queries over all grains of a type.
    pub(super) queries: Arc<Semaphore>,
    /// Places for event streams and WebSockets.
    pub(super) streams: Places,
    /// Set once the host takes no more connections.
    pub(super) stopping: AtomicBool,
    /// Set once the host waits for open requests, to stop or to restart.
    pub(super) draining: watch::Sender<bool>,
    /// `facts.host` as a header.
    pub(super) host: HeaderValue,
}

/// The caller of a request, with its rights.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) id: RequestId,
    /// What the request's parts are parts of, if it's traced.
    pub(super) span: Option<SpanId>,
    pub(super) client: Client,
    /// The connection, whose peer is a proxy if it is not the client.
    pub(super) ends: Ends,
    pub(super) by: Principal,
    pub(super) rights: Rights,
}

impl Caller {
    /// The caller of a request from `address`.
    pub(super) fn new(
        (id, span): (RequestId, Option<SpanId>),
        (address, ends): (IpAddr, Ends),
        by: Principal,
        rights: Rights,
    ) -> Caller {
        let identity = match &by {
            Principal::Token(name) => Identity::Service(Some(name.clone())),
            Principal::Owner | Principal::Anybody => Identity::Service(None),
            Principal::User(user) => Identity::User(user.clone()),
        };
        Caller {
            id,
            span,
            client: Client { identity, address },
            ends,
            by,
            rights,
        }
    }

    /// The caller as grains see it.
    pub(super) fn identity(&self) -> Identity {
        self.client.identity.clone()
    }

    /// Whether this is an end user, or anybody on the application's listener.
    pub(super) fn is_public(&self) -> bool {
        matches!(self.by, Principal::User(_)) || self.ends.entrance == Entrance::App
    }

    /// The error as this caller may see it.
    pub(super) fn shown(&self, error: HttpError) -> HttpError {
        match self.is_public() {
            true => error.for_user(self.id),
            false => error,
        }
    }

    /// Refuses an act that the caller has no right to.
    pub(super) fn may(&self, act: Act<'_>) -> Result<(), HttpError> {
        if self.rights.allow(act) {
            return Ok(());
        }
        Err(match &self.by {
            Principal::Token(name) => HttpError::new(Code::Forbidden, format!("the token `{name}` may not {act}")),
            Principal::User(_) => closed_to_users(),
            Principal::Owner | Principal::Anybody => {
                let detail = "administration requires the host's owner or an `admin` token: run `granary` on the \
                 host's machine as the owner of the data directory, or send an `admin` token from its \
                 token file";
                HttpError::new(Code::Unauthenticated, detail)
            }
        })
    }
}

/// The refusal of everything that no type can open to users.
pub(super) fn closed_to_users() -> HttpError {
    let detail = "a user may only use the methods and topics that a type opens to users: this requires a service token";
    HttpError::new(Code::Forbidden, detail)
}

impl Api {
    /// All types that a caller may see.
    pub(super) fn types_for(&self, caller: &Caller) -> Vec<Deployed> {
        let mut types = self.services.deploy.all();
        types.retain(|it| it.kind.app().is_none() && caller.rights.allow(Act::Describe(&it.kind)));
        types
    }

    /// A document that is held while it's sent, or a refusal with this text when there's no memory for it.
    pub(super) async fn keep(&self, document: String, refusal: &'static str) -> Result<Bytes, HttpError> {
        let kept = self.body_memory.keep(document.into_bytes()).await;
        kept.ok_or_else(|| HttpError::new(Code::Overloaded, refusal))
    }

    /// Passes a route's result on. After a refusal it first reads the rest of the body, because a client that is still
    /// sending would not see the response.
    pub(super) async fn finish<T>(
        &self,
        result: Result<T, HttpError>,
        headers: &HeaderMap,
        mut rest: axum::body::Body,
    ) -> Result<T, HttpError> {
        if result.as_ref().is_err_and(|refusal| refusal.code() != Code::SlowClient) {
            body::discard(&mut rest, headers, self.config.body_timeout).await;
        }
        result
    }

    /// The limits of a body that isn't a module.
    pub(super) fn body_limits(&self) -> Limits {
        Limits {
            bytes: self.config.body_limit,
            time: self.config.body_timeout,
            what: "the body",
            remedy: "",
        }
    }
}

/// A call's place among those that are waited for, given back when dropped.
pub(super) struct Place<'a>(&'a AtomicUsize);

impl Api {
    /// A place for a call, if one is left. The host can't say when the turns that it waits for end, so more calls would
    /// only wait, too.
    pub(super) fn place(&self) -> Result<Place<'_>, HttpError> {
        let limit = self.config.call_limit;
        let next = |count: usize| (count < limit).then_some(count + 1);
        match self.calls.try_update(Ordering::Relaxed, Ordering::Relaxed, next) {
            Ok(_) => Ok(Place(&self.calls)),
            Err(_) => {
                self.metrics.calls_refused.inc();
                let detail = format!("the limit of {limit} calls in flight has been reached; retry later");
                Err(HttpError::new(Code::Overloaded, detail))
            }
        }
    }

    /// Whether a call that could as well wait for the one before it may take a place now.
    pub(super) fn has_spare_places(&self) -> bool {
        self.calls.load(Ordering::Relaxed) < self.config.call_limit / 8
    }
}

impl Api {
    /// Queues a call while the workers are saturated, or refuses it because of load.
    pub(super) async fn admit_call(&self, grain: &GrainName, timeout: Duration) -> Result<AdmittedCall<'_>, HttpError> {
        let admitted = self.admission_control.admit(Source::Client, grain, timeout).await;
        admitted
            .inspect_err(|_| self.metrics.surplus_refused.inc())
            .map_err(HttpError::from)
    }

    /// Records how a call has ended, and delays one that was refused because of load.
    pub(super) async fn end_call(&self, took: Duration, timeout: Duration, failure: Option<Code>) {
        self.call_times
            .count(took, failure.is_some_and(|code| code.status() >= 500));
        if failure.is_some_and(is_load) {
            // The connection's next request is not read meanwhile, which is the backpressure.
            let delay = self.admission_control.refusal_delay().min(timeout.saturating_sub(took));
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
        }
    }
}

/// Whether a call was refused because of load.
pub(super) fn is_load(code: Code) -> bool {
    matches!(code, Code::Overloaded | Code::MailboxFull)
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

tokio::task_local! {
    /// The request that axum's router is handling, for its problem document, and whether its caller
    /// [is public](Caller::is_public).
    pub(super) static ROUTED: (RequestId, bool);
}

/// The state of a route.
pub(super) type Shared = State<Arc<Api>>;

impl IntoResponse for HttpError {
    fn into_response(self) -> axum::response::Response {
        let (code, waited, (id, is_public)) = (self.code(), self.waited, ROUTED.get());
        let error = if is_public { self.for_user(id) } else { self };
        let mut response = HttpError::into_response(error, id).map(axum::body::Body::new);
        response.extensions_mut().insert(code);
        response.extensions_mut().insert(IntendedWait(waited));
        response
    }
}
