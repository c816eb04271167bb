//! Why a request has failed, and whether it took effect.

use std::fmt;

use granary_sdk::{CalleeError, Committed, remote};
use serde::Deserialize;
use serde_json::value::RawValue;

/// Why a request has failed. `E` is the type of the method's own errors.
///
/// `?` converts any `Error<E>` to a plain `Error`, which keeps the method's error as [JSON](Self::json).
///
/// ```no_run
/// # use granary_client::{Committed, Error};
/// # fn example(result: Result<u64, Error<String>>) {
/// match result {
///     Ok(balance) => println!("{balance} left"),
///     Err(error) if error.guest().is_some() => println!("declined: {error}"),
///     Err(error) if error.committed() == Committed::No => println!("nothing has happened: {error}"),
///     Err(error) => println!("repeat the call with the key {:?}", error.idempotency_key()),
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Error<E = Untyped> {
    problem: Box<Problem>,
    guest: Option<E>,
}

/// The `E` of an [`Error`] that has no typed error of a method.
#[derive(Debug, Clone, Copy)]
pub enum Untyped {}

/// A host's problem document, or a failure of the client's own in the same shape.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Problem {
    pub(crate) code: Box<str>,
    #[serde(default)]
    pub(crate) detail: String,
    /// A proxy's error may have a `code` too, and says nothing about the call.
    #[serde(default = "unknown")]
    pub(crate) committed: Committed,
    #[serde(default)]
    pub(crate) retryable: bool,
    request_id: Option<Box<str>>,
    error: Option<Box<RawValue>>,
    #[serde(skip)]
    pub(crate) idempotency_key: Option<Box<str>>,
    #[serde(skip)]
    pub(crate) task: Option<String>,
    /// The seconds of `Retry-After`, or 0.
    #[serde(skip)]
    pub(crate) retry_after: u32,
}

fn unknown() -> Committed {
    Committed::Unknown
}

impl<E> Error<E> {
    /// One of the host's error codes, such as `guest_error`, `trap` or `forbidden`. The client itself uses:
    ///
    /// | Code | Cause |
    /// |---|---|
    /// | `deadline` | The timeout has ended. The message has the last attempt's error |
    /// | `disconnected` | No host has responded, and the request is not retried |
    /// | `bad_arguments` | A setting or an argument is invalid, and nothing was sent |
    /// | `bad_reply` | A value does not match its Rust type |
    /// | `gap` | A subscription has missed events |
    pub fn code(&self) -> &str {
        &self.problem.code
    }

    /// The human-readable explanation.
    pub fn message(&self) -> &str {
        &self.problem.detail
    }

    /// Whether the request's effect on its grain persists, over all attempts. Resolve [`Committed::Unknown`] by
    /// repeating the request with its [key](Self::idempotency_key).
    pub fn committed(&self) -> Committed {
        self.problem.committed
    }

    /// Whether the same request may succeed later.
    pub fn is_retryable(&self) -> bool {
        self.problem.retryable
    }

    /// The method's own error, if the code is `guest_error`.
    pub fn guest(&self) -> Option<&E> {
        self.guest.as_ref()
    }

    /// Takes the method's own error, and returns any other as a plain one: `let declined = error.into_guest()?;`
    ///
    /// # Errors
    /// If the code is not `guest_error`.
    pub fn into_guest(self) -> Result<E, Error> {
        self.guest.ok_or_else(|| self.problem.untyped())
    }

    /// The JSON of the method's own error, or the details of `duplicate`, `incomplete` or `gap`.
    pub fn json(&self) -> Option<&str> {
        self.problem.error.as_deref().map(RawValue::get)
    }

    /// The key under which the request was sent. `None` once it has started a [task](Self::task): attach to that instead
    /// of repeating the request.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.problem.idempotency_key.as_deref()
    }

    /// The ID of the task that has failed, or that the client has stopped waiting for.
    pub fn task(&self) -> Option<&str> {
        self.problem.task.as_deref()
    }

    /// Identifies the last attempt in the hosts' logs.
    pub fn request_id(&self) -> Option<&str> {
        self.problem.request_id.as_deref()
    }
}

impl<E> fmt::Display for Error<E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.code(), self.message())
    }
}

impl<E: fmt::Debug> std::error::Error for Error<E> {}

impl<E: CalleeError> From<Error<E>> for Error {
    fn from(error: Error<E>) -> Self {
        error.problem.untyped()
    }
}

impl Problem {
    /// A failure that has had no effect and is not worth a retry.
    pub(crate) fn new(code: &str, detail: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            detail: detail.into(),
            committed: Committed::No,
            retryable: false,
            request_id: None,
            error: None,
            idempotency_key: None,
            task: None,
            retry_after: 0,
        }
    }

    pub(crate) fn bad_arguments(detail: impl Into<String>) -> Self {
        Self::new("bad_arguments", detail)
    }

    pub(crate) fn bad_reply(detail: impl Into<String>) -> Self {
        Self::new("bad_reply", detail)
    }

    pub(crate) fn transient(code: &str, detail: impl Into<String>) -> Self {
        Self {
            retryable: true,
            ..Self::new(code, detail)
        }
    }

    pub(crate) fn committed(self, committed: Committed) -> Self {
        Self { committed, ..self }
    }

    pub(crate) fn with_json(self, json: String) -> Self {
        Self {
            error: RawValue::from_string(json).ok(),
            ..self
        }
    }

    pub(crate) fn untyped(self) -> Error {
        Error {
            problem: Box::new(self),
            guest: None,
        }
    }

    pub(crate) fn typed<E: CalleeError>(mut self) -> Error<E> {
        let json = self.error.as_deref().map_or("null", RawValue::get);
        let guest = (&*self.code == "guest_error").then(|| remote::guest_error(json.as_bytes(), &self.detail));
        let guest = guest.transpose().unwrap_or_else(|mismatch| {
            self.code = "bad_reply".into();
            self.detail = format!(
                "the method's error does not match the type this client was compiled with ({mismatch}): {}",
                self.detail
            );
            None
        });
        Error {
            problem: Box::new(self),
            guest,
        }
    }
}
