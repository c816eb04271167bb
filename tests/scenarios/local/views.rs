//! Turns the engine's replies into what a host's HTTP API would show of them.

use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Committed};
use granary_core::identity::Identity;
use granary_core::system::{self, Attempted, CallState, Details, Listing};
use serde_json::Value;

use crate::world::{DeadLetter, Effects, Failure, Reply};

pub(super) fn reply(result: Result<Vec<u8>, CallFailure>) -> Reply {
    result.map(|value| parse(&value)).map_err(|failure| Failure {
        status: failure.status.unwrap_or(failure.code.status()),
        code: failure.code.as_str().to_owned(),
        committed: failure.committed.as_str().to_owned(),
        retryable: failure.code.is_retryable() && failure.committed != Committed::Yes,
        error: failure.error.as_deref().map_or(Value::Null, parse),
        detail: failure.detail,
    })
}

pub(super) fn effects((listing, details): (Listing, Details)) -> Effects {
    let attempts = BTreeMap::from_iter(details.dead_calls);
    let dead_letters = listing.dead_letters.iter();
    Effects {
        schedules: Vec::from_iter(listing.schedules.iter().map(|(_, it)| parse(&it.message.args))),
        message_count: listing.message_count,
        messages: Vec::from_iter(listing.messages.iter().map(|(_, it)| parse(&it.args))),
        request_count: details.fetch_count,
        dead_letters: Vec::from_iter(dead_letters.map(|(id, it)| dead_letter(*id, it, attempts.get(id)))),
    }
}

fn dead_letter(id: u64, letter: &system::DeadLetter, attempted: Option<&Attempted>) -> DeadLetter {
    let (sender, schedule) = match letter.caller() {
        Identity::Grain(sender) => (Some(sender.to_string()), None),
        Identity::Schedule(name) => (None, Some(name.to_string())),
        _ => (None, None),
    };
    let states = attempted.iter().flat_map(|it| &it.record.calls).map(|call| &call.state);
    let ended = states.filter(|state| !matches!(state, CallState::Open));
    DeadLetter {
        id,
        code: letter.code.to_string(),
        detail: letter.detail.to_string(),
        schedule,
        sender,
        failed_calls: ended.map(|state| matches!(state, CallState::Failed(_))).collect(),
    }
}

/// A listing has no arguments for the replies and cancellations of tasks.
fn parse(json: &[u8]) -> Value {
    if json.is_empty() {
        return Value::Null;
    }
    serde_json::from_slice(json).unwrap()
}
