//! Which failures of a task's calls and requests are repeated, and when.
//!
//! What the callee or the server has decided reaches the code. Anything that an operator can repair makes the task wait.

use granary_core::api::{CallFailure, Code};
use granary_core::backoff::doubled;
use granary_core::system::{Repeats, TaskError, Wait};
use serde::Deserialize;

/// Failed attempts after which a task is listed as stalled.
const STALL_ATTEMPTS: u32 = 5;
const FIRST_PAUSE_MS: u64 = 200;
/// Pauses double up to this. Then they are a quarter of the outage so far, so that a repair is soon noticed.
const SHORT_PAUSE_MS: u64 = 3200;
const LONGEST_PAUSE_MS: u64 = 600_000;
/// How long an attempt may take to reach its receiver.
pub(super) const GRACE_MS: u64 = 30_000;
/// The longest `retryFor` of a request. Providers forget idempotency keys after a day.
pub(super) const REQUEST_RETRY_LIMIT_MS: u64 = 12 * 3_600_000;

/// Whether a callee has failed with this code on purpose.
pub(crate) fn is_decided(code: Code) -> bool {
    use Code::{Cancelled, Duplicate, GuestError, Killed, TaskEnded, TaskExists, UnknownTask};
    matches!(
        code,
        GuestError | Duplicate | TaskExists | TaskEnded | UnknownTask | Cancelled | Killed
    )
}

/// What a task gets instead of a failure that cannot be repeated.
pub(crate) fn partly_applied(failure: &CallFailure) -> CallFailure {
    let detail =
        format!("the callee is not atomic, and may have done part of its work before it failed with {failure}");
    CallFailure {
        committed: failure.committed,
        ..CallFailure::before(Code::PartlyApplied, detail)
    }
}

/// Whether an operator can remove the reason why a step could not send a call or request. Any other is the task's own mistake.
pub(super) fn is_repairable(refusal: &TaskError) -> bool {
    use Code::{BadArguments, OriginNotAllowed, UnknownMethod, UnknownSecret, UnknownType};
    let is_missing = |code| {
        matches!(
            code,
            UnknownType | UnknownMethod | BadArguments | OriginNotAllowed | UnknownSecret
        )
    };
    &*refusal.code == "address_not_allowed"
        || Code::from_word(&refusal.code).is_some_and(|it| is_missing(it) || it.is_retryable())
}

#[derive(Deserialize)]
enum FetchResult {
    Ok {
        status: u16,
        #[serde(default)]
        headers: Vec<(String, String)>,
    },
    Err {
        code: String,
        message: String,
    },
}

/// The failure in a request's result if that is worth another attempt, with the pause that the server has asked for.
pub(super) fn failure_of_request(repeats: &Repeats, result: &[u8]) -> Option<(TaskError, u64)> {
    // Only the author knows whether the server honours the idempotency key, and says so with `retryFor`.
    let may_resend = repeats.until_ms.is_some();
    if !may_resend && result.starts_with(br#"{"Ok""#) {
        return None;
    }
    match serde_json::from_slice(result).ok()? {
        FetchResult::Ok { status, headers } => {
            let header = headers
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case("retry-after"));
            let seconds = header.and_then(|(_, value)| value.parse::<u64>().ok()).unwrap_or(0);
            let failure = TaskError::new(
                Code::RequestFailed.as_str(),
                format!("the server has responded with {status}"),
            );
            (may_resend && matches!(status, 408 | 429 | 500..)).then_some((failure, seconds.saturating_mul(1000)))
        }
        FetchResult::Err { code, message } => {
            let failure = TaskError::new(&code, message);
            (is_repairable(&failure) || may_resend && matches!(&*code, "connect_failed" | "timeout"))
                .then_some((failure, 0))
        }
    }
}

/// The attempts of a wait after one has failed, or `None` if the time for them is up.
pub(super) fn postponed(wait: &Wait, failure: &TaskError, least_pause_ms: u64, now_ms: u64) -> Option<Repeats> {
    let repeats = wait.repeats.as_deref().filter(|it| {
        it.until_ms
            .is_none_or(|until_ms| now_ms.saturating_add(least_pause_ms) < until_ms)
    })?;
    let longest_ms = (now_ms.saturating_sub(wait.since_ms) / 4).clamp(SHORT_PAUSE_MS, LONGEST_PAUSE_MS);
    let pause_ms = doubled(FIRST_PAUSE_MS, repeats.attempts.saturating_sub(1), longest_ms);
    let due_ms = now_ms + pause_ms.max(least_pause_ms);
    Some(Repeats {
        is_sent: false,
        is_undelivered: false,
        due_ms: Some(due_ms.min(repeats.until_ms.unwrap_or(u64::MAX))),
        failure: Some(TaskError::new(&failure.code, super::table::shortened(&failure.message))),
        ..repeats.clone()
    })
}

/// After this time no attempt may begin.
pub(super) fn deadline_ms(repeats: &Repeats) -> Option<u64> {
    repeats.until_ms.map(|until_ms| until_ms.saturating_add(GRACE_MS))
}

/// When a wait needs a step of its task, without having ended.
pub(super) fn due_ms(wait: &Wait) -> Option<u64> {
    let repeats = wait.repeats.as_ref()?;
    let expiry_ms = deadline_ms(repeats)
        .filter(|_| !repeats.is_sent)
        .map(|it| it.saturating_add(1));
    repeats.due_ms.or(expiry_ms)
}

/// Why a wait makes its task count as stalled, if it does.
pub(super) fn stall_of(wait: &Wait) -> Option<TaskError> {
    let repeats = wait.repeats.as_ref()?;
    let has_failed_often = repeats.attempts.saturating_sub(repeats.is_sent.into()) >= STALL_ATTEMPTS;
    let undelivered = || {
        TaskError::new(
            Code::Deadline.as_str(),
            "its callee does not take the call: see `granary status`",
        )
    };
    repeats
        .is_undelivered
        .then(undelivered)
        .or(repeats.failure.clone().filter(|_| has_failed_often))
}
