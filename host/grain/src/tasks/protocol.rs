//! Converts between a grain's tasks and the records of `wit/tasks.wit`.

use granary_core::guest::TurnFailure;
use granary_core::guest::wit::tasks::{self as wit, EndedWait, Outcome, Report, Start, Step};
use granary_core::identity::Identity;
use granary_core::system::{TASK_METHOD, TaskError, TaskId, TaskResult};

use super::staged::StepInput;
use crate::environment::Stepped;
use crate::turn::answer::check_json;

/// The guest may free the `killed` tasks, and run their destructors.
pub(super) fn poll(live: &[TaskId], killed: Vec<String>) -> Step {
    Step {
        live: live.iter().map(TaskId::to_string).collect(),
        task: None,
        start: None,
        results: Vec::new(),
        is_cancelled: false,
        cancels_first: false,
        killed,
    }
}

/// `method` and `args` are used if the task starts.
pub(super) fn step(live: &[TaskId], task: TaskId, input: &StepInput, (method, args): (&str, &[u8])) -> Step {
    let text = |json: &[u8]| String::from_utf8_lossy(json).into_owned();
    let is_for_user = input.call.on_behalf_of.as_deref().and_then(Identity::user).is_some();
    let error = |error: &TaskError| {
        // The task may well pass the message on to its caller.
        let concealed = is_for_user.then(|| error.to_failure().without_trap(input.call.request));
        wit::TaskError {
            code: error.code.to_string(),
            message: concealed
                .flatten()
                .map_or_else(|| error.message.to_string(), |it| it.detail),
            error: error.error.as_deref().map(text),
            status: error.status,
        }
    };
    let results = input.results.iter().map(|(number, result)| EndedWait {
        number: *number,
        outcome: match &**result {
            Ok(value) => Outcome::Value(text(value)),
            Err(failure) => Outcome::Error(error(failure)),
        },
    });
    let start = || Start {
        method: method.to_owned(),
        args: text(args),
    };
    Step {
        task: Some(task.to_string()),
        start: input.is_start.then(start),
        results: results.collect(),
        is_cancelled: input.is_cancelled,
        cancels_first: input.cancels_first,
        ..poll(live, Vec::new())
    }
}

pub(super) fn report(stepped: Stepped) -> Result<Report, TurnFailure> {
    stepped.map_err(|fault| invalid(format_args!("it is the error {:.200}", fault.message)))
}

pub(super) fn ids(tasks: &[String]) -> Result<Vec<TaskId>, TurnFailure> {
    tasks.iter().map(|id| id.parse().map_err(invalid)).collect()
}

pub(super) fn result(outcome: Outcome) -> Result<TaskResult, TurnFailure> {
    let json = |what, text: String| check_json(what, text.as_bytes()).map(|()| text.into_bytes().into());
    Ok(match outcome {
        Outcome::Value(value) => Ok(json("result", value)?),
        Outcome::Error(error) => Err(TaskError {
            error: error.error.map(|value| json("error", value)).transpose()?,
            status: error.status,
            ..TaskError::new(&error.code, error.message)
        }),
    })
}

pub(crate) fn invalid(why: impl std::fmt::Display) -> TurnFailure {
    TurnFailure::Abi(format!("the reply to `{TASK_METHOD}` is invalid: {why}"))
}
