//! The JSON documents of schedules, pending messages and dead letters.
//!
//! Arguments are shown as they were sent, so that numbers keep all their digits. They may hold anything of a grain's
//! state, so they are `null` for a caller who may not inspect the type.

use granary_core::id::{GrainName, GrainType};
use granary_core::system::{DeadLetter, Listing, Message};
use granary_runtime::activation::schedule_json;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::access::Act;
use crate::api::Caller;

/// Some fields, and a message's arguments.
#[derive(Serialize)]
pub(super) struct Entry<'a> {
    #[serde(flatten)]
    fields: Value,
    args: Option<&'a RawValue>,
}

#[derive(Serialize)]
struct Effects<'a> {
    schedules: Vec<Entry<'a>>,
    message_count: u64,
    messages: Vec<Entry<'a>>,
    dead_letter_count: u64,
    dead_letters: Vec<Entry<'a>>,
}

/// The `effects` field of a grain's status.
pub(super) fn listing(caller: &Caller, grain: &GrainName, listing: &Listing) -> String {
    let schedules = listing.schedules.iter().map(|(name, schedule)| {
        let mut fields = schedule_json(name, schedule);
        fields["traps"] = schedule.traps.into();
        entry(caller, &grain.kind, fields, &schedule.message)
    });
    let messages = listing.messages.iter().map(|(due_ms, message)| {
        let mut fields = call(message);
        fields["due_ms"] = json!(due_ms);
        entry(caller, &grain.kind, fields, message)
    });
    let dead_letters = listing
        .dead_letters
        .iter()
        .map(|(id, dead)| dead_letter(caller, *id, dead));
    let effects = Effects {
        schedules: schedules.collect(),
        message_count: listing.message_count,
        messages: messages.collect(),
        dead_letter_count: listing.dead_letter_count,
        dead_letters: dead_letters.collect(),
    };
    serde_json::to_string(&effects).expect("texts, numbers and checked JSON have a JSON form")
}

pub(super) fn dead_letter<'a>(caller: &Caller, id: u64, dead: &'a DeadLetter) -> Entry<'a> {
    let sender = dead.sender.as_ref();
    let mut fields = call(&dead.message);
    fields["id"] = id.into();
    fields["sender"] = json!(sender.map(|sender| json!({ "type": sender.kind.as_str(), "key": sender.key.as_str() })));
    fields["schedule"] = json!(dead.schedule);
    fields["code"] = json!(dead.code);
    fields["detail"] = json!(dead.detail);
    fields["at_ms"] = dead.at_ms.into();
    entry(caller, &dead.message.target.kind, fields, &dead.message)
}

fn call(message: &Message) -> Value {
    json!({
        "type": message.target.kind.as_str(),
        "key": message.target.key.as_str(),
        "method": message.method,
        "request_id": message.request.to_string(),
    })
}

/// `owner` is the type of the grain that stores the message.
fn entry<'a>(caller: &Caller, owner: &GrainType, fields: Value, message: &'a Message) -> Entry<'a> {
    let args = serde_json::from_slice(&message.args).ok();
    Entry {
        fields,
        args: args.filter(|_| caller.rights.allow(Act::Inspect(owner))),
    }
}
