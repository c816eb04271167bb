//! Errors between grains: a grain's own errors, and calls that gave no value.
//!
//! A method returns a [`GrainError`] on purpose; a failed call gives a [`CallError`]. The dispatcher reports wrong
//! arguments, and the host reports a trap (a panic).

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{Fault, current_turn, describe, finite};

/// An application error that a grain's method returns. Derive it for your own type, or use `String`.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]
/// pub enum OrderError {
///     /// Not enough items are in stock.
///     #[status(409)]
///     OutOfStock { left: u32 },
///     /// An order needs at least one item.
///     Empty,
///     /// The call to the warehouse failed.
///     #[from]
///     Warehouse(CallError),
/// }
///
/// assert_eq!(OrderError::Empty.message(), "An order needs at least one item.");
/// assert_eq!(OrderError::OutOfStock { left: 1 }.status(), Some(409));
/// ```
///
/// An HTTP client gets the code `guest_error` with the error as JSON, and status 422 or the variant's `#[status]`. A
/// calling grain gets [`CallError::Guest`]. The variant's doc comment is the error message.
///
/// Returning an error undoes the method and its calls, unless it is a task or [non-atomic](macro@crate::non_atomic).
///
/// # Propagating failed calls
///
/// `#[from]` on a variant that wraps a [`CallError`] lets `?` propagate a failed call:
///
/// - A [`CallError::Failed`] keeps its code, so a `deadlock` reaches the caller as a `deadlock`.
/// - The callee's application error is wrapped in the variant, and keeps its message and HTTP status.
/// - If the callee has the same error type, its error is returned unwrapped.
///
/// Outside a `#[grain]` block and inside macro arguments, a callee with a different error type needs
/// `.map_err(<CallError>::from)?`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a valid grain error type",
    label = "expected `Result<T, E>` where `E` is a `GrainError`, `CallError` or `String`",
    note = "derive it: `#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]`"
)]
pub trait GrainError: Serialize + DeserializeOwned + JsonSchema {
    /// Returns the human-readable error message.
    fn message(&self) -> String;

    /// Returns the HTTP status, from 400 to 599. `None` means 422.
    fn status(&self) -> Option<u16> {
        None
    }

    /// The fault that the turn ends with. A `#[from]` variant passes on the failure that it holds.
    #[doc(hidden)]
    fn as_fault(&self) -> Fault {
        guest_error(self, self.message(), self.status())
    }
}

impl GrainError for String {
    fn message(&self) -> String {
        self.clone()
    }
}

/// The types allowed as `E` in a method's `Result<T, E>`.
///
/// These are every [`GrainError`], which includes `String`, as well as `&'static str`, [`CallError`],
/// [`EffectError`](crate::effects::EffectError) and [`StateError`](crate::StateError). Derive [`GrainError`] instead of
/// implementing this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a valid grain error type",
    label = "expected `Result<T, E>` where `E` is a `GrainError`, `CallError` or `String`",
    note = "derive it: `#[derive(Debug, Serialize, Deserialize, JsonSchema, GrainError)]`"
)]
pub trait MethodError {
    /// The type that a calling grain receives in [`CallError::Guest`].
    type Callee: CalleeError;

    #[doc(hidden)]
    fn fault(&self) -> Fault;

    /// Fails if the error contains NaN or infinity.
    #[doc(hidden)]
    fn check_floats(&self) -> serde_json::Result<()> {
        Ok(())
    }
}

impl<E: GrainError> MethodError for E {
    type Callee = E;

    fn fault(&self) -> Fault {
        self.as_fault()
    }

    fn check_floats(&self) -> serde_json::Result<()> {
        finite::check(self)
    }
}

impl MethodError for &'static str {
    type Callee = String;

    fn fault(&self) -> Fault {
        guest_error(self, (*self).to_owned(), None)
    }
}

impl<E: CalleeError> MethodError for CallError<E> {
    type Callee = E;

    fn fault(&self) -> Fault {
        match self {
            Self::Guest(error) => Fault {
                error: error.write().ok(),
                status: error.status(),
                ..Fault::call_failed(Self::GUEST_ERROR, error.message())
            },
            Self::Failed { code, message } => Fault::call_failed(code, message.clone()),
        }
    }
}

/// The types allowed as `E` in [`CallError<E>`]: every [`GrainError`], and [`AnyError`].
pub trait CalleeError: Serialize + DeserializeOwned {
    #[doc(hidden)]
    fn read(json: &[u8], message: &str) -> serde_json::Result<Self>;
    #[doc(hidden)]
    fn write(&self) -> serde_json::Result<Vec<u8>>;
    #[doc(hidden)]
    fn message(&self) -> String;
    #[doc(hidden)]
    fn status(&self) -> Option<u16>;
    #[doc(hidden)]
    fn schema() -> Option<schemars::Schema>;
}

impl<E: GrainError> CalleeError for E {
    fn read(json: &[u8], _: &str) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }

    fn write(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(self)
    }

    fn message(&self) -> String {
        GrainError::message(self)
    }

    fn status(&self) -> Option<u16> {
        GrainError::status(self)
    }

    fn schema() -> Option<schemars::Schema> {
        Some(describe::written::<E>())
    }
}

