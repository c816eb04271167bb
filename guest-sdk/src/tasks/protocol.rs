//! The records of `wit/tasks.wit`, and how results and errors go into and out of them.

pub(crate) use crate::host_functions::wit::tasks::{
    EndedWait, Outcome, Report, Step, TaskCall, TaskError, TaskRequest, Wait as NewWait, WaitKind as Kind,
};

use crate::Fault;
use crate::call::Failure;

pub(super) fn outcome(result: Result<Vec<u8>, Fault>) -> Outcome {
    match result {
        Ok(value) => Outcome::Value(text(value)),
        Err(fault) => Outcome::Error(TaskError {
            code: fault.code.unwrap_or_else(|| "guest_error".to_owned()),
            message: fault.message,
            error: fault.error.map(text),
            status: fault.status.map(u32::from),
        }),
    }
}

/// The report of a step that has changed nothing.
pub(super) const fn empty_report() -> Report {
    Report {
        ready: Vec::new(),
        satisfied: Vec::new(),
        has_passed_condition: false,
        waits: Vec::new(),
        withdrawn: Vec::new(),
        outcome: None,
    }
}

impl From<TaskError> for Failure {
    fn from(error: TaskError) -> Self {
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
