//! Sends grains' HTTP requests and runs their callbacks. The protocol is in core's `system/fetches.rs`.
//!
//! Each request that a wake-up lists gets one task on the waking host, until the request is gone. If another host is
//! sending it, the task watches that host instead of the grain, which can therefore stay out of memory.
//!
//! **Not here:** HTTP itself (`granary_outgoing`), and whether another host still holds a claim (`crate::claims`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use granary_base::clock::wall_millis;
use granary_base::spans::SpanKind;
use granary_core::api::CallFailure;
use granary_core::backoff::Backoff;
use granary_core::id::{GrainId, GrainName};
use granary_core::stream::Notice;
use granary_core::system::{
    Agenda, ClaimFetch, Claimed, CompleteFetch, Fetch, FetchId, Message, PendingFetch, Publication, SystemWork,
};
use granary_outgoing::{Chunk, Failure, FailureCode, Grant, Labels, Origin, Request, Response, Slot};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use crate::claims::Claims;
use crate::local_host::LocalHost;

/// Requests that this host is waiting to send, sending or watching. Further ones stay in their grains until later.
const TASK_LIMIT: usize = 100_000;
const LONGEST_RETRY: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), LONGEST_RETRY);

type Outcome = Result<Response, Failure>;

/// This host's part in outgoing requests.
#[derive(Debug)]
pub(crate) struct FetchService {
    host: Arc<LocalHost>,
    claims: Arc<Claims>,
    tasks: Mutex<BTreeSet<(GrainId, FetchId)>>,
}

impl FetchService {
    pub(crate) fn new(host: &Arc<LocalHost>, claims: &Arc<Claims>) -> Arc<FetchService> {
        Arc::new(FetchService {
            host: host.clone(),
            claims: claims.clone(),
            tasks: Mutex::default(),
        })
    }

    /// Takes charge of the requests that a wake-up has listed.
    pub(crate) fn start(self: &Arc<Self>, grain: &GrainName, fetches: Vec<PendingFetch>) {
        let id = grain.id();
        for pending in fetches {
            let mut tasks = self.fetch_tasks();
            if tasks.len() >= TASK_LIMIT {
                let later = Agenda::at(wall_millis() + LONGEST_RETRY.as_millis() as u64);
                return self.host.parts.storage.due().hint(grain, later);
            }
            let key = (id, pending.id);
            if tasks.insert(key) {
                let (this, grain) = (self.clone(), grain.clone());
                tokio::spawn(async move {
                    this.host.parts.metrics.outgoing_pending.inc();
                    this.see_through(&grain, pending).await;
                    this.host.parts.metrics.outgoing_pending.dec();
                    this.fetch_tasks().remove(&key);
                });
            }
        }
    }

    /// Ends when the request is gone or the host stops.
    async fn see_through(&self, grain: &GrainName, pending: PendingFetch) -> Option<()> {
        let origin = Origin::parse(&pending.origin);
        let origin = origin
            .inspect_err(|why| tracing::error!(%grain, why, "a stored request is invalid"))
            .ok()?;
        let (mut replaces, mut own) = (pending.claim, None);
        while !self.host.calls.has_stopped_effects() {
            if let Some(claim) = replaces {
                self.claims.until_released(&self.host.parts, claim).await;
            }
            let mut slot = self.host.parts.outgoing.slot(&origin).await;
            // The same claim in every try, because one whose reply was lost may have been granted.
            let claim = own.get_or_insert_with(|| self.claims.hold(self.host.id)).claim;
            let id = pending.id;
            let request = ClaimFetch { id, claim, replaces };
            // Boxed, because most tasks are only waiting.
            match Box::pin(self.claim(grain, request)).await {
                Ok(Claimed::Gone) => break,
                Ok(Claimed::Conflict(current)) => replaces = current,
                Ok(Claimed::Granted(fetch)) => {
                    if let Some(outcome) = Box::pin(self.send(grain, &mut slot, request, &fetch)).await {
                        let callback = Arc::new(with_result(&fetch, outcome));
                        return Box::pin(self.complete(grain, CompleteFetch { id, callback })).await;
                    }
                }
                Err(failure) => {
                    tracing::debug!(%grain, %failure, "cannot claim an HTTP request; will retry");
                    drop(slot);
                    tokio::time::sleep(LONGEST_RETRY / 5).await;
                }
            }
        }
        None
    }

    async fn claim(&self, grain: &GrainName, request: ClaimFetch) -> Result<Claimed, CallFailure> {
        if self.host.calls.has_stopped_effects() {
            return Err(CallFailure::stopped());
        }
        self.host.calls.system(grain, SystemWork::ClaimFetch(request)).await
    }

