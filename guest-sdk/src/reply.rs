//! Writes the value that a method returned.

use serde::Serialize;

use crate::{Fault, MethodError, finite};

/// A method's value as JSON.
///
/// # Errors
/// Never; the dispatcher wants this type.
///
/// # Panics
/// When the value has no JSON form (a map whose keys are not text, say, or NaN), which is a mistake in the grain's code.
/// The turn ends as a trap and leaves no trace.
pub(crate) fn reply<T: Serialize>(method: &str, value: &T) -> Result<Vec<u8>, Fault> {
    match finite::to_json(value) {
        Ok(json) => Ok(json),
        Err(error) => panic!("the result of `{method}` cannot be serialized as JSON: {error}"),
    }
}

/// The value of a method that returns a `Result`, as JSON.
///
/// # Errors
/// The method's own error.
///
/// # Panics
/// As [`reply`], also for the error.
pub(crate) fn reply_result<T: Serialize, E: MethodError>(method: &str, result: Result<T, E>) -> Result<Vec<u8>, Fault> {
    match result {
        Ok(value) => reply(method, &value),
        Err(error) => match error.check_floats() {
            Ok(()) => Err(error.fault()),
            Err(why) => panic!("the error of `{method}` cannot be serialized as JSON: {why}"),
        },
    }
}
