//! How a grain is deleted, and how its activation ends.

use granary_core::message::RestsOn;
use granary_core::reply_table::{Outcome, ReplyTable};

use super::effects::ActiveEffects;
use super::{Activation, Makes, Now, Output, Phase, Running};
use crate::rows::committed;

impl Activation {
    /// Deletes the grain if `may_delete`. Returns whether that takes a commit: none is needed without a state to delete
    /// or replies to keep.
    pub(super) fn delete(&mut self, now: Now, running: Running, may_delete: bool, out: &mut Vec<Output>) -> bool {
        let stored = self.stored_replies(now, &running, &Outcome::Value(b"null".to_vec()));
        if may_delete && (self.exists || !stored.is_empty() || self.is_left_over(now)) {
            self.stand(now, running, Ok(b"null".to_vec()), stored, out);
            return true;
        }
        let whom = (running.token, running.caller);
        self.answer(now, whom, Ok(b"null".to_vec()), RestsOn::State, 0, out);
        false
    }

    /// Whether a deletion has to leave a vacancy.
    pub(super) fn must_stay_vacant(&self, now: Now) -> bool {
        // A lagging replica may get a tombstone in the place of the commits that are still in flight. It would
        // acknowledge their rows without ever having indexed them.
        let is_row_in_flight =
            |active: &ActiveEffects| committed::has_written_row(&active.ledger) && !self.pipeline.is_empty();
        self.has_entries()
            || self.replies.is_needed(self.table_time(now.time))
            || self.effects.as_deref().is_some_and(is_row_in_flight)
    }

    /// Whether the grain is deleted, and what it still stores is no longer needed.
    pub(super) fn is_left_over(&self, now: Now) -> bool {
        let stores_something = !self.replies.is_empty() || self.effects().is_some();
        !self.exists && stores_something && !self.has_entries() && !self.replies.is_needed(self.table_time(now.time))
    }

    pub(super) fn evict(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.holder().is_some() && self.mailbox.is_empty() && matches!(self.phase, Phase::Cold | Phase::Idle) {
            // A prepared grain leaves with its intent.
            match self.is_prepared() {
                true => self.drop_instance(out),
                false => self.end_hold(out),
            }
        }
        if !self.is_idle() {
            return;
        }
        self.prepare_effects(now, false);
        if self.unsaved.is_some() {
            let replies = self.unsaved_replies();
            self.order_commit(Makes::Changes, replies, out);
        } else if self.is_left_over(now) {
            self.replies = ReplyTable::new();
            self.order_commit(Makes::Deletion, Vec::new(), out);
        } else {
            return self.leave(out);
        }
        self.phase = Phase::Leaving;
    }

    pub(super) fn leave(&mut self, out: &mut Vec<Output>) {
        (self.phase, self.transactions) = (Phase::Gone, None);
        out.push(Output::Drop);
        out.push(Output::Gone);
    }
}
