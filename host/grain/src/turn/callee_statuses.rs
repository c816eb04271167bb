//! Keeps the HTTP status of a callee's error when the caller passes that error on.
//!
//! `calls.call-error` carries no status, so a guest that does not know the callee's error type returns the error without
//! one. The host remembers the status by the error's message and restores it at the end of the turn.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code, PROPAGATED, ROLLED_BACK};
use granary_core::reply_table::Outcome;

use crate::turn::TurnEnd;

/// How the Rust SDK serializes a callee's error inside a `#[from]` variant. Quotes in JSON strings are escaped, so no
/// text matches it.
const WRAPPED: &[u8] = br#""Guest":{"value":"#;

/// The statuses of the errors that one turn's callees returned, by the hash of the message. There is at most one entry
/// for each call of the turn.
#[derive(Default)]
pub(super) struct CalleeStatuses(BTreeMap<[u8; 32], u16>);

impl CalleeStatuses {
    pub(super) fn note<'a>(&mut self, failures: impl Iterator<Item = &'a CallFailure>) {
        for failure in failures {
            if failure.code == Code::GuestError {
                match failure.status {
                    Some(status) => self.0.insert(key(&failure.detail), status),
                    None => self.0.remove(&key(&failure.detail)),
                };
            }
        }
    }

    /// Gives a passed-on error without a status the one that its callee chose.
    pub(super) fn restore(&self, mut end: TurnEnd) -> TurnEnd {
        let TurnEnd::Done(outcome) = &mut end else { return end };
        let (message, status) = match outcome {
            Outcome::PassedOn {
                code: Code::GuestError,
                message,
                status,
                ..
            } => (message, status),
            Outcome::GuestError {
                error: Some(error),
                message,
                status,
            } if error.windows(WRAPPED.len()).any(|part| part == WRAPPED) => (message, status),
            _ => return end,
        };
        *status = status.or_else(|| self.0.get(&key(message)).copied());
        end
    }
}

fn key(message: &str) -> [u8; 32] {
    // Some SDKs remove the second prefix.
    let message = message.trim_start_matches(PROPAGATED).trim_start_matches(ROLLED_BACK);
    blake3::hash(message.as_bytes()).into()
}
