//! Makes HTTP requests in tasks and reads its configuration, for the host's tests.

use std::time::Duration;

use granary_sdk::effects::{EffectError, Request};
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};

/// Makes requests and records their results.
#[derive(Default, Serialize, Deserialize)]
pub struct Fetcher {
    results: Vec<Outcome>,
    /// Whether the step that gets a result traps.
    broken: bool,
}

/// A request. Only `url` is required.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    url: String,
    /// `GET` if absent.
    method: Option<String>,
    /// Names and values.
    #[serde(default)]
    headers: Vec<(String, String)>,
    /// Names, prefixes and names of secrets.
    #[serde(default)]
    secret_headers: Vec<(String, String, String)>,
    #[serde(default)]
    body: String,
    /// How often the body is repeated, to make a large one.
    repeat_body: Option<usize>,
    timeout_ms: Option<u64>,
    #[serde(default)]
    at_most_once: bool,
    /// Only for a response that is not streamed.
    retry_for_ms: Option<u64>,
    /// Whether the response is read in chunks, which are only counted.
    #[serde(default)]
    stream: bool,
}

/// How a request has ended.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Outcome {
    status: Option<u16>,
    /// The first 4 KiB of a body that is not streamed, as text.
    body: String,
    body_bytes: usize,
    /// The error's code and message, if there was no complete response.
    code: Option<String>,
    message: Option<String>,
}

#[grain]
impl Fetcher {
    /// Makes a request, and records and returns its outcome. Traps then if the grain is broken.
    #[task]
    pub async fn fetch(task: Task<Self>, request: Plan) -> Outcome {
        let outcome = match request.stream {
            true => read_chunks(&task, request).await,
            false => read_whole(&task, request).await,
        };
        let outcome = outcome.unwrap_or_else(|error| Outcome {
            code: Some(error.code),
            message: Some(error.message),
            ..Outcome::default()
        });
        task.with(|fetcher| {
            assert!(!fetcher.broken, "asked to trap");
            fetcher.results.push(outcome.clone());
        });
        outcome
    }

    /// Starts `fetch` `count` times.
    pub fn fetch_many(&mut self, ctx: &Context, request: Plan, count: u32) -> Result<(), EffectError> {
        (0..count).try_for_each(|_| ctx.send::<Self>(ctx.key()).fetch(request.clone()))
    }

    /// Sets whether the step that gets a result traps.
    pub fn set_broken(&mut self, broken: bool) {
        self.broken = broken;
    }

    /// The recorded outcomes, in order.
    #[read]
    pub fn results(&self) -> Vec<Outcome> {
        self.results.clone()
    }

    /// A configuration value.
    #[read]
    pub fn config(&self, ctx: &Context, name: String) -> Option<String> {
        ctx.config(&name)
    }
}

impl Plan {
    fn build(self) -> Request {
        let mut request = Request::new(self.method.as_deref().unwrap_or("GET"), self.url);
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        for (name, prefix, secret) in self.secret_headers {
            request = request.secret_header(name, prefix, secret);
        }
        if let Some(ms) = self.timeout_ms {
            request = request.timeout(Duration::from_millis(ms));
        }
        if self.at_most_once {
            request = request.at_most_once();
        }
        request.body(self.body.repeat(self.repeat_body.unwrap_or(1)))
    }
}

granary_sdk::export!(Fetcher);

async fn read_whole(task: &Task<Fetcher>, plan: Plan) -> Result<Outcome, WaitError> {
    let response = match plan.retry_for_ms {
        Some(ms) => task.fetch(plan.build()).retry_for(Duration::from_millis(ms)).await?,
        None => task.fetch(plan.build()).await?,
    };
    Ok(Outcome {
        status: Some(response.status),
        body: String::from_utf8_lossy(&response.body[..response.body.len().min(4096)]).into_owned(),
        body_bytes: response.body.len(),
        ..Outcome::default()
    })
}

async fn read_chunks(task: &Task<Fetcher>, plan: Plan) -> Result<Outcome, WaitError> {
    let (mut response, mut body_bytes) = (task.fetch_stream(plan.build()).await?, 0);
    while let Some(chunk) = response.next_chunk().await? {
        body_bytes += chunk.len();
    }
    Ok(Outcome {
        status: Some(response.status),
        body_bytes,
        ..Outcome::default()
    })
}
