//! How a call can fail, in the words that callers see: the codes of problem documents and of guests' call errors.

pub mod attempts;
pub mod pipelining;
mod traps;

use std::fmt;

use crate::codec::serde_as_text;
use crate::system::{Aftermath, RecordedError};

/// Starts the message of a failure that a method propagated after its turn committed. The guest interface has no field
/// for [`Committed`], so the SDKs recognize such a failure by this prefix. It must never change.
pub const PROPAGATED: &str = "a call made by the method failed: ";
/// For guests, starts the message of a [`Code::GuestError`] whose turn was rolled back.
pub const ROLLED_BACK: &str = "the callee was rolled back: ";

/// Bytes of a request's body, unless the operator has chosen another limit.
pub const BODY_LIMIT: usize = 8 << 20;
/// Bytes of a turn's result.
pub const REPLY_LIMIT: usize = 8 << 20;
/// What an HTTP handler's result may have beyond the limit on bodies, so that the largest request fits with any headers.
pub const RESPONSE_HEAD_BYTES: usize = 256 << 10;

/// Whether a call's effect on its grain lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// The effect lasts.
    Yes,
    /// Nothing was changed.
    No,
    /// The effect may last or not; a retry under the same idempotency key finds out.
    Unknown,
}

impl Committed {
    /// The word in a problem document.
    pub fn as_str(self) -> &'static str {
        match self {
            Committed::Yes => "yes",
            Committed::No => "no",
            Committed::Unknown => "unknown",
        }
    }
}

/// How sure a reply is: a grain type's choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The reply leaves when its commit is durable.
    #[default]
    Committed,
    /// The reply leaves at once; its commit is durable within 100 ms.
    Relaxed,
    /// Memory only; kept by evictions and planned restarts, not by a crash.
    Volatile,
}

impl Durability {
    /// The word in descriptions and reply headers.
    pub fn as_str(self) -> &'static str {
        match self {
            Durability::Committed => "committed",
            Durability::Relaxed => "relaxed",
            Durability::Volatile => "volatile",
        }
    }

    /// The durability that `word` names.
    pub fn from_word(word: &str) -> Option<Durability> {
        [Durability::Committed, Durability::Relaxed, Durability::Volatile]
            .into_iter()
            .find(|d| d.as_str() == word)
    }
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $word:literal, $status:literal, retry $retry:literal;)*) => {
        /// Why a call failed. The word is the `code` of problem documents; callers may rely on it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($(#[$doc])* $name,)*
        }

        impl Code {
            /// All codes, for documentation and tests.
            pub const ALL: &[Code] = &[$(Code::$name,)*];

            /// The word that callers see.
            pub fn as_str(self) -> &'static str {
                match self { $(Code::$name => $word,)* }
            }

            /// The HTTP status.
            pub fn status(self) -> u16 {
                match self { $(Code::$name => $status,)* }
            }

            /// Whether the same request may succeed later without anybody changing anything.
            pub fn is_retryable(self) -> bool {
                match self { $(Code::$name => $retry,)* }
            }

            /// The code that `word` names.
            pub fn from_word(word: &str) -> Option<Code> {
                match word { $($word => Some(Code::$name),)* _ => None }
            }
        }
    };
}

