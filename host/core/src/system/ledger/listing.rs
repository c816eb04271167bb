//! Builds the operator's view of a grain's effects.

use std::ops::Bound;
use std::sync::Arc;

use super::Ledger;
use crate::system::{DeadLetter, Listing, Message, Schedule};

/// Pending messages, and dead letters, in one listing.
const PAGE: usize = 100;
/// Bytes of arguments in one listing, so that it fits in a reply.
const ARGUMENT_BYTES: usize = 256 << 10;

impl Ledger {
    /// Lists the grain's effects, with the dead letters whose ids are above `after`.
    pub(crate) fn listing(&self, after: u64) -> Listing {
        let Some(state) = self.state() else {
            return Listing::default();
        };
        let mut room = ARGUMENT_BYTES;
        let mut shown = |message: &Arc<Message>| match room.checked_sub(message.args.len()) {
            Some(left) => {
                room = left;
                message.clone()
            }
            None => Arc::new(Message {
                target: message.target.clone(),
                method: message.method.clone(),
                args: Box::default(),
                on_behalf_of: None,
                ..**message
            }),
        };
        let acknowledged = self.lanes.acknowledged();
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
}
