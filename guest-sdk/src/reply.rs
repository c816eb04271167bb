//! Writes the value that a method returned.

use serde::Serialize;

use crate::{Fault, MethodError, finite};

/// A method's value as JSON.
///
/// # Errors
/// Never; the dispatcher wants this type.
///
/// # Panics
/// When the value has no JSON form (a map whose keys are not text, say), which is a mistake in the grain's code. The
/// turn ends as a trap and leaves no trace.
pub(crate) fn reply<T: Serialize>(method: &str, value: &T) -> Result<Vec<u8>, Fault> {
    written(method, serde_json::to_vec(value))
}

/// As [`reply`], for edition 2: it also panics for a float that is not finite.
pub(crate) fn finite_reply<T: Serialize>(method: &str, value: &T) -> Result<Vec<u8>, Fault> {
    written(method, finite::to_json(value, 2))
}

#[inline]
fn written(method: &str, json: serde_json::Result<Vec<u8>>) -> Result<Vec<u8>, Fault> {
    match json {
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
/// As [`reply`].
pub(crate) fn reply_result<T: Serialize, E: MethodError>(method: &str, result: Result<T, E>) -> Result<Vec<u8>, Fault> {
    match result {
        Ok(value) => reply(method, &value),
        Err(error) => Err(error.fault()),
    }
}

/// As [`reply_result`], for edition 2: it also panics for a float that is not finite.
pub(crate) fn finite_reply_result<T: Serialize, E: MethodError>(
    method: &str,
    result: Result<T, E>,
) -> Result<Vec<u8>, Fault> {
    match result {
        Ok(value) => finite_reply(method, &value),
        Err(error) => match error.check_floats() {
            Ok(()) => Err(error.fault()),
            Err(why) => panic!("the error of `{method}` cannot be serialized as JSON: {why}"),
        },
    }
}
