//! The earlier attempts of a delivery, and whether the next one may begin.

use std::sync::Arc;

use granary_core::system::{Edit, OUTBOX_BYTE_LIMIT, OUTBOX_LIMIT, Retry, RetryKey, Sender};

use super::{Delivery, Origin};
use crate::ledger::Ledger;
use crate::tasks::table;

/// Bytes of a grain's retries at which no other message or callback starts. At twice this, records lose their replies.
pub(crate) const RETRY_BYTE_LIMIT: usize = OUTBOX_BYTE_LIMIT;
/// Messages whose senders one sweep asks whether they are still pending.
const PROBED_RETRIES: usize = 256;

/// Continues a delivery where its earlier attempts have left it.
pub(crate) fn resumed(ledger: &Ledger, mut delivery: Delivery) -> Delivery {
    if let Some(retry) = retry_of(ledger, &delivery.origin) {
        (delivery.call, delivery.record) = (retry.attempted.root, Some(retry.attempted.record.clone()));
    }
    delivery
}

/// Whether a delivery has to wait, because the grain is paused, its last attempt was too recent, or there would be no room
/// to record a failure.
pub(crate) fn is_held(ledger: &Ledger, delivery: &Delivery) -> bool {
    let is_full = || ledger.state().is_some_and(|it| it.retry_bytes > RETRY_BYTE_LIMIT);
    let retry = retry_of(ledger, &delivery.origin);
    ledger.is_paused()
        || lacks_room_for(ledger, delivery)
        || retry.map_or_else(is_full, |retry| retry.is_pausing(ledger.wall_ms))
}

/// Whether a message of this sender waits for another attempt. Its mark counts the traps, and has to stay.
pub(crate) fn is_retrying(ledger: &Ledger, sender: &Sender) -> bool {
    let key = |number| RetryKey::Message(sender.clone(), number);
    let mut states = ledger.state().into_iter();
    states.any(|state| state.retries.range(key(0)..=key(u64::MAX)).next().is_some())
}

/// The senders and numbers of some messages that wait for another attempt. Most of them stay after a probe, so the
/// choice is random.
pub(crate) fn sample_retried_messages(ledger: &mut Ledger) -> Vec<(Sender, u64)> {
    let retries = ledger.state.iter().flat_map(|state| &state.retries);
    let messages = retries.filter_map(|(key, retry)| match key {
        RetryKey::Message(sender, number) if retry.has_failed() => Some((sender, *number)),
        _ => None,
    });
    let count = messages.clone().count();
    let first = match count > PROBED_RETRIES {
        true => ledger.rng.below(count as u64) as usize,
        false => 0,
    };
    let sample = messages.cycle().skip(first).take(count.min(PROBED_RETRIES));
    sample.map(|(sender, number)| (sender.clone(), number)).collect()
}

/// Forgets the failed attempts of a delivery, and returns them.
pub(crate) fn end_retry(ledger: &mut Ledger, origin: &Origin) -> Option<Arc<Retry>> {
    let retry = retry_of(ledger, origin)?.clone();
    ledger.edit(Edit::Retry(origin.key()?, None));
    Some(retry)
}

pub(crate) fn retry_of<'a>(ledger: &'a Ledger, origin: &Origin) -> Option<&'a Arc<Retry>> {
    let state = ledger.state().filter(|state| !state.retries.is_empty())?;
    state.retries.get(&origin.key()?)
}

/// Whether a delivery has to wait, because there would be no room for its reply or its response.
fn lacks_room_for(ledger: &Ledger, delivery: &Delivery) -> bool {
    let Some(state) = ledger.state().filter(|_| delivery.message.reply_to.is_some()) else {
        return false;
    };
    match delivery.origin {
        Origin::Fetch(_) => !table::takes_results(ledger),
        // The grain's own calls are in the outbox themselves, and only their turns can empty it.
        Origin::Message(ref sender, _) if sender.grain == delivery.message.target => false,
        _ => state.pending_messages() >= OUTBOX_LIMIT || state.bytes >= OUTBOX_BYTE_LIMIT,
    }
}
