//! The JSON documents of schedules, pending messages and dead letters.
//!
//! Arguments are shown as they were sent, so that numbers keep all their digits. They may hold anything of a grain's
//! state, so they are `null` for a caller who may not inspect the type.

use granary_api::effects::{self as body, Effects};
use granary_api::grains::GrainAddress;
use granary_core::id::{GrainName, GrainType};
use granary_core::identity::Identity;
use granary_core::system::{Attempted, CallState, DeadLetter, Details, Listing, Message, Repeat, Retry};
use granary_services::inspect::address;
use serde_json::value::{RawValue, to_raw_value};

use crate::access::Act;
use crate::api::Caller;

/// The `effects` field of a grain's status.
pub(super) fn listing(caller: &Caller, grain: &GrainName, listing: &Listing, details: &Details) -> Box<RawValue> {
    let schedules = listing.schedules.iter().map(|(name, schedule)| {
        let (every_ms, cron, zone) = match &schedule.repeat {
            Repeat::Never => (None, None, None),
            Repeat::Every(ms) => (Some(*ms), None, None),
            Repeat::Cron { expression, zone } => (None, Some(expression.to_string()), Some(zone.to_string())),
        };
        body::Schedule {
            name: name.to_string(),
            method: schedule.message.method.to_string(),
            next_ms: schedule.next_ms,
            every_ms,
            cron,
            zone,
            traps: schedule.traps,
            args: args(caller, &grain.kind, &schedule.message),
        }
    });
    let messages = listing.messages.iter().map(|(due_ms, message)| body::Message {
        r#type: message.target.kind.as_str().into(),
        key: message.target.key.as_str().into(),
        method: message.method.to_string(),
        request_id: message.request.to_string(),
        due_ms: *due_ms,
        args: args(caller, &grain.kind, message),
    });
    let attempted = |id: u64| {
        details
            .dead_calls
            .iter()
            .find(|(other, _)| *other == id)
            .map(|(_, it)| it)
    };
    let dead_letters = listing.dead_letters.iter();
    let requests = details.fetches.iter().map(|fetch| body::Request {
        id: fetch.number,
        origin: fetch.origin.to_string(),
        callback: fetch.callback.to_string(),
        started: fetch.is_claimed,
    });
    let topics = details.topics.iter().map(|topic| body::Topic {
        name: topic.name.to_string(),
        cursor: topic.head.to_string(),
        kept_events: topic.kept,
    });
    let effects = Effects {
        schedules: schedules.collect(),
        message_count: listing.message_count,
        messages: messages.collect(),
        dead_letter_count: listing.dead_letter_count,
        dead_letters: dead_letters
            .map(|(id, dead)| dead_letter(caller, *id, dead, attempted(*id)))
            .collect(),
        paused_since_ms: details.paused_ms,
        retry_count: details.retry_count,
        retries: details.retries.iter().map(|it| retry(caller, it)).collect(),
        request_count: details.fetch_count,
        requests: requests.collect(),
        topics: topics.collect(),
    };
    to_raw_value(&effects).expect("texts, numbers and checked JSON have a JSON form")
}

pub(super) fn dead_letter(
    caller: &Caller,
    id: u64,
    dead: &DeadLetter,
    attempted: Option<&Attempted>,
) -> body::DeadLetter {
    let (message, (sender, schedule, from_client)) = (&dead.message, origin(dead));
    body::DeadLetter {
        r#type: message.target.kind.as_str().into(),
        key: message.target.key.as_str().into(),
        method: message.method.to_string(),
        request_id: message.request.to_string(),
        id,
        sender,
        calls: attempted.map(calls),
        schedule,
        from_client,
        code: dead.code.to_string(),
        detail: dead.detail.to_string(),
        at_ms: dead.at_ms,
        args: args(caller, &message.target.kind, message),
    }
}

/// The fields `sender`, `schedule` and `from_client`.
fn origin(dead: &DeadLetter) -> (Option<GrainAddress>, Option<String>, bool) {
    match dead.caller() {
        Identity::Grain(sender) => (Some(address(&sender)), None, false),
        Identity::Schedule(name) => (None, Some(name.to_string()), false),
        Identity::Callback => (None, None, false),
        Identity::Service(_) | Identity::User(_) => (Some(address(&dead.message.target)), None, true),
    }
}

fn retry(caller: &Caller, Retry { last, attempted }: &Retry) -> body::Retry {
    let (sender, schedule, from_client) = origin(last);
    body::Retry {
        method: last.message.method.to_string(),
        sender,
        schedule,
        from_client,
        attempts: attempted.count,
        since_ms: attempted.since_ms,
        code: last.code.to_string(),
        detail: last.detail.to_string(),
        calls: calls(attempted),
        args: args(caller, &last.message.target.kind, &last.message),
    }
}

fn calls(attempted: &Attempted) -> Vec<body::Call> {
    let shown = attempted.record.calls.iter().filter_map(|call| {
        let (outcome, detail) = match &call.state {
            CallState::Open => return None,
            CallState::InDoubt(_) => ("in_doubt", None),
            CallState::Returned(_) => ("returned", None),
            CallState::Failed(failed) => ("failed", Some(failed.detail.to_string())),
            CallState::Overflow => ("more", None),
        };
        Some(body::Call {
            r#type: call.callee.kind.as_str().into(),
            key: call.callee.key.as_str().into(),
            method: call.method.to_string(),
            depth: call.depth,
            outcome: outcome.to_owned(),
            detail,
            handled: call.handled.is_some(),
        })
    });
    shown.collect()
}

/// `owner` is the type of the grain that stores the message.
fn args(caller: &Caller, owner: &GrainType, message: &Message) -> Option<Box<RawValue>> {
    let args = serde_json::from_slice(&message.args).ok();
    args.filter(|_| caller.rights.allow(Act::Inspect(owner)))
}
