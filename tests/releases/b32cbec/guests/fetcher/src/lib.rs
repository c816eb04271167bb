//! Uses every function of the `http` and `config` interfaces, for the host's tests. Does not import `effects`.

use std::time::Duration;

use granary_sdk::effects::{EffectError, FetchResult, Request, RequestId};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::Value;

/// Makes requests and records their results.
#[derive(Default, Serialize, Deserialize)]
pub struct Fetcher {
    results: Vec<Outcome>,
    /// Whether the callback traps.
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
    stream_to: Option<String>,
}

/// What a callback received.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Outcome {
    /// The value given to `fetch`.
    tag: Value,
    status: Option<u16>,
    headers: Vec<(String, String)>,
    /// The first 4 KiB of the body, as text.
    body: String,
    body_bytes: usize,
    /// The error's code and message, if there was no response.
    code: Option<String>,
    message: Option<String>,
}

/// A refused request as the guest saw it. Callers get it as a `guest_error`.
#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
pub struct Refused {
    code: String,
    message: String,
}

impl From<EffectError> for Refused {
    fn from(EffectError { code, message }: EffectError) -> Self {
        Self { code, message }
    }
}

#[grain]
#[topic("chunks")]
impl Fetcher {
    /// Makes a request, whose outcome is recorded with `tag`, and returns its id.
    pub fn fetch(&mut self, ctx: &Context, request: Plan, tag: Option<Value>) -> Result<RequestId, Refused> {
        Ok(ctx.fetch::<Self>(request.build()).fetched(tag.unwrap_or_default())?)
    }

    /// Makes a request, and passes a refusal on to the caller.
    pub fn fetch_or_fail(&mut self, ctx: &Context, request: Plan) -> Result<RequestId, EffectError> {
        ctx.fetch::<Self>(request.build()).fetched(Value::Null)
    }

    /// Makes the request `count` times, tagged from 0.
    pub fn fetch_many(&mut self, ctx: &Context, request: Plan, count: u32) -> Result<Vec<RequestId>, Refused> {
        let fetch = |index: u32| self.fetch(ctx, request.clone(), Some(index.into()));
        (0..count).map(fetch).collect()
    }

    /// Makes a request and traps.
    pub fn fetch_then_trap(&mut self, ctx: &Context, request: Plan) -> Result<(), Refused> {
        self.fetch(ctx, request, None)?;
        panic!("asked to trap");
    }

    /// Makes a request and cancels it in the same turn. Returns whether it was pending.
    pub fn fetch_then_cancel(&mut self, ctx: &Context, request: Plan) -> Result<bool, Refused> {
        let id = self.fetch(ctx, request, None)?;
        self.cancel(ctx, id)
    }

    /// Cancels a request and returns whether it was pending.
    pub fn cancel(&mut self, ctx: &Context, id: RequestId) -> Result<bool, Refused> {
        Ok(ctx.cancel_fetch(id)?)
    }

    /// Records a result, or traps while the grain is broken.
    #[callback]
    pub fn fetched(&mut self, tag: Value, result: FetchResult) {
        assert!(!self.broken, "asked to trap");
        self.results.push(match result {
            Ok(response) => Outcome {
                tag,
                status: Some(response.status),
                body: String::from_utf8_lossy(&response.body[..response.body.len().min(4096)]).into_owned(),
                body_bytes: response.body.len(),
                headers: response.headers,
                ..Outcome::default()
            },
            Err(error) => Outcome {
                tag,
                code: Some(error.code),
                message: Some(error.message),
                ..Outcome::default()
            },
        });
    }

    /// Sets whether the callback traps.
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

    /// Tries a request in a read.
    #[read]
    pub fn fetch_in_read(&self, ctx: &Context, request: Plan) -> Result<RequestId, Refused> {
        Ok(ctx.fetch::<Self>(request.build()).fetched(Value::Null)?)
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
        request.stream_to = self.stream_to;
        if self.at_most_once {
            request = request.at_most_once();
        }
        request.body(self.body.repeat(self.repeat_body.unwrap_or(1)))
    }
}

granary_sdk::export!(Fetcher);
