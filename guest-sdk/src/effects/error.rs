//! The error of a refused effect, and its conversions for `?`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AnyError, CallError, Fault, MethodError};

/// The error of a refused effect. Nothing was recorded, and the turn continues.
///
/// A method can return it directly. `?` also converts it to a `String`, a [`CallError`], or a
/// [`GrainError`](trait@crate::GrainError) with a `#[from]` variant that holds an `EffectError` or a `CallError`.
///
/// ```
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
///
/// #[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
/// pub enum CloseError {
///     #[from]
///     Refused(EffectError),
/// }
///
/// fn close(ctx: &Context) -> Result<(), CloseError> {
///     ctx.publish("status", "closed")?;
///     Ok(ctx.delete_self()?)
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "A message, schedule or request was refused.")]
pub struct EffectError {
    /// An error code of the HTTP API, such as `outbox_full`, `bad_schedule` or `origin_not_allowed`.
    pub code: String,
    /// Human-readable message.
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
