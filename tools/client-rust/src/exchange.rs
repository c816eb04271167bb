//! A request, repeated on one host after another until it has an outcome or its time is up.

use std::sync::Arc;
use std::time::Duration;

use granary_sdk::Committed;
use http_body_util::Full;
use hyper::Method;
use hyper::body::Bytes;
use hyper::header::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, sleep_until};

use crate::Client;
use crate::direct::{Address, Direct};
use crate::error::Problem;
use crate::transport::Reply;

/// How long a host keeps the replies of a type that does not say otherwise.
pub(crate) const DEFAULT_WINDOW: Duration = Duration::from_secs(600);
/// The time for a host's `deadline` error to arrive. A host that is silent for longer has frozen or vanished.
const GRACE: Duration = Duration::from_secs(2);
const MAX_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// Stands for no timeout, without overflowing an `Instant`.
pub(crate) const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
/// A source that keeps returning refused tokens is misconfigured, and waiting will not help.
const MAX_REFUSED_TOKENS: u32 = 3;
/// These say nothing about an earlier request under the same key.
const UNANSWERED_CODES: [&str; 4] = ["disconnected", "unauthenticated", "forbidden", "user_changed"];
/// From a host's own address, these are about the address and not the call. A gateway at the configured URL may add the token.
const ADDRESS_CODES: [&str; 4] = ["disconnected", "bad_reply", "unauthenticated", "wrong_host"];
/// Dots are encoded too, because proxies remove the segments `.` and `..`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

#[derive(Debug, Clone)]
pub(crate) struct Exchange {
    pub(crate) method: Method,
    /// The segments after `/v1`, not yet encoded.
    pub(crate) path: Vec<String>,
    pub(crate) query: Vec<(String, String)>,
    pub(crate) headers: Vec<(&'static str, &'static str)>,
    pub(crate) body: Bytes,
    pub(crate) effect: Effect,
    /// The type and key of a call, which may go straight to its grain's host.
    pub(crate) grain: Option<String>,
    pub(crate) is_stream: bool,
    pub(crate) retries: bool,
    /// For all attempts together.
    pub(crate) timeout: Duration,
    pub(crate) attempt_timeout: Duration,
}

/// What a request may change.
#[derive(Debug, Clone)]
pub(crate) enum Effect {
    None,
    /// It has no key, because it is sent only once or is harmless to repeat.
    Unkeyed,
    /// `is_own` is set for the caller's key, which may have been used before.
    Keyed {
        key: String,
        is_own: bool,
        window: Duration,
    },
}

impl Exchange {
    /// A request that changes nothing, with the client's timeouts.
    pub(crate) fn new(client: &Client, method: Method, path: &[&str]) -> Self {
        Self {
            method,
            path: path.iter().map(|&segment| segment.to_owned()).collect(),
            query: Vec::new(),
            headers: Vec::new(),
            body: Bytes::new(),
            effect: Effect::None,
            grain: None,
            is_stream: false,
            retries: true,
            timeout: client.0.timeout,
            attempt_timeout: client.0.attempt_timeout,
        }
    }

    pub(crate) fn key(&self) -> Option<&str> {
        match &self.effect {
            Effect::Keyed { key, .. } => Some(key),
            Effect::None | Effect::Unkeyed => None,
        }
    }

    /// How long a host may be silent before it counts as failed.
    pub(crate) fn silence(&self) -> Duration {
        self.attempt_timeout.min(MAX_ATTEMPT_TIMEOUT) + GRACE
    }

    /// A problem's `committed` is about all attempts.
    pub(crate) async fn run(&self, client: &Client) -> Result<Reply, Problem> {
        let mut is_in_doubt = false;
        let outcome = self.repeat(client, &mut is_in_doubt).await;
        if let (Some((direct, grain)), Ok(reply)) = (self.routing(client), &outcome)
            && let Some(host) = &reply.grain_host
        {
            direct.learn(client, grain, host);
        }
        outcome.map_err(|mut problem| {
            problem.idempotency_key = self.key().filter(|_| problem.task.is_none()).map(Box::from);
            // Only a host's final answer covers an earlier request under the caller's key.
            let may_be_repeat = matches!(self.effect, Effect::Keyed { is_own: true, .. })
                && (problem.retryable || UNANSWERED_CODES.contains(&&*problem.code));
            match (&self.effect, problem.committed) {
                (_, Committed::Yes) => problem,
                (Effect::None, _) => problem.committed(Committed::No),
                _ if is_in_doubt || may_be_repeat => problem.committed(Committed::Unknown),
                _ => problem,
            }
        })
    }

