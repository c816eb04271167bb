//! Forgets the IDs of webhooks whose time is up.

use granary_core::system::Edit;

use crate::ledger::Ledger;

/// IDs that one commit removes.
const EXPIRED_AT_ONCE: usize = 4096;

pub(crate) fn expire_webhooks(ledger: &mut Ledger) {
    let webhooks = ledger.state().into_iter().filter_map(|state| state.webhooks.as_ref());
    let expired = webhooks
        .flat_map(|it| &it.by_expiry)
        .take_while(|(at_ms, _)| *at_ms <= ledger.wall_ms);
    for id in Vec::from_iter(expired.take(EXPIRED_AT_ONCE).map(|(_, id)| *id)) {
        ledger.edit(Edit::Webhook(id, None));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use granary_core::api::Code;
    use granary_core::id::Lsn;
    use granary_core::system::{Effects, Encoding, WebhookState};

    use super::*;
    use crate::commits;

    const DAY_MS: u64 = 24 * 3_600_000;

    fn deliver(ledger: &mut Ledger, id: &str, is_done: bool) -> Result<WebhookState, Code> {
        let (mut turn, now_ms) = (commits::begin_turn(ledger, None), ledger.wall_ms);
        let state = turn
            .begin_webhook(id, 7 * DAY_MS, now_ms)
            .map_err(|failure| failure.code)?;
        turn.end_webhook(id, is_done, 7 * DAY_MS, now_ms).unwrap();
        commits::accept(ledger, turn);
        Ok(state)
    }

    #[test]
    fn an_id_outlasts_days_and_a_deletion_and_then_leaves_nothing() {
        let mut ledger = Ledger::new(None, Lsn(0), 1);
        let states = [false, true, false, true].map(|is_done| deliver(&mut ledger, "a", is_done).unwrap());
        assert_eq!(
            states,
            [
                WebhookState::New,
                WebhookState::New,
                WebhookState::Done,
                WebhookState::Done
            ]
        );
        commits::vacate(&mut ledger);
        let due_ms = commits::take_change(&mut ledger, true)
            .unwrap()
            .header
            .agenda
            .next_due_ms
            .unwrap();
        assert!((7 * DAY_MS..8 * DAY_MS).contains(&due_ms));

        let stored = Effects::from_bytes(&ledger.state().unwrap().to_bytes()).unwrap();
        let mut ledger = Ledger::new(Some(Arc::new(stored)), Lsn(0), 2);
        ledger.wall_ms = due_ms - 1;
        expire_webhooks(&mut ledger);
        assert_eq!(deliver(&mut ledger, "a", false), Ok(WebhookState::Done));
        ledger.wall_ms = due_ms;
        expire_webhooks(&mut ledger);
        assert!(!ledger.has_entries());
    }

    #[test]
    fn a_full_table_refuses_new_ids_and_keeps_the_old_ones() {
        let mut ledger = Ledger::new(None, Lsn(0), 1);
        let refused = (0..).find(|id: &u32| deliver(&mut ledger, &id.to_string(), true) == Err(Code::Quota));
        assert_eq!(
            (refused, deliver(&mut ledger, "0", true)),
            (Some(1_000_000), Ok(WebhookState::Done))
        );
    }
}
