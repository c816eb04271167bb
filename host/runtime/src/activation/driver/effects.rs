//! Carries out an activation's orders to send messages, and reports what its commits do to its effects.
//!
//! **Not here:** which messages may leave (the machine), how they reach their targets (`calls`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use granary_core::guest::LogLevel;
use granary_core::id::Lsn;
use granary_core::message::{Reply, Request, Work};
use granary_core::system::{Edit, Effects, EffectsChange, SystemWork};
use granary_grain::activation::Input;
use granary_grain::messages::lanes::Shipment;

use super::Driver;
use crate::activation::grain::Grain;
use crate::activation::jobs::admission::admit;
use crate::activation::stalls::AGE_LEAST_NANOS;
use crate::activation::{Delivery, Waiter};

impl Driver {
    /// Refuses a client's message while storage takes no commits. It runs no turn, which would check that.
    pub(super) fn admit_post(&self, request: &Request, waiter: Waiter) -> Option<Waiter> {
        if let Work::System(work) = &request.work
            && matches!(**work, SystemWork::Post { .. })
            && let Err(failure) = admit(&self.grain, true)
        {
            waiter.answer(Reply::refused(failure), Lsn(0));
            return None;
        }
        Some(waiter)
    }

    /// Delivers a batch in a task of its own. The grain may leave memory meanwhile; its next activation sends again.
    pub(super) fn ship(self: &Arc<Self>, shipment: Shipment) {
        let (parts, sender) = (&self.grain.parts, Arc::downgrade(self));
        let (stalls, from, to, since) = (
            parts.stalls.clone(),
            self.name().clone(),
            shipment.target.clone(),
            shipment.since,
        );
        let is_old_at = since.plus_nanos(AGE_LEAST_NANOS);
        let young_for = Duration::from_nanos(is_old_at.nanos_since(parts.clock.time()));
        parts.runtime.spawn(async move {
            // A batch also grows old while it waits for a permit or in its receiver's mailbox.
            let mut delivery = std::pin::pin!(deliver(sender, shipment));
            if young_for.is_zero() || tokio::time::timeout(young_for, &mut delivery).await.is_err() {
                let _stall = stalls.note((&from, &to), since);
                delivery.await;
            }
        });
    }
}

async fn deliver(sender: Weak<Driver>, shipment: Shipment) -> Option<()> {
    let target = shipment.target.clone();
    if shipment.backoff_ms > 0 {
        tokio::time::sleep(Duration::from_millis(shipment.backoff_ms)).await;
        let driver = sender.upgrade()?;
        let state = driver.lock();
        if state.machine.is_recalled(&shipment) {
            driver.step(state, Input::Delivered(target, None));
            return Some(());
        }
    }
    let receipt = {
        let driver = sender.upgrade()?;
        let last = driver.lock().last_commit()?;
        driver.grain.parts.call_router()?.ship(Delivery {
            shipment,
            sender: driver.name().clone(),
            ballot: last.ballot,
            seq: last.seq,
        })
    };
    let input = Input::Delivered(target, receipt.await);
    let driver = sender.upgrade()?;
    driver.step(driver.lock(), input);
    Some(())
}

/// Tells the host whether the grain is held up after a commit. The commits of healthy grains take no lock.
pub(super) fn report_holdup(grain: &Grain, change: &EffectsChange, effects: Option<&Arc<Effects>>) {
    let holdup = effects.and_then(|effects| effects.holdup());
    let may_end = |edit: &Edit| matches!(edit, Edit::Retry(_, None) | Edit::Paused(None));
    if holdup.is_some() || change.edits.iter().any(may_end) {
        let now_ms = change.header.stamp.wall_ms;
        grain.parts.holdups.note(&grain.name, holdup, now_ms);
    }
}

/// Counts a commit's messages, and logs its dead letters.
pub(super) fn report(grain: &Grain, change: &EffectsChange) {
    let metrics = &grain.parts.metrics;
    for edit in &change.edits {
        match edit {
            Edit::Outbox(_, Some(_)) => metrics.messages_sent.inc(),
            Edit::Outbox(_, None) => metrics.messages_delivered.inc(),
            Edit::Mark(_, None) => metrics.marks_dropped.inc(),
            Edit::DeadLetter(id, Some(dead)) => {
                metrics.dead_letters.inc();
                let (method, code, detail) = (&dead.message.method, &dead.code, &dead.detail);
                tracing::warn!(grain = %grain.name, %method, id, %code, "dead letter; see `granary dead-letters`");
                grain.note(
                    LogLevel::Warn,
                    format!("`{method}` became dead letter {id}: {code}: {detail}"),
                );
            }
            _ => {}
        }
    }
}