    async fn repeat(&self, client: &Client, is_in_doubt: &mut bool) -> Result<Reply, Problem> {
        let (shared, began) = (&client.0, Instant::now());
        let mut deadline = began + self.timeout.min(FOREVER);
        if let Some(outcome) = self.try_directly(client, &mut deadline, is_in_doubt).await {
            return outcome;
        }
        let mut rotation = shared.failover.rotation();
        let (mut refused_tokens, mut incomplete) = (0, None);
        for failures in 0.. {
            let (host, now) = (rotation.host(), Instant::now());
            let outcome = self.attempt(client, host, deadline).await;
            let problem = match outcome {
                Ok(reply) => return Ok(Reply { host, ..reply }),
                Err(problem) => problem,
            };
            if problem.retryable {
                shared.failover.leave(host);
            }
            if problem.committed == Committed::Unknown {
                *is_in_doubt = true;
                deadline = self.within_window(deadline, now);
            }
            let is_refused = &*problem.code == "unauthenticated" && !problem.retryable;
            refused_tokens = if is_refused { refused_tokens + 1 } else { 0 };
            let renews = is_refused && shared.transport.token.is_renewable() && refused_tokens < MAX_REFUSED_TOKENS;
            // With a task's ID, the call has succeeded in starting it.
            let is_final = problem.task.is_some() || !(problem.retryable || renews);
            // A host has not run a request whose token it has refused, so even one that is sent only once can go again.
            if is_final || !(self.retries || renews) {
                return Err(problem);
            }
            self.log(&problem, failures);
            let resume = rotation.advance(&problem, refused_tokens != 1);
            let late = gave_up(began, &problem);
            incomplete = Some(problem)
                .filter(|problem| &*problem.code == "incomplete")
                .or(incomplete);
            if resume >= deadline {
                // `incomplete` says what is missing. Later attempts may only have failed to reach the hosts that it names.
                return Err(incomplete.unwrap_or(late));
            }
            sleep_until(resume).await;
        }
        unreachable!("the range has no end")
    }

    /// A retry after the host has forgotten the reply to the attempt at `sent` would run the call a second time.
    fn within_window(&self, deadline: Instant, sent: Instant) -> Instant {
        match self.effect {
            Effect::Keyed { window, .. } => deadline.min(sent + window),
            Effect::None | Effect::Unkeyed => deadline,
        }
    }

