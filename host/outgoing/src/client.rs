//! Sends a request, with retries, within its timeout and the host's limits on concurrency and memory.
//!
//! Redirects are returned to the guest and proxies are never used, because either would bypass the origin check.

mod pools;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use self::pools::{Pools, not_allowed};
use crate::address;
use crate::chunks::{Chunk, Splitter, mask};
use crate::failure::{Failure, FailureCode};
use crate::origin::Origin;
use crate::request::{BODY_LIMIT, Request};
use crate::retry::{self, Ending};

/// A longer response needs one of [`LARGE_RESPONSES`] permits, which bounds the memory of all responses together.
const SMALL_RESPONSE: usize = 256 << 10;
const LARGE_RESPONSES: usize = 32;
/// Shorter secrets are not masked in responses, where they could occur by chance.
const MASKED_FROM: usize = 8;
const USER_AGENT: &str = concat!("granary/", env!("CARGO_PKG_VERSION"));

/// The operator's settings.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// PEM certificates to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The most requests in progress. One origin gets half of them, so that a slow server cannot starve the others.
    pub requests: usize,
}

impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            ca_file: None,
            requests: 1024,
        }
    }
}

/// What the operator has granted to a request whose origin is allowed.
#[derive(Default)]
pub struct Grant {
    /// Whether the origin may have private addresses.
    pub private: bool,
    /// The values of [`Request::secrets`].
    pub secrets: BTreeMap<String, String>,
}

/// Headers that identify a request. They are the same in every attempt, and the guest's own take precedence.
#[derive(Clone, Debug)]
pub struct Labels {
    pub idempotency_key: String,
    pub traceparent: Option<String>,
}

/// A complete response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// A host's HTTP client.
pub struct Client {
    pools: Pools,
    requests: Arc<Semaphore>,
    origin_limit: usize,
    /// The origins that have requests waiting or in progress.
    origins: Mutex<BTreeMap<Origin, Weak<Semaphore>>>,
    large_responses: Arc<Semaphore>,
}

/// The right to have one request in progress. Keep it for as long as the response is in memory.
#[derive(Debug)]
pub struct Slot<'a> {
    client: &'a Client,
    _permits: [OwnedSemaphorePermit; 2],
    large_response: Option<OwnedSemaphorePermit>,
    attempts: u32,
}

impl Client {
    /// Fails with a message for the operator if the CA file is unusable. Connects to nothing.
    pub fn new(config: &ClientConfig) -> Result<Client, String> {
        let requests = config.requests.clamp(1, Semaphore::MAX_PERMITS);
        Ok(Client {
            pools: Pools::new(config.ca_file.as_deref())?,
            requests: Arc::new(Semaphore::new(requests)),
            origin_limit: requests.div_ceil(2),
            origins: Mutex::default(),
            large_responses: Arc::new(Semaphore::new(LARGE_RESPONSES)),
        })
    }

    /// Waits until another request to `origin` may start. The wait does not count towards its timeout.
    pub async fn slot(&self, origin: &Origin) -> Slot<'_> {
        let of_origin = {
            let mut origins = self.origins.lock().expect("no panic under this lock");
            origins.get(origin).and_then(Weak::upgrade).unwrap_or_else(|| {
                origins.retain(|_, permits| permits.strong_count() > 0);
                let permits = Arc::new(Semaphore::new(self.origin_limit));
                origins.insert(origin.clone(), Arc::downgrade(&permits));
                permits
            })
        };
        Slot {
            client: self,
            _permits: [acquire(&of_origin).await, acquire(&self.requests).await],
            large_response: None,
            attempts: 0,
        }
    }
}

