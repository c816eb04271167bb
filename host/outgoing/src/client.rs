//! Makes one attempt at a request, and decides whether its timeout leaves time for another.
//!
//! Redirects are returned to the guest and proxies are never used, because either would bypass the origin check.

mod connection;
mod decoding;
mod gate;
mod parts;
mod pools;
mod response;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderValue};
use tokio::time::{Instant, timeout_at};

use self::connection::guarded_request;
use self::gate::Gate;
pub use self::parts::{Part, Receiver};
use self::pools::{Pools, not_allowed};
pub use self::response::Response;
use crate::address;
use crate::failure::{Failure, FailureCode};
use crate::limits::{DEFAULT_REQUESTS, Limits, Owner, ResponseMemory, Slot};
use crate::pending::PendingRequests;
use crate::placeholders::{Message, echoes};
use crate::request::Request;
use crate::retry::{self, Ending};

/// Bounds the memory of the tasks that wait to send a request, or watch another host send it.
const PENDING_LIMIT: usize = 100_000;
/// Shorter secrets are not masked in responses, where they could occur by chance.
const MASKED_FROM: usize = 8;
const USER_AGENT: &str = concat!("granary/", env!("CARGO_PKG_VERSION"));

/// The operator's settings.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// PEM certificates to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The most requests in progress. One origin gets at most half of them.
    pub requests: usize,
    /// The host's memory budget, of which requests and responses get fixed fractions.
    pub memory_budget: usize,
}

impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            ca_file: None,
            requests: DEFAULT_REQUESTS,
            memory_budget: 1 << 30,
        }
    }
}

/// What the operator has granted to a request whose origin is allowed.
#[derive(Clone, Default)]
pub struct Grant {
    /// Whether the origin may have private addresses.
    pub private: bool,
    /// The values of [`Request::secrets`].
    pub secrets: BTreeMap<String, String>,
    /// The same as a request has encoded them.
    encoded: Vec<String>,
}

/// Headers that identify a request. They are the same in every attempt, and the guest's own take precedence.
#[derive(Clone, Debug)]
pub struct Labels {
    pub idempotency_key: String,
    pub traceparent: Option<String>,
}

/// What a request's earlier attempts have used up.
#[derive(Debug, Default)]
pub struct Attempts {
    count: u32,
    /// Attempts and the delays between them, but not waits for the host's limits.
    elapsed: Duration,
}

/// How to go on after an attempt.
#[derive(Debug)]
pub enum Step {
    Done(Outcome),
    /// The failure is transient. Sleep for this long, and ask for a new slot.
    RetryAfter(Duration),
}

/// A request's final result.
#[derive(Debug)]
pub struct Outcome {
    pub result: Result<Response, Failure>,
    pub memory: ResponseMemory,
}

/// A host's HTTP client.
pub struct Client {
    pools: Pools,
    limits: Limits,
    gate: Gate,
    pending: Arc<PendingRequests>,
}

struct Attempt<'a> {
    slot: Slot<'a>,
    gate: &'a Gate,
    request: &'a Request,
    grant: &'a Grant,
    deadline: Instant,
    memory: ResponseMemory,
}

impl Client {
    /// Fails with a message for the operator if the CA file is unusable. Connects to nothing.
    pub fn new(config: &ClientConfig) -> Result<Client, String> {
        Ok(Client {
            pools: Pools::new(config.ca_file.as_deref())?,
            limits: Limits::new(config.requests, config.memory_budget),
            gate: Gate::new(std::thread::available_parallelism().map_or(1, usize::from)),
            pending: PendingRequests::new(PENDING_LIMIT),
        })
    }

    pub fn pending(&self) -> &Arc<PendingRequests> {
        &self.pending
    }

    /// Waits until `owner` may make another attempt. Without `request_bytes`, [`Slot::resize`] must follow.
    pub async fn slot<'a>(&'a self, owner: &'a Owner, request_bytes: Option<usize>) -> Slot<'a> {
        self.limits.slot(owner, request_bytes).await
    }

