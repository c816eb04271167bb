//! The test as the server of grains' HTTP requests.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_local::Outgoing;
use serde::Deserialize;

use crate::effects::{FetchError, FetchResult, Header, Request};

use super::Host;
use super::streams::Stream;

const IDEMPOTENCY_KEY: &str = "idempotency-key";

// The limits of a real host's HTTP client, which is no part of the engine.
const BODY_BYTES: usize = 4 << 20;
const LONGEST_TIMEOUT_MS: u64 = 300_000;

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// Each pending request's place among those of all grains.
    order: BTreeMap<(GrainName, u64), u64>,
    count: u64,
    /// The responses that the test sends piece by piece.
    pub(super) streams: Vec<Stream>,
}

/// The JSON of a [`Request`], which users cannot deserialize.
#[derive(Deserialize)]
struct Head {
    method: String,
    url: String,
    headers: Vec<HeadLine>,
    timeout_ms: Option<u64>,
    #[serde(default)]
    at_most_once: bool,
    #[serde(default)]
    stream: bool,
}

#[derive(Deserialize)]
struct HeadLine {
    name: String,
    value: String,
    secret: Option<String>,
}

impl Host {
    /// Acts as the HTTP server: [settles](Self::settle), passes each pending request to `server` in the order in which
    /// they were made, and continues the tasks. A [streamed](crate::tasks::Task::fetch_stream) request gets its body at once.
    ///
    /// Returns the number of requests. Requests that the tasks then make wait for the next `respond`. A request that has
    /// no response when its timeout passes fails with `timeout`. Origins are not checked, and secrets appear by name.
    ///
    /// ```
    /// # use granary_sdk::{effects::Response, testing::Host};
    /// fn accept_charges(host: &Host) {
    ///     host.respond(|request| match &*request.url {
    ///         "https://payments.example/charges" => Ok(Response::new(201, "")),
    ///         _ => Ok(Response::new(404, "")),
    ///     });
    /// }
    /// ```
    pub fn respond(&self, mut server: impl FnMut(&Request) -> FetchResult) -> usize {
        let pending = self.unanswered_requests();
        for outgoing in &pending {
            let request = request_of(outgoing);
            let mut result = server(&request);
            let crashes = self.notes().crashes_at_awaits;
            if crashes || self.local().strikes(&outgoing.grain, "its HTTP response is lost") {
                result = match request.at_most_once {
                    true => Err(FetchError::new(
                        "unknown",
                        "the host crashed after it had sent the request",
                    )),
                    false => server(&request),
                };
            }
            let json = serde_json::to_string(&result).expect("a response is made of strings and numbers");
            self.local().respond(outgoing, &json);
        }
        self.settle();
        pending.len()
    }

    /// Settles, and returns the requests that have no part of their response yet, oldest first.
    pub(super) fn unanswered_requests(&self) -> Vec<Outgoing> {
        self.settle();
        let mut pending = self.local().requests();
        let Requests { order, streams, .. } = &self.notes().requests;
        pending.retain(|it| !streams.iter().any(|stream| stream.answers(it)));
        pending.sort_by_cached_key(|it| order.get(&(it.grain.clone(), it.id.number)).copied());
        pending
    }
}

/// The request as its server receives it, with an idempotency key.
pub(super) fn request_of(Outgoing { fetch, .. }: &Outgoing) -> Request {
    let request = decode(&fetch.head, &fetch.body);
    let has_key = (request.headers.iter()).any(|it| it.name.eq_ignore_ascii_case(IDEMPOTENCY_KEY));
    match fetch.callback.reply_to.filter(|_| !has_key) {
        Some(wait) => request.header(IDEMPOTENCY_KEY, format!("{}-{}", wait.task, wait.number)),
        None => request,
    }
}

impl Requests {
    pub(super) fn note(&mut self, grain: &GrainName, number: u64, is_pending: bool) {
        self.count += 1;
        match is_pending {
            true => self.order.insert((grain.clone(), number), self.count),
            false => self.order.remove(&(grain.clone(), number)),
        };
    }
}

pub(super) fn decode(head: &[u8], body: &[u8]) -> Request {
    let head: Head = serde_json::from_slice(head).expect("the SDK has written the head");
    let mut request = Request::new(head.method, head.url).body(body);
    let header = |HeadLine { name, value, secret }| Header { name, value, secret };
    request.headers = head.headers.into_iter().map(header).collect();
    (request.timeout_ms, request.at_most_once) = (head.timeout_ms, head.at_most_once);
    request.is_streamed = head.stream;
    request
}

pub(super) fn check(request: &Request, body: &[u8]) -> Result<(), CallFailure> {
    if !request.url.starts_with("http://") && !request.url.starts_with("https://") {
        let why = format!("`{}` is not an absolute http or https URL", request.url);
        return Err(CallFailure::before(Code::BadRequest, why));
    }
    if request
        .timeout_ms
        .is_some_and(|it| !(1..=LONGEST_TIMEOUT_MS).contains(&it))
    {
        return Err(CallFailure::before(Code::BadRequest, "a timeout must be 1 ms to 300 s"));
    }
    if body.len() > BODY_BYTES {
        return Err(CallFailure::before(Code::TooLarge, "the request body exceeds 4 MiB"));
    }
    Ok(())
}
