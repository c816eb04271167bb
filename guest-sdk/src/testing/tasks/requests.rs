//! The HTTP requests of tasks, from the wait that describes one to its response or timeout.

use std::sync::Arc;

use serde::Deserialize;

use crate::effects::{FetchError, FetchResult, Header, Request};
use crate::testing::catalog::Catalog;

use super::table::{self, Table, WaitId};

const IDEMPOTENCY_KEY: &str = "idempotency-key";

#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) wait: WaitId,
    pub(super) request: Arc<Request>,
    /// When the request times out.
    pub(super) due_ms: u64,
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
    stream_to: Option<String>,
}

#[derive(Deserialize)]
struct HeadLine {
    name: String,
    value: String,
    secret: Option<String>,
}

/// The request as its server receives it.
pub(super) fn decode(head: &str, body: Vec<u8>, (task, wait): WaitId) -> Request {
    let head: Head = serde_json::from_str(head).expect("the SDK has written the head");
    let mut request = Request::new(head.method, head.url).body(body);
    let header = |HeadLine { name, value, secret }| Header { name, value, secret };
    request.headers = head.headers.into_iter().map(header).collect();
    (request.timeout_ms, request.at_most_once) = (head.timeout_ms, head.at_most_once);
    request.stream_to = head.stream_to;
    if request
        .headers
        .iter()
        .any(|it| it.name.eq_ignore_ascii_case(IDEMPOTENCY_KEY))
    {
        return request;
    }
    request.header(IDEMPOTENCY_KEY, format!("{}-{wait}", table::id(task)))
}

impl Table {
    /// The pending requests with their numbers.
    pub(in crate::testing) fn requests(&self) -> impl Iterator<Item = (u64, Arc<Request>)> {
        self.requests
            .iter()
            .map(|(number, it)| (*number, Arc::clone(&it.request)))
    }

    pub(super) fn time_out_requests(&mut self, now_ms: u64) {
        let late = self.requests.iter().filter(|(_, request)| request.due_ms <= now_ms);
        for number in late.map(|(number, _)| *number).collect::<Vec<u64>>() {
            self.respond(
                number,
                &Err(FetchError::new("timeout", "the test did not respond in time")),
            );
        }
    }

    fn respond(&mut self, number: u64, result: &FetchResult) {
        if let Some(Outgoing { wait, .. }) = self.requests.remove(&number) {
            let json = serde_json::to_vec(result).expect("a response is made of strings and numbers");
            self.answer(wait, Ok(json));
        }
    }
}

impl Catalog {
    /// Passes a task's request to the test's server, and the response to the task.
    pub(in crate::testing) fn serve_task(
        &self,
        number: u64,
        request: &Request,
        server: &mut impl FnMut(&Request) -> FetchResult,
    ) {
        let crashes = self.known().tasks.crashes;
        let mut result = server(request);
        if crashes {
            result = match request.at_most_once {
                true => Err(FetchError::new(
                    "unknown",
                    "the host crashed after it had sent the request",
                )),
                false => server(request),
            };
        }
        self.known().tasks.respond(number, &result);
    }
}
