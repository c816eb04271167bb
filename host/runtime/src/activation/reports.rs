//! Counts and logs what turns report.

use granary_core::api::Code;
use granary_core::id::RequestId;
use granary_core::identity::Identity;
use granary_core::reply_table::Outcome;
use granary_core::system::Abort;
use granary_grain::report::Report;
use granary_grain::turn::TurnEnd;

use super::grain::Grain;

// Operators filter by these targets, so they stay as they were released.
const TURN: &str = "granary_runtime::activation::jobs::turn";
const UNHEARD: &str = "granary_runtime::activation::jobs::unheard";

pub(super) fn observe(grain: &Grain, request: RequestId, report: Report<'_>) {
    let metrics = &grain.parts.metrics;
    match report {
        Report::Trapped { method, failure } => {
            metrics.failed_turns.inc();
            let request = request.to_string();
            tracing::warn!(target: TURN, grain = %grain.name, %method, request, %failure, "turn failed; the grain's state is unchanged");
        }
        Report::RowRefused(failure) if failure.code == Code::BadRow => metrics.failed_turns.inc(),
        Report::Delivered {
            method,
            caller,
            has_listener,
            end,
        } => {
            let by = match caller {
                _ if has_listener => "a task",
                Identity::Schedule(_) => "a schedule",
                Identity::Callback => "a response",
                _ => "a message",
            };
            let (kind, key) = (grain.name.kind.as_str(), grain.name.key.as_str());
            tracing::debug!(target: "granary::turn", kind, key, method, by, "{}", summary(end));
            if !(has_listener && matches!(end, TurnEnd::Done(_))) {
                unheard(grain, request, method, end);
            }
        }
        Report::HookFailed { .. } | Report::HookUndone { .. } => metrics.delivery_errors.inc(),
        Report::Reverted { method, failure } => {
            let (kind, key) = (grain.name.kind.as_str(), grain.name.key.as_str());
            tracing::debug!(target: "granary::turn", kind, key, method, "failed, so its calls and effects were undone: {failure}");
        }
        Report::Deadlock(_) => metrics.deadlocks.inc(),
        Report::RowChanged(_) => metrics.changed_rows.inc(),
        Report::Decided { .. } => metrics.transactions.inc(),
        Report::Rerun(Abort::Conflict) => metrics.reruns.conflict.inc(),
        Report::Rerun(Abort::Concurrent) => metrics.reruns.concurrent.inc(),
        Report::Rerun(Abort::Blocked) => metrics.reruns.blocked.inc(),
        Report::Rerun(Abort::Unavailable) => metrics.reruns.unavailable.inc(),
        Report::RowRefused(_)
        | Report::Interrupted { .. }
        | Report::SocketUnanswered
        | Report::Rerun(Abort::Refused) => {}
    }
    if let Some((level, message)) = report.record() {
        grain.parts.records.note(&grain.name, request, level, message);
    }
}

/// The host's log gets the code but not the guest's text, like that of a dead letter.
fn unheard(grain: &Grain, request: RequestId, method: &str, end: &TurnEnd) {
    let metrics = &grain.parts.metrics;
    match end {
        TurnEnd::Done(Outcome::GuestError { .. } | Outcome::Undone { .. }) => {
            metrics.delivery_errors.inc();
            tracing::warn!(target: UNHEARD, grain = %grain.name, %method, %request, "a delivery returned an error; see `granary logs`");
        }
        TurnEnd::Done(Outcome::PassedOn { code, .. }) => {
            metrics.delivery_errors.inc();
            tracing::warn!(target: UNHEARD, grain = %grain.name, %method, %request, %code, "a delivery ended with a failed call or effect");
        }
        TurnEnd::Undone(failure) => {
            metrics.deliveries_undone.inc();
            tracing::info!(target: UNHEARD, grain = %grain.name, %method, %request, code = %failure.code, "a delivery was undone");
        }
        TurnEnd::Done(Outcome::Value(_)) | TurnEnd::Refused(_) | TurnEnd::Failed(_) => {}
    }
}

fn summary(end: &TurnEnd) -> String {
    match end {
        TurnEnd::Done(Outcome::Value(_)) => "ok".to_owned(),
        TurnEnd::Done(Outcome::GuestError { message, .. } | Outcome::Undone { message, .. }) => {
            format!("committed with an error: {message}")
        }
        TurnEnd::Done(Outcome::PassedOn { code, message, .. }) => format!("committed with an error: {code}: {message}"),
        TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => format!("undone: {failure}"),
    }
}
