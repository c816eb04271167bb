//! Calls without idempotency keys to grains that are new, or that only seem so to a host which has missed them.

use granary_core::api::Committed;
use granary_core::message::Work;
use serde_json::json;

use super::oracle::Event;
use super::releases::grain;
use super::{Sim, World};
use crate::queue::MILLIS;

/// A new room opens this often.
const ROOM_MS: u64 = 40;
/// Rooms are visited for longer than a fault lasts.
const RECENT_ROOMS: u64 = 60;

impl Sim {
    /// Each call appends its own number, which the oracle takes only once.
    pub(super) async fn visit_recent_room(&self) {
        let (newest, id) = (self.now().0 / (ROOM_MS * MILLIS), self.with(World::next_number));
        let age = self.below(if self.percent(50) { 2 } else { RECENT_ROOMS });
        let room = grain("room", newest.saturating_sub(age));
        if self.percent(10) {
            _ = self.ask(self.any_host(), room, Work::Delete, None).await;
            return;
        }
        let method = if self.percent(25) { "pass_on" } else { "append" };
        let args = json!([id, 0, self.percent(10)]);
        let result = self.call(self.any_host(), room.clone(), method, args).await;
        if method == "append" && result.is_err_and(|failure| failure.committed == Committed::No) {
            // Uses up the number, so that it is a violation if the call has taken effect or ever does.
            let mut world = self.lock();
            let is_unused = world.oracle.ledger.apply(&room, &Event::Appended(id, 0));
            world.check(is_unused);
        }
    }
}
