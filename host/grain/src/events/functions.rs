//! Checks the events that a guest publishes.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestEvent;

use crate::json;
use crate::staged::TurnEffects;
use crate::turn::scope::Scope;

pub(crate) fn publish(scope: &Scope, effects: &mut TurnEffects, event: GuestEvent<'_>) -> Result<(), CallFailure> {
    check_topic(scope, event.topic)?;
    let invalid = |error| CallFailure::before(Code::BadArguments, format!("the event is not JSON: {error}"));
    let json = json::one_line(event.json).map_err(invalid)?.into();
    if event.is_ephemeral {
        // The effects of `activate` are discarded in a read, and the read's own events are not.
        return match scope.is_dry_run() {
            true => Ok(()),
            false => effects.publish_ephemeral(event.topic, json),
        };
    }
    scope.check_commits()?;
    effects.publish(event.topic, json)
}

/// Nobody could subscribe to a topic that is not declared, so its name is probably misspelt.
pub(crate) fn check_topic(scope: &Scope, topic: &str) -> Result<(), CallFailure> {
    scope.running.contract.topic(topic).map(drop).ok_or_else(|| {
        let detail = format!("the type declares no such topic: add `#[topic(\"{topic:.128}\")]` below `#[grain]`");
        CallFailure::before(Code::BadTopic, detail)
    })
}
