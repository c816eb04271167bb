//! A grain's schedules, pending messages and dead letters, and `/v1/dead-letters`.
//!
//! `args` is the sender's own text, so that numbers keep all their digits, or null for a caller who may not inspect the
//! type. The command line therefore prints these bodies verbatim, and the order of the fields is part of its output.

use serde_json::value::RawValue;

use crate::grains::GrainAddress;

reports! {
    pub struct DeadLetterPage<D = DeadLetter> {
        pub dead_letters: Vec<D>,
        pub next: Option<String>,
    }

    /// How many dead letters were retried or dropped.
    pub struct Resolved {
        pub count: u64,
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
    }
}