impl Slot<'_> {
    /// Sends `request`, and repeats it after transient failures while its timeout leaves time. Asks `is_wanted` before
    /// each repeat, and returns `None` if it says no.
    pub async fn send<F: Future<Output = bool>>(
        &mut self,
        request: &Request,
        grant: &Grant,
        labels: &Labels,
        is_wanted: impl Fn() -> F,
    ) -> Option<Result<Response, Failure>> {
        self.stream(request, grant, labels, is_wanted, |_, _| {}).await
    }

    /// Like [`send`](Self::send). If the request asks for it, `on_chunk` gets the chunks of each successful response with
    /// the number of the attempt.
    pub async fn stream<F: Future<Output = bool>>(
        &mut self,
        request: &Request,
        grant: &Grant,
        labels: &Labels,
        is_wanted: impl Fn() -> F,
        mut on_chunk: impl FnMut(u32, Chunk),
    ) -> Option<Result<Response, Failure>> {
        let headers = match check_literal(request, grant).and_then(|()| headers(request, grant, labels)) {
            Ok(headers) => headers,
            Err(failure) => return Some(Err(failure)),
        };
        let pool = self.client.pools.get(grant.private, request.is_at_most_once()).await;
        let deadline = Instant::now() + request.timeout;
        loop {
            self.attempts += 1;
            let mut attempt = hyper::Request::new(Full::new(request.body.clone()));
            (*attempt.method_mut(), *attempt.uri_mut()) = (request.method.clone(), request.uri.clone());
            *attempt.headers_mut() = headers.clone();
            let exchange = async {
                match pool.request(attempt).await {
                    Ok(response) => self.read((request, grant), response, &mut on_chunk).await,
                    Err(error) if error.is_connect() => Err(not_connected(request, &error)),
                    Err(error) => Err(interrupted(request, &error)),
                }
            };
            let (ending, result) = match timeout_at(deadline, exchange).await {
                Ok(Ok(response)) => (ending_of(&response), Ok(response)),
                Ok(Err((ending, failure))) => (ending, Err(failure)),
                Err(_) => {
                    let (origin, millis) = (request.origin(), request.timeout.as_millis());
                    let message = format!("no response from {origin} within {millis} ms");
                    (Ending::Permanent, Err(FailureCode::Timeout.because(message)))
                }
            };
            let jitter = f64::from(RandomState::new().hash_one(()) as u32) / f64::from(u32::MAX);
            let delay = retry::delay(ending, self.attempts, request.is_at_most_once(), jitter);
            // The next attempt gets at least as long as the delay before it; one without time would hide this result.
            let left = deadline.saturating_duration_since(Instant::now());
            let Some(delay) = delay.filter(|delay| *delay < left / 2) else {
                return Some(result.map(|response| masked(response, grant)));
            };
            drop(result);
            self.large_response = None;
            tokio::time::sleep(delay).await;
            if !is_wanted().await {
                return None;
            }
        }
    }

    /// How often [`send`](Self::send) has tried.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    async fn read(
        &mut self,
        (request, grant): (&Request, &Grant),
        response: hyper::Response<Incoming>,
        on_chunk: &mut impl FnMut(u32, Chunk),
    ) -> Result<Response, (Ending, Failure)> {
        let (head, mut frames) = response.into_parts();
        let is_streamed = request.stream_to().is_some() && head.status.is_success();
        let mut splitter =
            is_streamed.then(|| Splitter::new(is_event_stream(&head.headers), grant.masked().cloned().collect()));
        let attempt = self.attempts;
        let mut split = |bytes: Option<&[u8]>| {
            if let Some(splitter) = &mut splitter {
                splitter.push(bytes, &mut |chunk| on_chunk(attempt, chunk));
            }
        };
        let mut body = Vec::new();
        let mut chunk = Bytes::new();
        loop {
            // What the server has announced counts too, so that an oversized response fails before it is read.
            let expected = frames
                .size_hint()
                .lower()
                .saturating_add((body.len() + chunk.len()) as u64);
            if expected > BODY_LIMIT as u64 {
                let message = format!(
                    "the response from {} is larger than {BODY_LIMIT} bytes",
                    request.origin()
                );
                return Err((Ending::Permanent, FailureCode::ResponseTooLarge.because(message)));
            }
            if expected > SMALL_RESPONSE as u64 && self.large_response.is_none() {
                self.large_response = Some(acquire(&self.client.large_responses).await);
            }
            body.extend_from_slice(&chunk);
            split(Some(&chunk));
            chunk = match frames.frame().await {
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Err(interrupted(request, &error)),
                None => break,
            };
        }
        split(None);
        let text = |(name, value): (&header::HeaderName, &HeaderValue)| {
            (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        Ok(Response {
            status: head.status.as_u16(),
            headers: head.headers.iter().map(text).collect(),
            body,
        })
    }
}

impl Grant {
    /// The secrets that are masked in responses.
    fn masked(&self) -> impl Iterator<Item = &String> {
        self.secrets.values().filter(|secret| secret.len() >= MASKED_FROM)
    }
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    let media_type = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok()?.split(';').next());
    media_type.is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("text/event-stream"))
}

