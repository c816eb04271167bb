//! Room for a grain that is about to come into memory.
//!
//! The memory for a restore is known only once the stored state was read, which takes memory itself. So a restore
//! begins with a small charge. When the state turns out to need more than there is room for, everything is given back.
//! The restore then waits for that much and begins anew.
//!
//! **Not here:** the restore ([`load`](crate::activation::jobs::load)), how much there is ([`budget`](super::budget)).

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::page::PAGE_SIZE;

use super::budget::{Budget, Charge};

/// Bytes that any grain takes: its instance, a stack, the first pages that it touches.
pub(in crate::activation) const INSTANCE_BYTES: u64 = 192 << 10;

/// Waits for the room of one more instance.
pub(in crate::activation) async fn of_instance(budget: &Arc<Budget>) -> Result<Charge, CallFailure> {
    of_bytes(budget, INSTANCE_BYTES).await
}

/// Waits for so much room.
pub(crate) async fn of_bytes(budget: &Arc<Budget>, bytes: u64) -> Result<Charge, CallFailure> {
    let until = tokio::time::Instant::now() + budget.patience();
    let room = budget.reserve(bytes, until).await;
    room.ok_or_else(|| budget.overloaded(bytes))
}

/// Charges what the state `parts` takes, twice: as it was read, and as memory. `replies` are the bytes of stored
/// replies that stay in memory with it.
pub(in crate::activation) fn charge(
    reservation: &mut Charge,
    parts: &[Delta],
    replies: usize,
) -> Result<(), CallFailure> {
    let read: usize = parts.iter().map(|part| part.patches.as_bytes().len()).sum();
    let pages: usize = parts.iter().map(|part| part.patches.iter().count()).sum();
    let longest = parts.last().map_or(0, |last| last.memory_len);
    let bytes = (read + replies) as u64 + longest.min((pages * PAGE_SIZE) as u64);
    if reservation.raise(INSTANCE_BYTES + bytes) {
        return Ok(());
    }
    Err(CallFailure::before(
        Code::Overloaded,
        format!(
            "the host's memory budget cannot fit the grain's state of {bytes} bytes: retry later, or raise \
         --memory-budget"
        ),
    ))
}
