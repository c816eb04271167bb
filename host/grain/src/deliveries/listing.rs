//! Builds the operator's view of a grain's effects.

use std::ops::Bound;
use std::sync::Arc;

use granary_core::system::{
    Attempted, CallRecord, CallState, DeadLetter, Details, FetchView, Listing, Message, RecordedCall, RecordedError,
    Retry, Schedule, TopicView,
};

use crate::ledger::Ledger;

/// Pending messages, and dead letters, in one listing.
pub(crate) const PAGE: usize = 100;
/// Bytes of arguments in one listing, so that it fits in a reply.
const ARGUMENT_BYTES: usize = 256 << 10;
/// Calls that are listed of one record.
const CALLS: usize = 32;
/// Characters that are listed of a recorded error.
const ERROR_CHARS: usize = 200;

/// Lists the grain's effects, with the dead letters whose ids are above `after`.
pub(crate) fn list(ledger: &Ledger, after: u64) -> Listing {
    let Some(state) = ledger.state() else {
        return Listing::default();
    };
    let mut room = ARGUMENT_BYTES;
    let mut shown = |message: &Arc<Message>| shown(message, &mut room);
    let acknowledged = ledger.lanes.acknowledged();
    let mut listing = Listing {
        message_count: state.pending_messages().saturating_sub(acknowledged.len()) as u64,
        dead_letter_count: state.dead_letters.len() as u64,
        ..Listing::default()
    };
    let dead_letters = state.dead_letters.range((Bound::Excluded(after), Bound::Unbounded));
    for (id, dead) in dead_letters.take(PAGE) {
        let mut dead = DeadLetter::clone(dead);
        dead.message = shown(&dead.message);
        listing.dead_letters.push((*id, dead));
    }
    for (name, schedule) in &state.schedules {
        let mut schedule = Schedule::clone(schedule);
        schedule.message = shown(&schedule.message);
        listing.schedules.push((name.clone(), schedule));
    }
    let pending = state.outbox.iter().filter(|(number, _)| !acknowledged.contains(number));
    let sendable = pending.map(|(_, message)| (None, message));
    let delayed = state
        .delayed
        .iter()
        .map(|((due_ms, _), message)| (Some(*due_ms), message));
    let first = sendable.chain(delayed).take(PAGE);
    listing.messages = first.map(|(due_ms, message)| (due_ms, shown(message))).collect();
    listing
}

/// The details that go with [`Ledger::listing`].
pub(crate) fn details(ledger: &Ledger, after: u64) -> Details {
    let Some(state) = ledger.state() else {
        return Details::default();
    };
    let mut room = ARGUMENT_BYTES;
    let retries = state.retries.values().take(PAGE).map(|retry| Retry {
        last: DeadLetter {
            message: shown(&retry.last.message, &mut room),
            ..retry.last.clone()
        },
        attempted: summary(&retry.attempted),
    });
    let dead_calls = state.dead_calls.range((Bound::Excluded(after), Bound::Unbounded));
    let fetches = state.fetches.iter().take(PAGE).map(|(number, fetch)| FetchView {
        number: *number,
        origin: fetch.origin.clone(),
        callback: fetch.callback.method.clone(),
        is_claimed: state.fetch_progress.contains_key(number),
    });
    let topics = state.topics.rings.iter().map(|(name, ring)| TopicView {
        name: name.clone(),
        head: ring.head.unwrap_or_default(),
        kept: ring.events.len() as u64,
    });
    Details {
        paused_ms: state.paused_ms,
        retry_count: state.retries.len() as u64,
        retries: retries.collect(),
        dead_calls: dead_calls.take(PAGE).map(|(id, it)| (*id, summary(it))).collect(),
        fetch_count: state.fetches.len() as u64,
        fetches: fetches.collect(),
        topics: topics.collect(),
    }
}

/// A message with its arguments if they fit into `room`, and otherwise without them.
pub(crate) fn shown(message: &Arc<Message>, room: &mut usize) -> Arc<Message> {
    // The arguments of a reply are not JSON.
    if let Some(left) = room.checked_sub(message.args.len()).filter(|_| !message.is_internal()) {
        *room = left;
        return message.clone();
    }
    without_arguments(message)
}

pub(crate) fn without_arguments(message: &Message) -> Arc<Message> {
    Arc::new(Message {
        target: message.target.clone(),
        method: message.method.clone(),
        args: Box::default(),
        // A user's claims can be as long as arguments, and a listing says only that the caller was a client.
        on_behalf_of: (message.on_behalf_of.as_ref()).map(|caller| match caller.user() {
            Some(_) => Arc::default(),
            None => caller.clone(),
        }),
        attempt: None,
        ..*message
    })
}

/// The calls with an effect, without their replies. If there are too many, the last one stands for the rest.
pub(crate) fn summary(attempted: &Attempted) -> Attempted {
    let effects = attempted.record.calls.iter().filter(|call| call.has_effect());
    let calls = effects.take(CALLS + 1).enumerate().map(|(index, call)| RecordedCall {
        callee: call.callee.clone(),
        method: call.method.clone(),
        state: match &call.state {
            _ if index == CALLS => CallState::Overflow,
            CallState::Returned(_) => CallState::Returned(None),
            CallState::Failed(failed) => CallState::Failed(Arc::new(RecordedError {
                code: failed.code.clone(),
                detail: failed.detail.chars().take(ERROR_CHARS).collect::<String>().into(),
                error: None,
                status: failed.status,
            })),
            state => state.clone(),
        },
        handled: call.handled.as_ref().map(|handled| handled.code_only()),
        ..*call
    });
    let record = CallRecord {
        calls: calls.collect(),
        is_forced: attempted.record.is_forced,
    };
    Attempted {
        record: Arc::new(record),
        ..*attempted
    }
}