    /// Returns `None` if the request was cancelled or taken over between two attempts.
    async fn send(&self, grain: &GrainName, slot: &mut Slot<'_>, claim: ClaimFetch, fetch: &Fetch) -> Option<Outcome> {
        let (parts, trace) = (&self.host.parts, fetch.callback.request);
        let (request, grant) = match self.prepare(grain, claim, fetch).await {
            Ok(prepared) => prepared,
            Err(failure) => return Some(self.counted(Err(failure))),
        };
        let mut parent = fetch.callback.span;
        let mut span = parts
            .spans
            .begin(trace, &mut parent, SpanKind::Client, || request.method().to_owned());
        let labels = Labels {
            idempotency_key: idempotency_key(grain, claim.id),
            traceparent: parent.map(|span| format!("00-{trace}-{:016x}-01", u64::from_be_bytes(span.0))),
        };
        // A grain that cannot be reached is no reason to stop, since its request is probably still wanted.
        let is_wanted = || async {
            let is_lost = matches!(self.claim(grain, claim).await, Ok(Claimed::Gone | Claimed::Conflict(_)));
            !is_lost && !self.host.calls.has_stopped_effects()
        };
        parts.metrics.outgoing_active.inc();
        // The hosts that follow a grain do so at all its replicas, of which this host is one.
        let (mut position, topic) = ((0, 0), Arc::<str>::from(request.stream_to().unwrap_or_default()));
        let on_chunk = |attempt, chunk| {
            position = if position.0 == attempt {
                (attempt, position.1 + 1)
            } else {
                (attempt, 0)
            };
            let publication = Publication {
                ephemeral: vec![(topic.clone(), chunk_event(claim, position, chunk))],
                ..Publication::default()
            };
            parts.hub.notify(grain.id(), &Notice::Published(Arc::new(publication)));
        };
        let outcome = slot.stream(&request, &grant, &labels, is_wanted, on_chunk).await;
        parts.metrics.outgoing_active.dec();
        parts.metrics.outgoing_attempts.inc_by(slot.attempts().into());
        if let Some((span, outcome)) = span.as_mut().zip(outcome.as_ref()) {
            // Not the path or the query, which may identify a user.
            span.set_attribute("granary.origin", request.origin().as_str());
            match outcome {
                Ok(response) => span.set_attribute("http.response.status_code", u64::from(response.status)),
                Err(failure) => span.fail(failure.code.as_str()),
            }
        }
        Some(self.counted(outcome?))
    }

    async fn prepare(&self, grain: &GrainName, claim: ClaimFetch, fetch: &Fetch) -> Result<(Request, Grant), Failure> {
        let request = Request::parse(&fetch.head, Bytes::copy_from_slice(&fetch.body))?;
        if request.is_at_most_once() && claim.replaces.is_some() {
            let message = "the host that was sending the request stopped, so it may or may not have been sent";
            return Err(FailureCode::Unknown.because(message));
        }
        let configs = &self.host.parts.configs;
        let grant = || configs.grant(&grain.kind, &configs.of(&grain.kind), &request);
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

    fn counted(&self, outcome: Outcome) -> Outcome {
        let counters = &self.host.parts.metrics.outgoing_requests;
        let counter = match outcome
            .as_ref()
            .map(|response| response.status)
            .map_err(|failure| failure.code)
        {
            Ok(..400) => &counters.success,
            Ok(_) => &counters.http_error,
            Err(FailureCode::Timeout) => &counters.timeout,
            Err(FailureCode::ConnectFailed) => &counters.connect_failed,
            Err(FailureCode::Unknown) => &counters.unknown,
            Err(_) => &counters.refused,
        };
        counter.inc();
        outcome
    }

    /// Retries until the callback has run or has become a dead letter.
    async fn complete(&self, grain: &GrainName, complete: CompleteFetch) -> Option<()> {
        let mut backoff = BACKOFF;
        while !self.host.calls.has_stopped_effects() {
            match self
                .host
                .calls
                .system(grain, SystemWork::CompleteFetch(complete.clone()))
                .await
            {
                Ok(true) => return Some(()),
                Ok(false) => {}
                Err(failure) => tracing::debug!(%grain, %failure, "cannot run a request's callback; will retry"),
            }
            tokio::time::sleep(backoff.advance()).await;
        }
        None
    }

    fn fetch_tasks(&self) -> MutexGuard<'_, BTreeSet<(GrainId, FetchId)>> {
        self.tasks.lock().expect("no panic under this lock")
    }
}

/// A chunk as subscribers get it. `attempt` includes the claim, because each host counts its attempts from one.
fn chunk_event(claim: ClaimFetch, (attempt, index): (u32, u64), chunk: Chunk) -> Arc<str> {
    let attempt = format!("{:08x}-{attempt}", claim.claim.nonce as u32);
    let mut event = json!({ "request": claim.id.number, "attempt": attempt, "index": index });
    match chunk {
        Chunk::Text(text) => event["text"] = text.into(),
        Chunk::Event { name: None, data } => event["data"] = data.into(),
        Chunk::Event { name, data } => (event["event"], event["data"]) = (name.into(), data.into()),
    }
    event.to_string().into()
}

/// The same on every host and in every release, because a request may be sent again by another one.
fn idempotency_key(grain: &GrainName, id: FetchId) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("granary 2026 idempotency key of an HTTP request");
    hasher.update(&grain.id().0);
    hasher
        .update(&id.generation.to_le_bytes())
        .update(&id.number.to_le_bytes());
    hasher.finalize().to_hex()[..32].to_owned()
}

/// The request's callback, with the result in the JSON format of `wit/http.wit`.
fn with_result(fetch: &Fetch, outcome: Outcome) -> Message {
    let result = match outcome {
        Ok(Response { status, headers, body }) => {
            json!({"Ok": {"status": status, "headers": headers, "body": BASE64_STANDARD.encode(body)}})
        }
        Err(failure) => json!({"Err": {"code": failure.code.as_str(), "message": failure.message}}),
    };
    let result = to_raw_value(&result).expect("a JSON value can be written");
    // The turn has checked the arguments. Were they invalid, the callback would become a dead letter.
    let mut args: BTreeMap<String, &RawValue> = serde_json::from_slice(&fetch.callback.args).unwrap_or_default();
    args.insert(fetch.result_param.to_string(), &result);
    Message {
        args: serde_json::to_vec(&args).expect("raw JSON can be written").into(),
        ..fetch.callback.clone()
    }
}
