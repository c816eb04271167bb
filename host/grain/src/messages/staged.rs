//! The messages that a running turn sends.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{Message, OUTBOX_LIMIT, Timing};

use crate::schedules::timing;
use crate::staged::TurnEffects;

impl TurnEffects {
    /// Sends a message `delay_ms` after `now_ms`.
    pub fn send(&mut self, message: Arc<Message>, delay_ms: u64, now_ms: u64) -> Result<(), CallFailure> {
        let (due_ms, _) = timing::first_run(Timing::After(delay_ms), now_ms)?;
        let committed = self.base.as_ref().map_or(0, |base| base.pending_messages());
        if committed + self.messages.len() >= OUTBOX_LIMIT {
            let detail = format!("the grain's outbox is full ({OUTBOX_LIMIT} pending messages): retry later");
            return Err(CallFailure::before(Code::OutboxFull, detail));
        }
        self.check_size(&message, 0)?;
        self.bytes += message.cost();
        self.messages.push(((delay_ms > 0).then_some(due_ms), message));
        Ok(())
    }
}