/// A callee's application error as untyped JSON. This is the default `E` of [`CallError`].
///
/// It does not implement [`GrainError`], so that `?` can convert any `CallError<E>` to a plain `CallError`.
///
/// ```
/// # use granary_sdk::prelude::*;
/// fn is_sold_out(error: &CallError) -> bool {
///     matches!(error, CallError::Guest(AnyError { value, .. }) if value == "SoldOut")
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "An application error of the called grain.")]
pub struct AnyError {
    /// The error value.
    pub value: Value,
    /// Human-readable message.
    pub message: String,
}

impl CalleeError for AnyError {
    fn read(json: &[u8], message: &str) -> serde_json::Result<Self> {
        Ok(Self {
            value: serde_json::from_slice(json)?,
            message: message.to_owned(),
        })
    }

    fn write(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&self.value)
    }

    fn message(&self) -> String {
        self.message.clone()
    }

    fn status(&self) -> Option<u16> {
        None
    }

    fn schema() -> Option<schemars::Schema> {
        None
    }
}

/// Whether the callee of a failed call committed its turn, as returned by [`CallError::committed`]. It corresponds to
/// the field `committed` of an HTTP error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(description = "Whether the callee of a failed call committed its turn.")]
pub enum Committed {
    /// The callee's turn completed, and its changes persist.
    Yes,
    /// The callee is unchanged.
    No,
    /// The callee's turn may have committed, or may still commit.
    Unknown,
}

impl Committed {
    /// The outcome of a call that failed with anything but an application error.
    pub(crate) fn of_failure(code: &str, message: &str) -> Self {
        if code == "reply_not_kept" || message.starts_with(PROPAGATED) || message.starts_with(CANCELLED_COMMITTED) {
            Self::Yes
        } else if WITHOUT_EFFECT.contains(&code) || message == NOT_SENT || message.starts_with(CANCELLED_NO_EFFECT) {
            Self::No
        } else {
            Self::Unknown
        }
    }
}

/// The error of a failed call to another grain. `E` is the callee's application error type.
///
/// A failed call may still have taken effect, for example if its reply was lost. Check
/// [`is_in_doubt`](Self::is_in_doubt) or [`committed`](Self::committed) before you retry or compensate.
///
/// ```
/// # use granary_sdk::prelude::*;
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Stock;
/// # #[grain]
/// # impl Stock {
/// #     pub fn reserve(&mut self, _count: u32) -> Result<(), String> { Err("sold out".into()) }
/// # }
/// fn reserve(ctx: &Context) -> String {
///     match ctx.grain::<Stock>("tea").reserve(2) {
///         Ok(()) => "reserved".into(),
///         Err(CallError::Guest(reason)) => format!("rejected: {reason}"),
///         Err(error) if error.is_in_doubt() => "may have been reserved".into(),
///         Err(error) => format!("not reserved: {}", error.code()),
///     }
/// }
/// # let host = granary_sdk::testing::Host::new().with::<Stock>();
/// # assert_eq!(reserve(host.outside()), "rejected: sold out");
/// # host.fail_next::<Stock>("tea", granary_sdk::testing::Fail::ReplyLost);
/// # assert_eq!(reserve(host.outside()), "may have been reserved");
/// # host.fail_next::<Stock>("tea", "mailbox_full");
/// # assert_eq!(reserve(host.outside()), "not reserved: mailbox_full");
/// ```
///
/// `?` converts any `CallError<E>` to a plain `CallError`. To convert it to your own error type, see [`GrainError`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "A call to another grain failed.")]
pub enum CallError<E = AnyError> {
    /// The callee returned an application error.
    Guest(E),
    /// The call failed for any other reason.
    Failed {
        /// An error code of the HTTP API, such as `deadlock`, `deadline`, `trap` or `mailbox_full`.
        code: String,
        /// Human-readable message.
        message: String,
    },
}

impl<E> CallError<E> {
    pub(crate) const GUEST_ERROR: &'static str = "guest_error";
    pub(crate) const BAD_REPLY: &'static str = "bad_reply";

    /// Returns the error code, which is `guest_error` for [`CallError::Guest`].
    pub fn code(&self) -> &str {
        match self {
            Self::Guest(_) => Self::GUEST_ERROR,
            Self::Failed { code, .. } => code,
        }
    }

    /// Returns whether the callee's turn was committed, taking all attempts of the call into account.
    ///
    /// Every error undoes its callee, unless that is a task or [non-atomic](macro@crate::non_atomic). Those keep the
    /// changes that they made before, whether the error is their own or the failure of a call that they made.
    ///
    /// For [`CallError::Guest`], the answer covers all application errors that the current turn has received so far: it
    /// is [`Committed::Unknown`] if only some of their callees were rolled back. To keep the answer for a later turn,
    /// store the [`Committed`]. Outside a grain, as in a test, it is about the latest application error.
    pub fn committed(&self) -> Committed {
        match self {
            Self::Guest(_) => current_turn::guest_error_outcome(),
            Self::Failed { code, message } => Committed::of_failure(code, message),
        }
    }

