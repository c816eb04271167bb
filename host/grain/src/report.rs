//! What a turn tells its environment besides its result.

use granary_core::api::CallFailure;
use granary_core::guest::{LogLevel, TurnFailure};
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::reply_table::Outcome;
use granary_core::system::{Abort, Aftermath, Verdict};

use crate::turn::TurnEnd;

/// A transaction with more participants gets a warning.
const MANY_PARTICIPANTS: usize = 256;

/// Something that has happened in a turn, and that its caller may never hear of.
#[derive(Clone, Copy, Debug)]
pub enum Report<'a> {
    /// The guest has trapped or exceeded a limit.
    Trapped { method: &'a str, failure: &'a TurnFailure },
    /// The turn is undone because a deploy has overtaken it.
    Interrupted { method: &'a str, failure: &'a CallFailure },
    /// An atomic method's error has undone its effects, or its calls of other grains.
    Reverted { method: &'a str, failure: &'a CallFailure },
    /// A call of this grain is refused, because that is waiting for the caller.
    Deadlock(&'a GrainName),
    /// A transaction is aborted, and its root runs again.
    Rerun(Abort),
    /// A transaction commits with so many grains besides its root.
    Decided { method: &'a str, participants: usize },
    /// The turn is undone because of its row.
    RowRefused(&'a CallFailure),
    /// An upgrade has changed these properties of the row, which its deploy has not expected.
    RowChanged(&'a [String]),
    /// The turn of a message, schedule, callback or step has ended.
    Delivered {
        method: &'a str,
        caller: &'a Identity,
        /// Whether a task learns the result.
        has_listener: bool,
        end: &'a TurnEnd,
    },
    /// A WebSocket's hook has returned an error, which closes the socket.
    HookFailed { method: &'a str, message: &'a str },
    /// The same for an atomic hook, which is undone.
    HookUndone { method: &'a str, failure: &'a CallFailure },
    /// A handler has accepted a WebSocket, but has not responded with it.
    SocketUnanswered,
}

impl Report<'_> {
    /// The record for the grain's log, if this is worth one.
    pub fn record(&self) -> Option<(LogLevel, String)> {
        let message = match *self {
            Report::Trapped { method, failure } => {
                return Some((LogLevel::Error, format!("`{method}` failed: {failure}")));
            }
            Report::Interrupted { method, failure } => format!("`{method}` was undone: {}", failure.detail),
            Report::Reverted { method, failure } => {
                return Some((
                    LogLevel::Info,
                    format!("`{method}` failed, so its calls and effects were undone: {failure}"),
                ));
            }
            Report::Decided { method, participants } if participants > MANY_PARTICIPANTS => {
                format!(
                    "`{method}` has held {participants} grains, which serve nobody else meanwhile: consider messages or a task"
                )
            }
            Report::Deadlock(callee) => {
                format!("deadlock: rejected a call to `{callee}`, which is waiting for this grain")
            }
            Report::Rerun(_) | Report::Decided { .. } => return None,
            Report::RowRefused(failure) => format!("the turn was undone: {failure}"),
            Report::RowChanged(properties) => format!(
                "the upgrade has changed `{}` in the row, which its deploy did not notice: raise the row's `version` and \
                 deploy again, so that all rows are rewritten",
                properties.join("`, `")
            ),
            Report::Delivered {
                has_listener: true,
                end: TurnEnd::Done(_),
                ..
            } => return None,
            Report::Delivered { method, end, .. } => unheard(method, end)?,
            Report::HookFailed { method, message } => {
                format!("`{method}` returned an error, so its WebSocket is closed; its turn is committed: {message}")
            }
            Report::HookUndone { method, failure } => {
                format!("`{method}` was undone, and its WebSocket is closed: {failure}")
            }
            Report::SocketUnanswered => {
                "a handler has accepted a WebSocket but returned another response, so the socket is \
                closed: return the response of `accept`, or refuse with a status of 300 or above"
                    .to_owned()
            }
        };
        Some((LogLevel::Warn, message))
    }
}

/// The error of a delivery. Traps have a report of their own.
fn unheard(method: &str, end: &TurnEnd) -> Option<String> {
    Some(match end {
        TurnEnd::Done(Outcome::GuestError { message, .. } | Outcome::Undone { message, .. }) => {
            format!("`{method}` returned an error that no caller receives, and its turn is committed: {message}")
        }
        TurnEnd::Done(Outcome::PassedOn { code, message, .. }) => format!(
            "`{method}` ended with a failed call or effect: {code}: {message}. Its module has earlier rules, so its turn is \
             committed and not retried"
        ),
        TurnEnd::Undone(failure) => {
            let next = match failure.aftermath.as_deref() {
                Some(Aftermath::Undone(Verdict::Transient(_), _)) => ", and is retried until its time is up",
                _ => "",
            };
            format!("`{method}` was undone{next}: {failure}")
        }
        TurnEnd::Done(Outcome::Value(_)) | TurnEnd::Refused(_) | TurnEnd::Failed(_) => return None,
    })
}
