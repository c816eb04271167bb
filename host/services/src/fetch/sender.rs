//! Claims one request and makes its attempts.
//!
//! Every attempt starts from the grain: it repeats the claim, whose reply carries the request, and looks up the origin
//! and the secrets again. So a request holds no memory between attempts, and a retry sees a cancellation, a revoked
//! origin or a replaced secret.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_base::clock::wall_millis;
use granary_base::spans::{OpenSpan, SpanKind};
use granary_base::telemetry::Metrics;
use granary_core::api::Code;
use granary_core::system::{Claim, ClaimFetch, Claimed, Fetch, Message, SystemWork, idempotency_key};
use granary_outgoing::{Attempts, Failure, FailureCode, Grant, Labels, Outcome, Request, ResponseMemory, Slot, Step};

use super::formats::with_result;
use super::relay::Relay;
use super::{BACKOFF, RETRY_DELAY, Task};
use crate::claims::Held;

/// The state that a request keeps from one attempt to the next.
pub(super) struct Sender<'a> {
    task: &'a Task,
    /// The same claim in every try, because one whose reply was lost may have been granted.
    own: Option<Held>,
    attempts: Attempts,
    /// Whether a server may have seen an earlier attempt.
    may_have_left: bool,
    /// The request's size, once a claim has returned it.
    bytes: Option<usize>,
    /// Set by the first attempt.
    labels: Option<Labels>,
    span: Option<OpenSpan>,
}

/// A callback with its result and the memory that accounts for it, or one that its grain has stored.
pub(super) type Callback = (Arc<Message>, Option<ResponseMemory>);

