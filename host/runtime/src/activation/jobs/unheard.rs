//! Records the errors of messages, schedules and callbacks, which no caller receives.
//!
//! **Not here:** traps, which are recorded for every turn, and dead letters (the driver).

use granary_core::guest::LogLevel;
use granary_core::identity::Identity;
use granary_core::message::Request;
use granary_core::reply_table::Outcome;
use granary_core::system::{Aftermath, Verdict};
use granary_grain::activation::TurnEnd;

use crate::activation::grain::Grain;

/// Logs the end of a delivery's turn, and counts it if it is an error.
pub(super) fn record(grain: &Grain, method: &str, (request, has_listener): (&Request, bool), end: &TurnEnd) {
    let by = match request.identity {
        _ if has_listener => "a task",
        Identity::Schedule(_) => "a schedule",
        Identity::Callback => "a response",
        _ => "a message",
    };
    let (kind, key) = (grain.name.kind.as_str(), grain.name.key.as_str());
    tracing::debug!(target: "granary::turn", kind, key, method, by, "{}", summary(end));
    let (metrics, request) = (&grain.parts.metrics, request.id);
    // The host's log gets the code but not the guest's text, like that of a dead letter.
    let message = match end {
        TurnEnd::Done(_) if has_listener => return,
        TurnEnd::Done(Outcome::GuestError { message, .. }) => {
            metrics.delivery_errors.inc();
            tracing::warn!(grain = %grain.name, %method, %request, "a delivery returned an error; see `granary logs`");
            format!("`{method}` returned an error that no caller receives, and its turn is committed: {message}")
        }
        TurnEnd::Done(Outcome::PassedOn { code, message, .. }) => {
            metrics.delivery_errors.inc();
            tracing::warn!(grain = %grain.name, %method, %request, %code, "a delivery ended with a failed call or effect");
            format!(
                "`{method}` ended with a failed call or effect: {code}: {message}. In edition 1 its turn is committed \
                 and not retried"
            )
        }
        TurnEnd::Undone(failure) => {
            metrics.deliveries_undone.inc();
            tracing::info!(grain = %grain.name, %method, %request, code = %failure.code, "a delivery was undone");
            let next = match failure.aftermath.as_deref() {
                Some(Aftermath::Undone(Verdict::Transient(_), _)) => ", and is retried until its time is up",
                _ => "",
            };
            format!("`{method}` was undone{next}: {failure}")
        }
        TurnEnd::Done(Outcome::Value(_)) | TurnEnd::Refused(_) | TurnEnd::Failed(_) => return,
    };
    grain.parts.records.note(&grain.name, request, LogLevel::Warn, message);
}

fn summary(end: &TurnEnd) -> String {
    match end {
        TurnEnd::Done(Outcome::Value(_)) => "ok".to_owned(),
        TurnEnd::Done(Outcome::GuestError { message, .. }) => format!("committed with an error: {message}"),
        TurnEnd::Done(Outcome::PassedOn { code, message, .. }) => format!("committed with an error: {code}: {message}"),
        TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => format!("undone: {failure}"),
    }
}
