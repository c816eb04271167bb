//! The JSON of `docs/reference/task-protocol.md`.

use std::borrow::Cow;

use granary_core::guest::{Answer, TurnFailure};
use granary_core::identity::Identity;
use granary_core::system::{TASK_METHOD, TaskError, TaskId, TaskResult};
use serde::{Deserialize, Serialize};

use super::staged::StepInput;
use crate::turn::answer::check_json;

#[derive(Default, Serialize)]
struct Request<'a> {
    live: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    args: Option<Cow<'a, str>>,
    results: Vec<WaitResult<'a>>,
    cancels: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    drop: Vec<String>,
}

#[derive(Serialize)]
struct WaitResult<'a> {
    wait: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Error>,
}

#[derive(Serialize, Deserialize)]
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
pub(super) struct Reply {
    ready: Vec<String>,
    pub(super) waits: Vec<NewWait>,
    pub(super) withdrawn: Vec<u32>,
    outcome: Option<Outcome>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Value(String),
    Error(Error),
}

#[derive(Deserialize)]
pub(super) struct NewWait {
    pub(super) wait: u32,
    pub(super) restart: Option<String>,
    #[serde(default)]
    pub(super) shielded: bool,
    #[serde(flatten)]
    pub(super) what: What,
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(super) enum What {
    Sleep {
        until_ms: u64,
    },
    Signal {
        name: String,
    },
    Condition,
    Call {
        r#type: String,
        key: String,
        method: String,
        args: String,
    },
    Fetch {
        head: String,
        #[serde(default)]
        body: String,
    },
    Body {
        request: u64,
    },
    Url {
        path: String,
    },
    Respond {
        part: String,
    },
}

/// The guest may free the `killed` tasks, and run their destructors.
pub(super) fn poll(live: &[TaskId], killed: Vec<String>) -> Vec<u8> {
    let request = Request {
        drop: killed,
        ..Request::default()
    };
    request.encode(live)
}

/// `method` and `args` are used if the task starts.
pub(super) fn step(live: &[TaskId], task: TaskId, input: &StepInput, (method, args): (&str, &[u8])) -> Vec<u8> {
    let is_for_user = input.call.on_behalf_of.as_deref().and_then(Identity::user).is_some();
    let error = |error: &TaskError| {
        // The task may well pass the message on to its caller.
        let concealed = is_for_user.then(|| error.to_failure().without_trap(input.call.request));
        Error {
            code: error.code.to_string(),
            message: concealed
                .flatten()
                .map_or_else(|| error.message.to_string(), |it| it.detail),
            error: error.error.as_deref().map(|json| String::from_utf8_lossy(json).into()),
            status: error.status,
        }
    };
    let results = input.results.iter().map(|(wait, result)| WaitResult {
        wait: *wait,
        value: result.as_deref().ok().map(String::from_utf8_lossy),
        error: result.as_deref().err().map(error),
    });
    let request = Request {
        live: Vec::new(),
        task: Some(task.to_string()),
        method: input.is_start.then_some(method),
        args: input.is_start.then(|| String::from_utf8_lossy(args)),
        results: results.collect(),
        cancels: input.is_cancelled.into(),
        drop: Vec::new(),
    };
    request.encode(live)
}

impl Request<'_> {
    fn encode(self, live: &[TaskId]) -> Vec<u8> {
        let live = live.iter().map(TaskId::to_string).collect();
        serde_json::to_vec(&[Request { live, ..self }]).expect("strings and numbers can be serialized")
    }
}

impl Reply {
    pub(super) fn read(answer: Answer) -> Result<Reply, TurnFailure> {
        let json = answer.map_err(|fault| invalid(format_args!("it is the error {:.200}", fault.message)))?;
        serde_json::from_slice(&json).map_err(|error| invalid(format_args!("{:.200}", error.to_string())))
    }

    pub(super) fn ready(&self) -> Result<Vec<TaskId>, TurnFailure> {
        self.ready.iter().map(|id| id.parse().map_err(invalid)).collect()
    }

    pub(super) fn outcome(self) -> Result<Option<TaskResult>, TurnFailure> {
        let json = |what, text: String| check_json(what, text.as_bytes()).map(|()| text.into_bytes().into());
        Ok(match self.outcome {
            None => None,
            Some(Outcome::Value(value)) => Some(Ok(json("result", value)?)),
            Some(Outcome::Error(error)) => Some(Err(TaskError {
                error: error.error.map(|value| json("error", value)).transpose()?,
                status: error.status,
                ..TaskError::new(&error.code, error.message)
            })),
        })
    }
}

pub(super) fn invalid(why: impl std::fmt::Display) -> TurnFailure {
    TurnFailure::Abi(format!("the reply to `{TASK_METHOD}` is invalid: {why}"))
}