codes! {
    /// Arguments, key, header or body are not what the method takes.
    BadArguments = "bad_arguments", 400, retry false;
    /// A message's target has an empty or oversized key.
    BadKey = "bad_key", 400, retry false;
    /// A schedule's name, time, interval, cron expression or time zone is invalid.
    BadSchedule = "bad_schedule", 400, retry false;
    /// The type does not declare the topic, or the grain has as many topics as it may.
    BadTopic = "bad_topic", 400, retry false;
    /// The text is not a cursor of an event stream.
    BadCursor = "bad_cursor", 400, retry false;
    /// A guest's outgoing HTTP request is invalid.
    BadRequest = "bad_request", 400, retry false;
    /// The request carries no token where one is needed.
    Unauthenticated = "unauthenticated", 401, retry false;
    /// The token, the origin or the host name isn't allowed.
    Forbidden = "forbidden", 403, retry false;
    /// Only grains may call this method.
    InternalMethod = "internal_method", 403, retry false;
    /// No module of this type is deployed.
    UnknownType = "unknown_type", 404, retry false;
    /// The type has no such method.
    UnknownMethod = "unknown_method", 404, retry false;
    /// The grain has no such task, or none that could get a signal.
    UnknownTask = "unknown_task", 404, retry false;
    /// The type has no row, or no such index.
    UnknownIndex = "unknown_index", 404, retry false;
    /// There is nothing at this path.
    NotFound = "not_found", 404, retry false;
    /// GET on a method that writes, or a verb that the path doesn't have.
    ReadOnlyVerb = "read_only_verb", 405, retry false;
    /// The request came too slowly.
    SlowClient = "slow_client", 408, retry true;
    /// A call with the same idempotency key is at work.
    InProgress = "idempotency_in_progress", 409, retry true;
    /// The module offers less than the one before, whose callers may fail. `error` lists the differences.
    BreakingChange = "breaking_change", 409, retry false;
    /// Messages and schedules need a turn that commits, and a cluster whose hosts all support them.
    EffectNotAllowed = "effect_not_allowed", 409, retry false;
    /// The operator has not allowed the origin of a guest's HTTP request.
    OriginNotAllowed = "origin_not_allowed", 409, retry false;
    /// A guest's HTTP request names a secret that does not exist, or is for another origin.
    UnknownSecret = "unknown_secret", 409, retry false;
    /// The grain has as many schedules as it may.
    TooManySchedules = "too_many_schedules", 409, retry false;
    /// A retry of a message, schedule or callback was stopped, because it could have repeated a call that took effect.
    PartlyApplied = "partly_applied", 409, retry false;
    /// The key of a workflow is in use, with another method or other arguments.
    TaskExists = "task_exists", 409, retry false;
    /// A signal has come after the end of its workflow. Its method has not run.
    TaskEnded = "task_ended", 409, retry false;
    /// Another grain has a value of a unique index. The turn was undone.
    Duplicate = "duplicate", 409, retry false;
    /// The task was cancelled.
    Cancelled = "cancelled", 409, retry false;
    /// The task was ended without running its code: by an operator, or with its grain's state.
    Killed = "killed", 409, retry false;
    /// A waiting task keeps the grain on its revision.
    HeldBack = "held_back", 409, retry false;
    /// There is no earlier revision to go back to.
    NoRevision = "no_revision", 409, retry false;
    /// Earlier states need an archive, and the host has none.
    NoArchive = "no_archive", 409, retry false;
    /// The call took place earlier under the same idempotency key, but its reply was too long to be kept.
    ReplyNotKept = "reply_not_kept", 410, retry false;
    /// The grain does not meet the condition in `if-match`.
    PreconditionFailed = "precondition_failed", 412, retry false;
    /// A body, argument, reply or module exceeds its limit.
    TooLarge = "too_large", 413, retry false;
    /// The request is for another host, whose address this one may have taken over.
    WrongHost = "wrong_host", 421, retry false;
    /// The module can't be hosted; the detail names the construct.
    BadModule = "bad_module", 422, retry false;
    /// The grain's state could not be upgraded to its type's current revision. The grain stays on its own revision, and
    /// serves.
    UpgradeFailed = "upgrade_failed", 422, retry false;
    /// The guest's own error.
    GuestError = "guest_error", 422, retry false;
    /// The idempotency key was used with another method or other arguments.
    IdempotencyMismatch = "idempotency_mismatch", 422, retry false;
    /// The grain's mailbox is full.
    MailboxFull = "mailbox_full", 429, retry true;
    /// The grain keeps as many replies to calls with an idempotency key as it may: the call wasn't begun.
    IdempotencyFull = "idempotency_full", 429, retry true;
    /// The grain has as many pending messages as it may.
    OutboxFull = "outbox_full", 429, retry true;
    /// The grain has as many tasks or unread signals as it may.
    TooManyTasks = "too_many_tasks", 429, retry true;
    /// The caller has used up its share.
    Quota = "quota", 429, retry true;
    /// The guest trapped; its grain is as it was before the call.
    Trap = "trap", 500, retry false;
    /// The turn used more processor time than it may.
    TurnTimeout = "turn_timeout", 500, retry false;
    /// The grain's memory would have grown past its limit.
    MemoryLimit = "memory_limit", 500, retry false;
    /// The row method has failed, or its result cannot be indexed. The turn was undone.
    BadRow = "bad_row", 500, retry false;
    /// The host itself failed: a fault of ours or damaged storage.
    Internal = "internal", 500, retry false;
    /// The contract names this; it isn't built yet.
    NotImplemented = "not_implemented", 501, retry false;
    /// A called grain's reply doesn't fit the calling method, and the caller passes that on.
    BadReply = "bad_reply", 502, retry false;
    /// A task has ended with the failure of an outgoing HTTP request, whose code begins the detail.
    RequestFailed = "request_failed", 502, retry false;
    /// The host is at a limit, or stops.
    Overloaded = "overloaded", 503, retry true;
    /// Too few replicas can be reached.
    NoQuorum = "no_quorum", 503, retry true;
    /// A lookup may lack rows. `error` says why.
    Incomplete = "incomplete", 503, retry true;
    /// The grain's activation on this host is over; the grain is on another host, or will be.
    Moved = "moved", 503, retry true;
    /// The deadline passed.
    Deadline = "deadline", 504, retry true;
    /// Free disk space is below the reserve.
    DiskReserve = "disk_reserve", 507, retry true;
    /// The calls wait for each other in a circle.
    Deadlock = "deadlock", 508, retry true;
    /// Calls of calls are nested deeper than they may be.
    ChainTooDeep = "chain_too_deep", 508, retry false;
    /// The grain has too many blobs or pending uploads, or they would exceed its quota of bytes.
    BlobQuota = "blob_quota", 413, retry false;
}

