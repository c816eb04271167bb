//! The JSON documents of schedules, pending messages and dead letters.
//!
//! Arguments are shown as they were sent, so that numbers keep all their digits. They may hold anything of a grain's
//! state, so they are `null` for a caller who may not inspect the type.

use granary_api::effects::{self as body, Effects};
use granary_api::grains::GrainAddress;
use granary_core::id::{GrainName, GrainType};
use granary_core::system::{DeadLetter, Listing, Message, Repeat};
use serde_json::value::{RawValue, to_raw_value};

use crate::access::Act;
use crate::api::Caller;

/// The `effects` field of a grain's status.
pub(super) fn listing(caller: &Caller, grain: &GrainName, listing: &Listing) -> Box<RawValue> {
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
    let dead_letters = listing.dead_letters.iter();
    let effects = Effects {
        schedules: schedules.collect(),
        message_count: listing.message_count,
        messages: messages.collect(),
        dead_letter_count: listing.dead_letter_count,
        dead_letters: dead_letters.map(|(id, dead)| dead_letter(caller, *id, dead)).collect(),
    };
    to_raw_value(&effects).expect("texts, numbers and checked JSON have a JSON form")
}

pub(super) fn dead_letter(caller: &Caller, id: u64, dead: &DeadLetter) -> body::DeadLetter {
    let message = &dead.message;
    body::DeadLetter {
        r#type: message.target.kind.as_str().into(),
        key: message.target.key.as_str().into(),
        method: message.method.to_string(),
        request_id: message.request.to_string(),
        id,
        sender: dead.sender.as_ref().map(|sender| GrainAddress {
            r#type: sender.kind.as_str().into(),
            key: sender.key.as_str().into(),
        }),
        schedule: dead.schedule.as_deref().map(str::to_owned),
        code: dead.code.to_string(),
        detail: dead.detail.to_string(),
        at_ms: dead.at_ms,
        args: args(caller, &message.target.kind, message),
    }
}

/// `owner` is the type of the grain that stores the message.
fn args(caller: &Caller, owner: &GrainType, message: &Message) -> Option<Box<RawValue>> {
    let args = serde_json::from_slice(&message.args).ok();
    args.filter(|_| caller.rights.allow(Act::Inspect(owner)))
}
