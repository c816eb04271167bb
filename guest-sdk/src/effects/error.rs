//! The error of a refused effect, and its conversions for `?`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AnyError, CallError, Fault, MethodError};

/// Why a message, schedule or request was refused. Nothing was recorded, and the turn continues.
///
/// A method can return it directly. `?` also converts it to a `String`, a [`CallError`], or a
/// [`GrainError`](crate::GrainError) with a `#[from]` variant that holds an `EffectError` or a `CallError`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "A message, schedule or request was refused.")]
pub struct EffectError {
    /// As in HTTP problem documents: `outbox_full`, `bad_schedule`, `origin_not_allowed`, ...
    pub code: String,
    /// For a person.
    pub message: String,
}

impl EffectError {
    pub(crate) fn new(code: &str, message: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            message: message.into(),
        }
    }
}

impl fmt::Display for EffectError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for EffectError {}

impl MethodError for EffectError {
    type Callee = AnyError;

    fn fault(&self) -> Fault {
        Fault::call_failed(&self.code, self.message.clone())
    }
}

impl<E> From<EffectError> for CallError<E> {
    fn from(EffectError { code, message }: EffectError) -> Self {
        Self::Failed { code, message }
    }
}

impl From<EffectError> for String {
    fn from(error: EffectError) -> Self {
        error.to_string()
    }
}