async fn acquire(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    permits
        .clone()
        .acquire_owned()
        .await
        .expect("the semaphore is never closed")
}

fn check_literal(request: &Request, grant: &Grant) -> Result<(), Failure> {
    match request.literal_address {
        Some(address) if !address::is_allowed(address, grant.private) => Err(not_allowed(&address.to_string())),
        _ => Ok(()),
    }
}

fn headers(request: &Request, grant: &Grant, labels: &Labels) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    for header in &request.headers {
        let mut value = header.value.clone();
        if let Some(name) = &header.secret {
            let joined = grant
                .secrets
                .get(name)
                .map(|secret| [value.as_bytes(), secret.as_bytes()].concat());
            let joined = joined.and_then(|bytes| HeaderValue::try_from(bytes).ok());
            let unusable = || FailureCode::UnknownSecret.because(format!("the secret `{name}` is unavailable"));
            value = joined.ok_or_else(unusable)?;
            value.set_sensitive(true);
        }
        headers.append(&header.name, value);
    }
    // Some servers reject a POST without a length, which hyper omits for an empty body.
    let is_write = ["POST", "PUT", "PATCH"].contains(&request.method());
    let defaults = [
        ("idempotency-key", Some(labels.idempotency_key.as_str())),
        ("traceparent", labels.traceparent.as_deref()),
        ("user-agent", Some(USER_AGENT)),
        ("content-length", (is_write && request.body.is_empty()).then_some("0")),
    ];
    for (name, value) in defaults {
        if let Some(Ok(value)) = value.map(HeaderValue::from_str) {
            headers.entry(name).or_insert(value);
        }
    }
    Ok(headers)
}

fn ending_of(response: &Response) -> Ending {
    let retry_after = response.headers.iter().find(|(name, _)| name == "retry-after");
    let seconds = retry_after.and_then(|(_, value)| value.parse().ok());
    Ending::Status(response.status, seconds.map(Duration::from_secs))
}

fn not_connected(request: &Request, error: &(dyn Error + 'static)) -> (Ending, Failure) {
    let cause = root_cause(error);
    if let Some(refusal) = cause.downcast_ref::<Failure>() {
        return (Ending::Permanent, refusal.clone());
    }
    let (ending, hint) = match cause.downcast_ref::<rustls::Error>() {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => (
            Ending::Permanent,
            "; install ca-certificates on the host, or set --outgoing-ca-file",
        ),
        Some(_) => (Ending::Permanent, ""),
        None => (Ending::NotSent, ""),
    };
    let message = format!("cannot connect to {}: {cause}{hint}", request.origin());
    (ending, FailureCode::ConnectFailed.because(message))
}

fn interrupted(request: &Request, error: &(dyn Error + 'static)) -> (Ending, Failure) {
    let code = match request.is_at_most_once() {
        true => FailureCode::Unknown,
        false => FailureCode::ConnectFailed,
    };
    let (origin, cause) = (request.origin(), root_cause(error));
    let message = format!("the connection to {origin} failed after the request may have been sent: {cause}");
    (Ending::Interrupted, code.because(message))
}

fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    loop {
        // An I/O error's `source` skips the error that it wraps.
        let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        match wrapped
            .map(|wrapped| wrapped as &(dyn Error + 'static))
            .or_else(|| error.source())
        {
            Some(cause) => error = cause,
            None => return error,
        }
    }
}

/// Overwrites secrets that the server has echoed, as error messages often do. An encoded copy is not found.
fn masked(mut response: Response, grant: &Grant) -> Response {
    for secret in grant.masked() {
        let stars = "*".repeat(secret.len());
        for (_, value) in &mut response.headers {
            *value = value.replace(secret, &stars);
        }
        mask(&mut response.body, secret);
    }
    response
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant")
            .field("private", &self.private)
            .finish_non_exhaustive()
    }
}