impl<'a> Sender<'a> {
    pub(super) fn new(task: &'a Task) -> Sender<'a> {
        Sender {
            task,
            own: None,
            attempts: Attempts::default(),
            may_have_left: false,
            bytes: None,
            labels: None,
            span: None,
        }
    }

    /// Returns `None` if the request is gone or the host stops. The claim is held until `self` is dropped.
    pub(super) async fn run(&mut self, mut replaces: Option<Claim>) -> Option<Callback> {
        let (task, service) = (self.task, &self.task.service);
        let (host, mut holder, mut paused) = (&service.host, replaces, BACKOFF);
        let mut delay = Duration::ZERO;
        while !host.calls.has_stopped_effects() {
            let turn = async {
                if !delay.is_zero() {
                    tokio::time::sleep(std::mem::take(&mut delay)).await;
                }
                if let Some(claim) = holder.take() {
                    service.claims.until_released(host, claim).await;
                }
                service.outgoing.slot(&task.owner, self.bytes).await
            };
            let Some(slot) = service.unless_stopping(turn).await else {
                Box::pin(self.release(replaces)).await;
                break;
            };
            let claim = self.own.get_or_insert_with(|| service.claims.hold(host.id)).claim;
            let id = task.id;
            let claim = ClaimFetch { id, claim, replaces };
            // Boxed, because most tasks are only waiting.
            delay = match Box::pin(task.claim(claim)).await {
                Ok(Claimed::Gone) => break,
                Ok(Claimed::Stored(callback)) => return Some((callback, None)),
                Ok(Claimed::Conflict(current)) => {
                    (replaces, holder) = (current, current);
                    continue;
                }
                // Not before the claim: the waiting responses may need a stored callback to finish first.
                Ok(Claimed::Granted(fetch)) if !service.waiting.has_room(task.owner.grain) => {
                    drop((slot, fetch));
                    Box::pin(service.unless_stopping(service.waiting.until_room(task.owner.grain))).await;
                    continue;
                }
                Ok(Claimed::Granted(fetch)) => {
                    self.bytes = Some(fetch.cost());
                    let Some(slot) = slot.resize(fetch.cost()) else {
                        continue;
                    };
                    match Box::pin(self.attempt(slot, claim, fetch)).await {
                        Ok(callback) => return Some(callback),
                        Err(delay) => delay,
                    }
                }
                Err(failure) => {
                    tracing::debug!(grain = %task.grain, %failure, "cannot claim an HTTP request; will retry");
                    drop(slot);
                    match failure.code {
                        // The grain is paused, perhaps for days.
                        Code::EffectNotAllowed => paused.advance(),
                        _ => RETRY_DELAY,
                    }
                }
            };
        }
        None
    }

    /// Gives the claim back if no server has seen the request. Otherwise one that may be sent only once would end as `unknown`.
    async fn release(&self, replaces: Option<Claim>) {
        let (task, host) = (self.task, &self.task.service.host);
        let is_unsent = replaces.is_none() && !self.may_have_left;
        let Some(own) = self.own.as_ref().filter(|_| is_unsent) else {
            return;
        };
        let work = SystemWork::ReleaseFetch(ClaimFetch {
            id: task.id,
            claim: own.claim,
            replaces,
        });
        if let Err(failure) = host.calls.system_request(&task.grain, work).await {
            tracing::warn!(grain = %task.grain, %failure, "cannot release an unsent HTTP request");
        }
    }

    /// Fails with the delay before the next attempt.
    async fn attempt(&mut self, slot: Slot<'_>, claim: ClaimFetch, fetch: Arc<Fetch>) -> Result<Callback, Duration> {
        let Fetch {
            head,
            body,
            callback,
            result_param,
            ..
        } = Arc::unwrap_or_clone(fetch);
        let outcome = match self.prepare(claim, &head, body.into(), &callback).await {
            Ok((request, grant)) => match self.send(slot, claim, (request, &grant), &callback).await {
                Step::Done(outcome) => outcome,
                Step::RetryAfter(delay) => return Err(delay),
            },
            Err(failure) => Outcome::refused(slot, failure).await,
        };
        self.record(&outcome);
        let callback = with_result(callback, &result_param, outcome.result);
        Ok((Arc::new(callback), Some(outcome.memory)))
    }

    async fn prepare(
        &self,
        claim: ClaimFetch,
        head: &[u8],
        body: Bytes,
        callback: &Message,
    ) -> Result<(Request, Grant), Failure> {
        if callback.has_expired(wall_millis()) {
            // The server may have forgotten its idempotency key.
            return Err(FailureCode::Timeout.because("its `retryFor` has passed before another attempt could be made"));
        }
        let request = Request::parse(head, body)?;
        if request.is_at_most_once() && claim.replaces.is_some() {
            let message = "the host that was sending the request stopped, so it may or may not have been sent";
            return Err(FailureCode::Unknown.because(message));
        }
        let (configs, kind) = (&self.task.service.configs, &self.task.grain.kind);
        let grant = || configs.grant(kind, &configs.of(kind), &request);
        let grant = match grant() {
            Ok(grant) => grant,
            // The turn's host allowed it, so this one may have missed a change.
            Err(_) => {
                configs.refresh().await;
                grant()?
            }
        };
        Ok((request, grant))
    }

    async fn send(
        &mut self,
        slot: Slot<'_>,
        claim: ClaimFetch,
        (request, grant): (Request, &Grant),
        callback: &Message,
    ) -> Step {
        let (task, service) = (self.task, &self.task.service);
        let labels = self.labels.get_or_insert_with(|| {
            let (trace, mut parent, name) = (callback.request, callback.span, || request.method().to_owned());
            self.span = service.spans.begin(trace, &mut parent, SpanKind::Client, name);
            Labels {
                idempotency_key: idempotency_key(claim.id, callback),
                traceparent: parent.map(|span| format!("00-{trace}-{:016x}-01", u64::from_be_bytes(span.0))),
            }
        });
        // An attempt of such a request is repeated only if it has not connected.
        self.may_have_left = !request.is_at_most_once();
        let mut relay = Relay::new(task, claim, &request, self.attempts.count() + 1);
        let _active = ActiveAttempt::begin(&service.host.metrics);
        let attempts = &mut self.attempts;
        service
            .outgoing
            .send(slot, request, (grant, labels), attempts, &mut relay)
            .await
    }

    /// Counts the result and ends the span.
    fn record(&mut self, outcome: &Outcome) {
        let result = outcome.result.as_ref().map(|response| response.status);
        let result = result.map_err(|failure| failure.code);
        if let Some(mut span) = self.span.take() {
            // Not the path or the query, which may identify a user.
            span.set_attribute("granary.origin", self.task.owner.origin.as_str());
            match result {
                Ok(status) => span.set_attribute("http.response.status_code", u64::from(status)),
                Err(code) => span.fail(code.as_str()),
            }
        }
        let metrics = &self.task.service.host.metrics;
        // Other statuses, such as 404 and 409, are answers that an application may expect.
        if matches!(result, Err(_) | Ok(401 | 403 | 408 | 429 | 500..)) {
            metrics.outgoing_failures.inc();
        }
        let counters = &metrics.outgoing_requests;
        let counter = match result {
            Ok(..400) => &counters.success,
            Ok(_) => &counters.http_error,
            Err(FailureCode::Timeout) => &counters.timeout,
            Err(FailureCode::ConnectFailed) => &counters.connect_failed,
            Err(FailureCode::Unknown) => &counters.unknown,
            Err(_) => &counters.refused,
        };
        counter.inc();
    }
}

/// Counts an attempt as active until it ends or is cancelled.
struct ActiveAttempt<'a>(&'a Metrics);

impl<'a> ActiveAttempt<'a> {
    fn begin(metrics: &'a Metrics) -> ActiveAttempt<'a> {
        metrics.outgoing_attempts.inc();
        metrics.outgoing_active.inc();
        ActiveAttempt(metrics)
    }
}

impl Drop for ActiveAttempt<'_> {
    fn drop(&mut self) {
        self.0.outgoing_active.dec();
    }
}
