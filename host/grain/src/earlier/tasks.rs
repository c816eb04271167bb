//! Steps as the arguments and the result of the method `#task`.

use std::sync::Arc;

use granary_core::guest::wit::tasks::{
    EndedWait, Outcome, Report, Step, TaskCall, TaskError, TaskRequest, Wait, WaitKind,
};
use granary_core::guest::{TurnFailure, TurnHost, binary};
use granary_core::system::TASK_METHOD;
use serde::{Deserialize, Serialize};

use crate::environment::{Guest, Stepped};
use crate::tasks::protocol::invalid;

#[derive(Serialize)]
struct Request {
    live: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    args: Option<String>,
    results: Vec<WaitResult>,
    cancels: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    drop: Vec<String>,
}

#[derive(Serialize)]
struct WaitResult {
    wait: u64,
    #[serde(flatten)]
    ending: Ending,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Ending {
    Value(String),
    Error(#[serde(with = "Error")] TaskError),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "TaskError")]
struct Error {
    code: String,
    message: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    ready: Vec<String>,
    waits: Vec<NewWait>,
    withdrawn: Vec<u64>,
    outcome: Option<Ending>,
}

#[derive(Deserialize)]
struct NewWait {
    wait: u64,
    restart: Option<String>,
    #[serde(default)]
    shielded: bool,
    #[serde(flatten)]
    what: What,
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum What {
    Sleep { until_ms: u64 },
    Signal { name: String },
    Condition,
    Call(#[serde(with = "Call")] TaskCall),
    Fetch(#[serde(with = "Fetch")] TaskRequest),
    Body { request: u64 },
    Url { path: String },
    Respond { part: String },
}

#[derive(Deserialize)]
#[serde(remote = "TaskCall")]
struct Call {
    #[serde(rename = "type")]
    grain_type: String,
    key: String,
    method: String,
    args: String,
}

#[derive(Deserialize)]
#[serde(remote = "TaskRequest")]
struct Fetch {
    head: String,
    #[serde(default, with = "binary")]
    body: Vec<u8>,
}

/// [`Guest::step`] for a module that does not import `tasks`.
pub async fn step(
    guest: &mut impl Guest,
    host: Arc<dyn TurnHost>,
    key: &str,
    request_id: &str,
    step: Step,
) -> Result<Stepped, TurnFailure> {
    match guest.call(host, key, request_id, TASK_METHOD, &encode(step)).await? {
        Ok(json) => decode(&json).map(Ok),
        Err(fault) => Ok(Err(fault)),
    }
}

pub(super) fn encode(step: Step) -> Vec<u8> {
    let (method, args) = step.start.map(|start| (start.method, start.args)).unzip();
    let results = step
        .results
        .into_iter()
        .map(|EndedWait { number, outcome }| WaitResult {
            wait: number,
            ending: match outcome {
                Outcome::Value(value) => Ending::Value(value),
                Outcome::Error(error) => Ending::Error(error),
            },
        });
    let request = Request {
        live: step.live,
        task: step.task,
        method,
        args,
        results: results.collect(),
        cancels: step.is_cancelled.into(),
        drop: step.killed,
    };
    serde_json::to_vec(&[request]).expect("strings and numbers can be serialized")
}

pub(super) fn decode(json: &[u8]) -> Result<Report, TurnFailure> {
    let reply: Reply =
        serde_json::from_slice(json).map_err(|error| invalid(format_args!("{:.200}", error.to_string())))?;
    let waits = reply.waits.into_iter().map(|new| Wait {
        number: new.wait,
        kind: match new.what {
            What::Sleep { until_ms } => WaitKind::Sleep(until_ms),
            What::Signal { name } => WaitKind::Signal(name),
            What::Condition => WaitKind::Condition,
            What::Call(call) => WaitKind::Call(call),
            What::Fetch(request) => WaitKind::Fetch(request),
            What::Body { request } => WaitKind::Body(request),
            What::Url { path } => WaitKind::Url(path),
            What::Respond { part } => WaitKind::Respond(part),
        },
        restart: new.restart,
        is_shielded: new.shielded,
        retry_for: None,
    });
    Ok(Report {
        ready: reply.ready,
        satisfied: Vec::new(),
        has_passed_condition: false,
        waits: waits.collect(),
        withdrawn: reply.withdrawn,
        outcome: reply.outcome.map(|ending| match ending {
            Ending::Value(value) => Outcome::Value(value),
            Ending::Error(error) => Outcome::Error(error),
        }),
    })
}