    /// Makes one attempt. If the request asks for it, `receiver` gets the response while it arrives. Dropping the
    /// future closes the connection.
    pub async fn send(
        &self,
        mut slot: Slot<'_>,
        mut request: Request,
        (grant, labels): (&Grant, &Labels),
        attempts: &mut Attempts,
        receiver: &mut impl Receiver,
    ) -> Step {
        let body_bytes = request.body.len();
        let prepared = check_literal(&request, grant).and_then(|()| grant.insert_into(&mut request, labels));
        let (headers, ref grant) = match prepared {
            Ok(prepared) => prepared,
            Err(failure) => return Step::Done(Outcome::refused(slot, failure).await),
        };
        let body_permit = slot.split_off_body(body_bytes);
        let (mut message, mut connection) = guarded_request(std::mem::take(&mut request.body), body_permit);
        (*message.method_mut(), *message.uri_mut()) = (request.method.clone(), request.uri.clone());
        *message.headers_mut() = headers;
        let pool = self.pools.get(grant.private, request.is_at_most_once()).await;
        attempts.count += 1;
        let mut attempt = Attempt {
            slot,
            gate: &self.gate,
            request: &request,
            grant,
            deadline: Instant::now() + request.timeout.saturating_sub(attempts.elapsed),
            memory: ResponseMemory::default(),
        };
        let result = match timeout_at(attempt.deadline, pool.request(message)).await {
            Ok(Ok(response)) if request.is_in_parts() => Box::pin(attempt.read_parts(response, receiver)).await,
            Ok(Ok(response)) => attempt.read(response, |chunk| receiver.chunk(chunk)).await,
            Ok(Err(error)) if error.is_connect() => Err(not_connected(&request, &error)),
            Ok(Err(error)) => Err(interrupted(&request, &error)),
            Err(_) => Err(timed_out(&request)),
        };
        connection.has_response = result.is_ok();
        drop(connection);
        let ending = result.as_ref().map_or_else(|(ending, _)| *ending, ending_of);
        let jitter = f64::from(RandomState::new().hash_one(()) as u32) / f64::from(u32::MAX);
        let delay = retry::delay(ending, attempts.count, request.is_at_most_once(), jitter);
        // The next attempt gets at least as long as the delay before it; one without time would hide this result.
        let left = attempt.deadline.saturating_duration_since(Instant::now());
        if let Some(delay) = delay.filter(|delay| *delay < left / 2 && !request.is_in_parts()) {
            attempts.elapsed = request.timeout.saturating_sub(left - delay);
            return Step::RetryAfter(delay);
        }
        Step::Done(match result {
            Ok(response) => Outcome {
                result: Ok(response.masked(grant.masked())),
                memory: attempt.memory.trimmed(),
            },
            Err((_, failure)) => Outcome::failed(&attempt.slot, attempt.memory, failure).await,
        })
    }
}

impl Attempts {
    /// How many attempts have begun.
    pub fn count(&self) -> u32 {
        self.count
    }
}

impl Outcome {
    /// The outcome of a request that may not be sent.
    pub async fn refused(slot: Slot<'_>, failure: Failure) -> Outcome {
        Outcome::failed(&slot, ResponseMemory::default(), failure).await
    }

    /// A failure needs memory too, for the other arguments of its callback.
    async fn failed(slot: &Slot<'_>, mut memory: ResponseMemory, failure: Failure) -> Outcome {
        slot.cover(&mut memory, failure.message.len()).await;
        Outcome {
            result: Err(failure),
            memory: memory.trimmed(),
        }
    }
}

impl Grant {
    pub fn new(private: bool, secrets: BTreeMap<String, String>) -> Grant {
        let encoded = Vec::new();
        Grant {
            private,
            secrets,
            encoded,
        }
    }

    /// Replaces the request's placeholders. Returns its headers, and a grant that also masks the secrets as they are sent.
    fn insert_into(&self, request: &mut Request, labels: &Labels) -> Result<(HeaderMap, Grant), Failure> {
        let (mut all, mut grant) = (headers(request, self, labels)?, self.clone());
        let (uri, headers, body) = (&mut request.uri, &mut all, &mut request.body);
        let message = &mut Message { uri, headers, body };
        for placeholder in &request.placeholders {
            let (name, place) = (&placeholder.secret, &placeholder.place);
            let encoded = self
                .secrets
                .get(name)
                .and_then(|secret| placeholder.replace(message, secret));
            let absent =
                || FailureCode::BadRequest.because(format!("`{place}` has no placeholder of the secret `{name}`"));
            grant.encoded.push(encoded.ok_or_else(absent)?);
            grant.encoded.extend(echoes(&self.secrets[name]));
        }
        Ok((all, grant))
    }

    /// The secrets that are masked in responses.
    fn masked(&self) -> impl Iterator<Item = &String> {
        self.encoded
            .iter()
            .chain(self.secrets.values())
            .filter(|secret| secret.len() >= MASKED_FROM)
    }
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
        // Without it, a server may choose any encoding.
        ("accept-encoding", request.is_in_parts().then_some("identity")),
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
    let wait = retry_after.and_then(|(_, value)| retry::requested_wait(value, granary_base::clock::wall()));
    Ending::Status(response.status, wait)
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

fn timed_out(request: &Request) -> (Ending, Failure) {
    let (origin, millis) = (request.origin(), request.timeout.as_millis());
    let message = format!("no response from {origin} within {millis} ms");
    (Ending::Permanent, FailureCode::Timeout.because(message))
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
