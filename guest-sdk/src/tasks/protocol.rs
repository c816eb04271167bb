//! The requests and replies of the method `#task`, as `docs/reference/task-protocol.md` specifies them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::call::Failure;
use crate::{Bytes, Fault};

/// The method through which the host runs tasks. No method of a grain can have this name.
pub(crate) const METHOD: &str = "#task";

/// A step, or a poll if there is no `task`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Step {
    pub(crate) live: BTreeSet<String>,
    pub(crate) task: Option<String>,
    pub(crate) method: Option<String>,
    pub(crate) args: Option<String>,
    pub(crate) results: Vec<WaitResult>,
    pub(crate) cancels: u64,
    /// The killed tasks whose destructors this poll may run.
    pub(crate) drop: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WaitResult {
    pub(crate) wait: u64,
    pub(crate) value: Option<String>,
    pub(crate) error: Option<Error>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Error {
    pub(crate) code: String,
    pub(crate) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<u16>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ready: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) waits: Vec<NewWait>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) withdrawn: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<Outcome>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NewWait {
    pub(crate) wait: u64,
    #[serde(flatten)]
    pub(crate) kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restart: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) shielded: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Kind {
    Sleep {
        until_ms: u64,
    },
    Signal {
        name: String,
    },
    Condition,
    Call {
        #[serde(rename = "type")]
        grain_type: String,
        key: String,
        method: String,
        args: String,
    },
    Fetch {
        head: String,
        body: Bytes,
    },
    #[cfg(feature = "http")]
    Url {
        path: String,
    },
    #[cfg(feature = "http")]
    Respond {
        part: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    Value(String),
    Error(Error),
}

impl From<Result<Vec<u8>, Fault>> for Outcome {
    fn from(result: Result<Vec<u8>, Fault>) -> Self {
        match result {
            Ok(value) => Self::Value(text(value)),
            Err(fault) => Self::Error(Error {
                code: fault.code.unwrap_or_else(|| "guest_error".to_owned()),
                message: fault.message,
                error: fault.error.map(text),
                status: fault.status,
            }),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            code: error.code,
            message: error.message,
            error: error.error.map(String::into_bytes),
        }
    }
}

/// Converts JSON that serde_json has written.
pub(crate) fn text(json: Vec<u8>) -> String {
    String::from_utf8(json).expect("JSON is UTF-8")
}
