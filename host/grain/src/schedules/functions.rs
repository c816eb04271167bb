//! Shows a guest its schedules.

use granary_core::system::{Repeat, Schedule};
use serde_json::{Value, json};

use crate::staged::TurnEffects;

/// The JSON array that the `effects` interface describes.
pub fn list(effects: &TurnEffects) -> Vec<u8> {
    let all = effects.schedules().into_iter();
    let shown: Value = all.map(|(name, schedule)| schedule_json(name, schedule)).collect();
    shown.to_string().into_bytes()
}

/// A schedule as guests and operators see it.
fn schedule_json(name: &str, schedule: &Schedule) -> Value {
    let mut shown = json!({ "name": name, "method": &*schedule.message.method, "next_ms": schedule.next_ms });
    match &schedule.repeat {
        Repeat::Never => {}
        Repeat::Every(ms) => shown["every_ms"] = json!(ms),
        Repeat::Cron { expression, zone } => (shown["cron"], shown["zone"]) = (json!(expression), json!(zone)),
    }
    shown
}