    fn routing<'a>(&'a self, client: &'a Client) -> Option<(&'a Direct, &'a str)> {
        client.0.direct.as_ref().zip(self.grain.as_deref())
    }

    /// Makes one attempt at the grain's host, if its address is known. `None` leaves the call to the configured URLs.
    async fn try_directly(
        &self,
        client: &Client,
        deadline: &mut Instant,
        is_in_doubt: &mut bool,
    ) -> Option<Result<Reply, Problem>> {
        let (direct, grain) = self.routing(client)?;
        let (address, began) = (direct.address_of(grain)?, Instant::now());
        // The usual attempts renew a token, and report a source that fails.
        let token = client.0.transport.token.current();
        if token.is_none() && client.0.transport.token.is_renewable() {
            return None;
        }
        let problem = match self.attempt_at(direct, &address, token, *deadline).await {
            Err(problem) if problem.task.is_none() => problem,
            outcome => return Some(outcome),
        };
        let is_unusable = ADDRESS_CODES.contains(&&*problem.code);
        if is_unusable {
            direct.give_up(&address, &problem.detail);
        } else if problem.retryable {
            direct.forget(grain);
        }
        let has_not_arrived = is_unusable && problem.committed == Committed::No;
        if !(has_not_arrived || self.retries && (is_unusable || problem.retryable)) {
            return Some(Err(problem));
        }
        if problem.committed == Committed::Unknown {
            *is_in_doubt = true;
            *deadline = self.within_window(*deadline, began);
        }
        self.log(&problem, 0);
        (Instant::now() >= *deadline).then(|| Err(gave_up(began, &problem)))
    }

    async fn attempt_at(
        &self,
        direct: &Direct,
        address: &Arc<Address>,
        token: Option<HeaderValue>,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        let (url, now) = (address.url(), Instant::now());
        let mut request = self.request(url, self.attempt_timeout.min(MAX_ATTEMPT_TIMEOUT).min(deadline - now))?;
        // The pool may open a new connection, to a host that has since taken over the address.
        let headers = request.headers_mut();
        headers.insert("granary-expected-host", address.expected_host.clone());
        let deadline = deadline.min(now + self.silence());
        let response = std::pin::pin!(address.transport.attempt(url, request, token, false, deadline));
        direct.wait(address, self.silence(), response).await
    }

    async fn attempt(&self, client: &Client, host: usize, deadline: Instant) -> Result<Reply, Problem> {
        let (transport, failover, now) = (&client.0.transport, &client.0.failover, Instant::now());
        let url = &transport.urls[host];
        let request = self.request(url, self.attempt_timeout.min(MAX_ATTEMPT_TIMEOUT).min(deadline - now))?;
        let deadline = deadline.min(now + self.silence());
        let token = transport.token.header(deadline).await?;
        let response = std::pin::pin!(transport.attempt(url, request, token, self.is_stream, deadline));
        let outcome = failover.wait(host, self.silence(), response).await;
        // Only a stream's first message shows that its host works.
        if outcome
            .as_ref()
            .map_or_else(|problem| !problem.retryable, |_| !self.is_stream)
        {
            failover.record_response(host);
        }
        outcome
    }

    fn log(&self, Problem { code, detail, .. }: &Problem, failures: usize) {
        let request = self.path.join("/");
        // One failure is routine, such as an expired token or a host that restarts.
        match failures {
            0 => tracing::debug!(request, code, detail, "retrying"),
            _ => tracing::warn!(request, code, detail, failures, "retrying"),
        }
    }

    pub(crate) fn request(&self, url: &str, time: Duration) -> Result<hyper::Request<Full<Bytes>>, Problem> {
        if self.path.iter().any(String::is_empty) {
            return Err(Problem::bad_arguments("a key, a name or a task's ID is empty"));
        }
        let encode = |text| utf8_percent_encode(text, ESCAPED).to_string();
        let path: Vec<_> = self.path.iter().map(|segment| encode(segment)).collect();
        let mut uri = format!("{url}/v1/{}", path.join("/"));
        for (at, (name, value)) in self.query.iter().enumerate() {
            uri += &format!("{}{}={}", if at == 0 { '?' } else { '&' }, encode(name), encode(value));
        }
        let mut request = hyper::Request::builder().method(&self.method).uri(uri);
        request = request.header("user-agent", concat!("granary-client-rust/", env!("CARGO_PKG_VERSION")));
        if !self.is_stream {
            request = request.header("granary-timeout", format!("{}ms", time.as_millis().max(1)));
        }
        if let Some(key) = self.key() {
            request = request.header("idempotency-key", key);
        }
        for (name, value) in &self.headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(self.body.clone()));
        request.map_err(|error| Problem::bad_arguments(format!("invalid idempotency key or URL: {error}")))
    }
}

/// From 100 ms to 5 s, with jitter so that the clients of a failed host do not all return at once.
pub(crate) fn backoff(failures: usize) -> Duration {
    let full = Duration::from_millis(100 << failures.min(6)).min(Duration::from_secs(5));
    full.mul_f64(0.5 + f64::from(random() as u8) / 510.0)
}

pub(crate) fn random_key() -> String {
    format!("{:016x}{:016x}", random(), random())
}

fn gave_up(began: Instant, last: &Problem) -> Problem {
    let detail = format!("gave up after {:.1?}; last error: {}", began.elapsed(), last.detail);
    Problem::transient("deadline", detail)
}

fn random() -> u64 {
    getrandom::u64().expect("the operating system has random numbers")
}