impl Code {
    /// Whether compiled guests conclude from this code that the call had no effect. Every released SDK embeds this
    /// list or a part of it, and treats any other code as in doubt.
    pub fn means_no_effect_to_guests(self) -> bool {
        use Code::*;
        matches!(
            self,
            BadArguments
                | BadCursor
                | BadRow
                | ChainTooDeep
                | Deadlock
                | DiskReserve
                | Duplicate
                | Incomplete
                | UnknownIndex
                | Forbidden
                | GuestError
                | IdempotencyFull
                | IdempotencyMismatch
                | MailboxFull
                | MemoryLimit
                | NoQuorum
                | NotImplemented
                | Overloaded
                | Quota
                | ReadOnlyVerb
                | Trap
                | TurnTimeout
                | Unauthenticated
                | UnknownMethod
                | UnknownType
        )
    }

    /// Whether the request itself is at fault, so that an identical one cannot have been accepted earlier.
    fn is_invalid_request(self) -> bool {
        use Code::*;
        matches!(
            self,
            BadArguments
                | ChainTooDeep
                | InternalMethod
                | NotFound
                | ReadOnlyVerb
                | TooLarge
                | UnknownMethod
                | UnknownType
        )
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

// A newer host may send words that this release does not know.
serde_as_text!(Code, |word| Ok(Code::from_word(word).unwrap_or(Code::Internal)));
serde_as_text!(Durability, |word| Ok(Durability::from_word(word).unwrap_or_default()));

/// A failed call, as its caller hears of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {detail}")]
pub struct CallFailure {
    /// The kind of failure.
    pub code: Code,
    /// For a person: what would have been right. No internals.
    pub detail: String,
    /// Whether the call's effect on its grain lasts.
    pub committed: Committed,
    /// [`Code::GuestError`]: the guest's error value, UTF-8 JSON.
    pub error: Option<Vec<u8>>,
    /// [`Code::GuestError`]: the HTTP status that the guest chose.
    pub status: Option<u16>,
    /// Set only for a caller that keeps a record of its calls.
    pub aftermath: Option<Box<Aftermath>>,
}

impl CallFailure {
    /// The failure of a call that changed nothing.
    pub fn before(code: Code, detail: impl Into<String>) -> CallFailure {
        CallFailure {
            code,
            detail: detail.into(),
            committed: Committed::No,
            error: None,
            status: None,
            aftermath: None,
        }
    }

    /// The failure of a keyed write that was refused before its grain looked for a stored reply. The request may be a
    /// repeat, and the refusal says nothing about the original.
    pub fn of_a_repeat(self) -> CallFailure {
        if self.code.is_invalid_request() {
            self
        } else {
            self.in_doubt()
        }
    }

    /// The same failure, given that an earlier attempt may have committed.
    pub fn in_doubt(self) -> CallFailure {
        match (self.committed, self.code) {
            (Committed::Yes | Committed::Unknown, _) => self,
            (Committed::No, Code::Deadline) if self == CallFailure::deadline(Committed::No) => {
                CallFailure::deadline(Committed::Unknown)
            }
            (Committed::No, _) => CallFailure {
                detail: format!("{}; an earlier attempt may have committed", self.detail),
                committed: Committed::Unknown,
                ..self
            },
        }
    }

    /// Whether a method has passed on the failure of one of its calls.
    pub fn is_propagated(&self) -> bool {
        !self.split_propagated().0.is_empty()
    }

    /// Splits the detail into its [`PROPAGATED`] prefixes and the message of the call that failed first.
    fn split_propagated(&self) -> (&str, &str) {
        let message = self.detail.trim_start_matches(PROPAGATED);
        self.detail.split_at(self.detail.len() - message.len())
    }

    /// The failure as a calling guest gets it. Guests derive [`Committed`] from the code and the prefixes [`PROPAGATED`]
    /// and [`ROLLED_BACK`]. `is_write` is whether the callee's method may change its grain.
    pub fn for_guest(mut self, is_write: bool) -> CallFailure {
        if self.code == Code::GuestError {
            // The callee may have copied the message of its own callee.
            self.detail = self.detail.trim_start_matches(ROLLED_BACK).to_owned();
        }
        let failure = self.with_evident_doubt();
        // A read method propagates failures too, but commits nothing.
        let (_, message) = failure.split_propagated();
        let detail = match failure.committed {
            Committed::Yes => return failure,
            Committed::No if failure.code == Code::GuestError && is_write => format!("{ROLLED_BACK}{message}"),
            Committed::No | Committed::Unknown => message.to_owned(),
        };
        CallFailure { detail, ..failure }
    }

    /// Gives an unknown outcome a code that guests take for one. That is `deadline` rather than a new code: stored
    /// modules know no other.
    pub fn with_evident_doubt(self) -> CallFailure {
        if self.committed != Committed::Unknown || !self.code.means_no_effect_to_guests() {
            return self;
        }
        CallFailure {
            code: Code::Deadline,
            detail: format!("the outcome is unknown after {self}"),
            ..self
        }
    }

    /// The failure of a request that reached an ended or ending activation: the request didn't run.
    pub fn moved() -> CallFailure {
        CallFailure::before(Code::Moved, "the grain is active on another host: retry the request")
    }

    /// The failure of a call that waits while the host stops. A retry shows the call's effect.
    pub fn stopped() -> CallFailure {
        CallFailure {
            committed: Committed::Unknown,
            ..CallFailure::before(Code::Overloaded, "the host is shutting down: retry after it restarts")
        }
    }

    /// The failure of a call whose deadline passed: before the turn if [`Committed::No`], else maybe during it.
    pub fn deadline(committed: Committed) -> CallFailure {
        let detail = match committed {
            Committed::No => "the deadline passed before the turn started; nothing was changed",
            _ => {
                "the deadline passed, but the turn may still commit: retry with the same idempotency-key \
                 to get the outcome"
            }
        };
        CallFailure {
            code: Code::Deadline,
            detail: detail.into(),
            committed,
            error: None,
            status: None,
            aftermath: None,
        }
    }
}

impl From<&CallFailure> for RecordedError {
    fn from(failure: &CallFailure) -> RecordedError {
        RecordedError {
            code: failure.code.as_str().into(),
            detail: failure.detail[..].into(),
            error: failure.error.as_deref().map(Box::from),
            status: failure.status.map(u32::from),
        }
    }
}

impl RecordedError {
    /// The failure that was recorded.
    pub fn to_failure(&self, committed: Committed) -> CallFailure {
        CallFailure {
            committed,
            error: self.error.as_deref().map(Vec::from),
            status: self.status.and_then(|status| status.try_into().ok()),
            ..CallFailure::before(Code::from_word(&self.code).unwrap_or(Code::Internal), &*self.detail)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_read_back_and_statuses_are_errors() {
        for code in Code::ALL {
            assert_eq!(Code::from_word(code.as_str()), Some(*code));
            assert!((400..600).contains(&code.status()));
        }
        assert_eq!(Code::from_word("ok"), None);
    }

    #[test]
    fn a_repeat_that_was_refused_early_says_nothing_of_the_first_call() {
        let told = |code| CallFailure::before(code, "").of_a_repeat().committed;
        for code in [
            Code::Deadline,
            Code::InProgress,
            Code::MailboxFull,
            Code::Moved,
            Code::NoQuorum,
            Code::Overloaded,
        ] {
            assert_eq!(told(code), Committed::Unknown, "{code}");
        }
        for code in [Code::Deadlock, Code::DiskReserve, Code::Internal, Code::Forbidden] {
            assert_eq!(told(code), Committed::Unknown, "{code}");
        }
        for code in [Code::BadArguments, Code::UnknownType] {
            assert_eq!(told(code), Committed::No, "{code}");
        }
    }

    #[test]
    fn guests_get_an_unknown_outcome_as_a_deadline_that_names_the_cause() {
        let refused = CallFailure::before(Code::NoQuorum, "two replicas are down");
        assert_eq!(refused.clone().for_guest(true), refused);
        let unknown = refused.in_doubt().for_guest(true);
        assert_eq!(unknown.code, Code::Deadline);
        assert!(unknown.detail.contains("no_quorum: two replicas are down"), "{unknown}");
    }

    #[test]
    fn every_sdk_derives_the_outcome_from_the_same_codes_and_prefix() {
        for sdk in [
            include_str!("../../../guest-sdk/src/error.rs"),
            include_str!("../../../guest-sdk/c/granary.h"),
            include_str!("../../../guest-sdk/go/granary.go"),
            include_str!("../../../guest-sdk/zig/granary.zig"),
            include_str!("../../../guest-sdk/assemblyscript/granary.ts"),
        ] {
            assert!(sdk.contains(&format!("\"{PROPAGATED}\"")));
            assert!(sdk.contains(&format!("\"{ROLLED_BACK}\"")));
            let (_, list) = sdk.split_once("Codes of calls whose turn").unwrap();
            let (_, list) = list.split_once('"').unwrap();
            let list = list.split([';', '}']).next().unwrap();
            let words: Vec<&str> = list.split(['"', ' ']).collect();
            // Only clients are refused with `internal_method`, so it does not matter how a guest would read it.
            let is_listed = |code: &&Code| ![Code::GuestError, Code::InternalMethod].contains(code);
            for code in Code::ALL.iter().filter(is_listed) {
                assert_eq!(
                    words.contains(&code.as_str()),
                    code.means_no_effect_to_guests(),
                    "{code}"
                );
            }
        }
    }

    #[test]
    fn a_guest_can_tell_what_became_of_a_callee_that_returned_an_error() {
        let told = |committed, is_write, detail: &str| {
            let failure = CallFailure {
                committed,
                ..CallFailure::before(Code::GuestError, detail)
            };
            failure.for_guest(is_write).to_string()
        };
        for detail in ["no", "the callee was rolled back: no"] {
            assert_eq!(told(Committed::Yes, true, detail), "guest_error: no");
            assert_eq!(told(Committed::No, false, detail), "guest_error: no");
            assert_eq!(
                told(Committed::No, true, detail),
                "guest_error: the callee was rolled back: no"
            );
            assert_eq!(
                told(Committed::Unknown, true, detail),
                "deadline: the outcome is unknown after guest_error: no"
            );
        }
    }

    #[test]
    fn only_a_committed_failure_reaches_guests_as_propagated() {
        let of_a_read = CallFailure::before(Code::Trap, format!("{PROPAGATED}it fell"));
        let of_a_write = CallFailure {
            committed: Committed::Yes,
            ..of_a_read.clone()
        };
        assert_eq!(of_a_read.for_guest(false).detail, "it fell");
        assert_eq!(
            of_a_write.for_guest(true).detail,
            "a call made by the method failed: it fell"
        );
    }
}
