//! What a guest asks of its host, and how that is refused.

use crate::api::CallFailure;
use crate::system::Timing;

/// A call to another grain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestCall {
    /// The callee's grain type, as the guest wrote it.
    pub kind: String,
    /// The callee's key.
    pub key: String,
    /// The method to call.
    pub method: String,
    /// A JSON array of arguments, unchecked.
    pub args: Vec<u8>,
}

impl GuestCall {
    /// Bytes of all parts of the call.
    pub fn size(&self) -> usize {
        self.kind.len() + self.key.len() + self.method.len() + self.args.len()
    }
}

/// Why a call gave no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestCallError {
    /// A code as in problem documents.
    pub code: String,
    /// A text for a person.
    pub message: String,
    /// The callee's own error as JSON.
    pub error: Option<Vec<u8>>,
}

impl From<CallFailure> for GuestCallError {
    fn from(failure: CallFailure) -> GuestCallError {
        GuestCallError {
            code: failure.code.as_str().to_owned(),
            message: failure.detail,
            error: failure.error,
        }
    }
}

/// An effect that a guest asks for, unchecked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestEffect {
    /// Send a message after this many milliseconds.
    Send(GuestCall, u64),
    /// Set a schedule.
    Schedule {
        /// Its name.
        name: String,
        /// When it runs.
        timing: Timing,
        /// A method of the same grain.
        method: String,
        /// A JSON array or object.
        args: Vec<u8>,
    },
    /// Cancel the schedule of this name.
    Cancel(String),
    /// Delete the grain.
    DeleteSelf,
}

/// An HTTP request that a guest asks for, unchecked.
#[derive(Clone, Copy, Debug)]
pub struct GuestFetch<'a> {
    /// The JSON of method, URL, headers and options.
    pub head: &'a [u8],
    /// The body.
    pub body: &'a [u8],
    /// A method of the same grain.
    pub callback: &'a str,
    /// Its arguments before the result.
    pub args: &'a [u8],
}

/// An event that a guest publishes, unchecked.
#[derive(Clone, Copy, Debug)]
pub struct GuestEvent<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// What should be JSON.
    pub json: &'a [u8],
    /// Whether the event has no history.
    pub is_ephemeral: bool,
}

/// The `refusal` of the guest interface. Some of its codes are not those of any call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// What the guest matches on.
    pub code: &'static str,
    /// For a person.
    pub message: String,
}

impl From<CallFailure> for Refusal {
    fn from(failure: CallFailure) -> Refusal {
        Refusal {
            code: failure.code.as_str(),
            message: failure.detail,
        }
    }
}

/// How grave a log record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// For the author while looking for an error.
    Trace,
    /// For the author.
    Debug,
    /// A normal event.
    Info,
    /// An event that is worth a look.
    Warn,
    /// Something is broken.
    Error,
}

/// Where a log record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSource {
    /// The world's `log` interface.
    Log,
    /// A line on standard output.
    Stdout,
    /// A line on standard error.
    Stderr,
}