    /// Returns whether the callee may have done some or all of its work, although it returned neither a value nor an
    /// application error.
    ///
    /// If this is false, the callee either returned [`CallError::Guest`] or is unchanged.
    pub fn is_in_doubt(&self) -> bool {
        matches!(self, Self::Failed { .. }) && self.committed() != Committed::No
    }

    /// Returns whether a task's call failed because that task or the called one was
    /// [cancelled](crate::tasks#cancellation).
    ///
    /// If a call fails while its task's cancellation is pending, this error replaces the call's own, even an
    /// application error. The message then includes the original code and message, and
    /// [`committed`](Self::committed) is that of the original error.
    pub fn is_cancelled(&self) -> bool {
        self.code() == CANCELLED
    }

    /// Returns whether the call or [claim](crate::Context::claim) failed because another grain has a
    /// [unique value](crate::rows#unique-values).
    pub fn is_duplicate(&self) -> bool {
        self.code() == "duplicate"
    }

    pub(crate) fn bad_arguments(message: String) -> Self {
        Self::failed("bad_arguments", message)
    }

    pub(crate) fn bad_reply(message: String) -> Self {
        Self::failed(Self::BAD_REPLY, message)
    }

    fn failed(code: &str, message: String) -> Self {
        Self::Failed {
            code: code.to_owned(),
            message,
        }
    }
}

/// Starts the message of a failure that the callee propagated after committing its own turn.
pub(crate) const PROPAGATED: &str = "a call made by the method failed: ";
/// Starts the message of an application error whose turn was rolled back.
pub(crate) const ROLLED_BACK: &str = "the callee was rolled back: ";

/// The code of a wait that the cancellation of its task has ended.
pub(crate) const CANCELLED: &str = "cancelled";
/// The message of such a wait if it is a call, which then has not been made.
pub(crate) const NOT_SENT: &str = "the task was cancelled before it made the call";
/// Start the message of a call's error that a cancellation has replaced. The code no longer tells whether the callee
/// has committed, so these do.
pub(crate) const CANCELLED_COMMITTED: &str = "the task was cancelled, and its call committed and failed: ";
pub(crate) const CANCELLED_NO_EFFECT: &str = "the task was cancelled, and its call failed without effect: ";
pub(crate) const CANCELLED_IN_DOUBT: &str = "the task was cancelled, and its call failed: ";

/// Codes of calls whose turn did not run, or ran and left no trace in its grain. A host never uses them for a call
/// whose outcome is unknown.
const WITHOUT_EFFECT: [&str; 25] = [
    "bad_arguments",
    "bad_cursor",
    "bad_row",
    "chain_too_deep",
    "deadlock",
    "disk_reserve",
    "duplicate",
    "forbidden",
    "idempotency_full",
    "idempotency_mismatch",
    "incomplete",
    "internal_method",
    "mailbox_full",
    "memory_limit",
    "no_quorum",
    "not_implemented",
    "overloaded",
    "quota",
    "read_only_verb",
    "trap",
    "turn_timeout",
    "unauthenticated",
    "unknown_index",
    "unknown_method",
    "unknown_type",
];

impl<E: CalleeError> fmt::Display for CallError<E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Guest(error) => formatter.write_str(&error.message()),
            Self::Failed { code, message } => write!(formatter, "{code}: {message}"),
        }
    }
}

impl<E: CalleeError + fmt::Debug> std::error::Error for CallError<E> {}

/// Lets `?` pass on a failure as a plain `CallError`.
impl<E: GrainError> From<CallError<E>> for CallError<AnyError> {
    fn from(error: CallError<E>) -> Self {
        match error {
            CallError::Failed { code, message } => Self::Failed { code, message },
            CallError::Guest(error) => match serde_json::to_value(&error) {
                Ok(value) => Self::Guest(AnyError {
                    value,
                    message: GrainError::message(&error),
                }),
                Err(unwritable) => Self::bad_reply(format!(
                    "the callee's error cannot be serialized as JSON ({unwritable}): {}",
                    GrainError::message(&error)
                )),
            },
        }
    }
}

/// The fault of a `#[from]` variant, made of the fault of what it holds. A failed call keeps its code. A callee's own
/// error becomes this error's variant, so that the caller finds the type that it expects.
#[doc(hidden)]
pub fn passed_on<E: Serialize>(error: &E, inner: Fault) -> Fault {
    match inner.error {
        None => inner,
        Some(_) => guest_error(error, inner.message, inner.status),
    }
}

/// The fault of a method's own error.
///
/// # Panics
/// When the error has no JSON form, which is a mistake in the grain's code.
#[doc(hidden)]
pub fn guest_error<E: Serialize + ?Sized>(error: &E, message: String, status: Option<u16>) -> Fault {
    match serde_json::to_vec(error) {
        Ok(json) => Fault::guest_error(message, json, status),
        Err(unwritable) => panic!("an error cannot be serialized as JSON: {unwritable}: {message}"),
    }
}
