//! A grain's schedules, pending messages and dead letters, `/v1/dead-letters` and `/v1/deliveries`.
//!
//! `args` is the sender's own text, so that numbers keep all their digits, or null for a caller who may not inspect the
//! type. The command line therefore prints these bodies verbatim, and the order of the fields is part of its output.

use serde_json::value::RawValue;

use crate::grains::GrainAddress;
use crate::states::GrainFailure;

reports! {
    pub struct DeadLetterPage<D = DeadLetter> {
        pub dead_letters: Vec<D>,
        pub next: Option<String>,
    }

    /// How many dead letters were retried or dropped.
    pub struct Resolved {
        pub count: u64,
        /// Those that a retry has left because they are partly applied, or a drop because they are paused tasks.
        pub skipped: u64,
    }

    /// The same for one page of a type's grains.
    pub struct ResolvedPage {
        pub count: u64,
        pub skipped: u64,
        pub failures: Vec<GrainFailure>,
        pub next: Option<String>,
    }

    pub struct Paused {
        pub paused: bool,
        pub was_paused: bool,
    }

    pub struct DroppedMessages {
        pub count: u64,
    }

    pub struct StuckWork {
        /// Counted up to 100.
        pub dead_letter_grains: u64,
        pub more_dead_letter_grains: bool,
        /// The oldest first.
        pub backlogs: Vec<Backlog>,
        /// The hosts whose backlogs are missing.
        pub silent: Vec<String>,
    }
}

responses! {
    /// The lists may be shorter than their counts.
    pub struct Effects {
        pub schedules: Vec<Schedule>,
        pub message_count: u64,
        pub messages: Vec<Message>,
        pub dead_letter_count: u64,
        pub dead_letters: Vec<DeadLetter>,
        pub paused_since_ms: Option<u64>,
        pub retry_count: u64,
        pub retries: Vec<Retry>,
        pub request_count: u64,
        pub requests: Vec<Request>,
        pub topics: Vec<Topic>,
    }

    /// A message, schedule or callback that waits for another attempt.
    pub struct Retry {
        pub attempts: u32,
        pub calls: Vec<Call>,
        pub code: String,
        pub detail: String,
        pub method: String,
        pub schedule: Option<String>,
        pub sender: Option<GrainAddress>,
        pub since_ms: u64,
        pub args: Option<Box<RawValue>>,
        pub from_client: bool,
    }

    /// A call that failed attempts have made, and that has changed its callee or may have.
    pub struct Call {
        /// 0 for a call of the turn itself, 1 for a call of its callee, and so on.
        pub depth: u32,
        pub key: String,
        pub method: String,
        /// `returned`, `failed`, `in_doubt`, or `more` for this call and others that are not listed.
        pub outcome: String,
        pub r#type: String,
        /// For `failed`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub detail: Option<String>,
        /// Whether the turn has answered the call's failure with a fallback or a compensation.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub handled: bool,
    }

    /// A pending HTTP request.
    pub struct Request {
        pub callback: String,
        pub id: u64,
        pub origin: String,
        pub started: bool,
    }

    pub struct Topic {
        pub cursor: String,
        pub kept_events: u64,
        pub name: String,
    }

    /// Work that has been waiting for long.
    pub struct Backlog {
        pub age_ms: u64,
        /// `messages`, which have a `sender`; `wakeups`, which have no `key`; `retry` or `paused`.
        pub cause: String,
        pub key: Option<String>,
        pub sender: Option<GrainAddress>,
        pub r#type: String,
    }

    pub struct Schedule {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cron: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub every_ms: Option<u64>,
        pub method: String,
        pub name: String,
        pub next_ms: u64,
        pub traps: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub zone: Option<String>,
        pub args: Option<Box<RawValue>>,
    }

    pub struct Message {
        /// Null unless the message is delayed.
        pub due_ms: Option<u64>,
        pub key: String,
        pub method: String,
        pub request_id: String,
        pub r#type: String,
        pub args: Option<Box<RawValue>>,
    }

    pub struct DeadLetter {
        pub at_ms: u64,
        /// Null unless the attempts have kept a record.
        pub calls: Option<Vec<Call>>,
        pub code: String,
        pub detail: String,
        pub id: u64,
        pub key: String,
        pub method: String,
        pub request_id: String,
        pub schedule: Option<String>,
        pub sender: Option<GrainAddress>,
        pub r#type: String,
        pub args: Option<Box<RawValue>>,
        /// If so, `sender` is the receiver itself.
        pub from_client: bool,
    }
}
