//! Which step runs next.

use std::sync::Arc;

use granary_core::id::Lsn;
use granary_core::system::{Message, TaskId, call_id};

use crate::deliveries::listing::without_arguments;
use crate::deliveries::{Delivery, Origin};
use crate::ledger::Ledger;
use crate::rules::Rule;

/// The step that has been due for longest, and since when.
pub(crate) fn next_step(ledger: &Ledger) -> Option<(u64, Delivery)> {
    let tasks = ledger.tasks().filter(|_| !ledger.is_paused())?;
    let due = tasks.by_due.first().filter(|(due_ms, ..)| *due_ms <= ledger.wall_ms);
    // A ready task has a due time too, but the clock may have been set back since.
    let (due_ms, id) = due
        .map(|(ms, _, id)| (*ms, *id))
        .or(tasks.ready.first().map(|id| (0, *id)))?;
    let (task, progress) = (tasks.tasks.get(&id)?, tasks.progress.get(&id)?);
    let message = match progress.is_live {
        true => Arc::new(Message {
            on_behalf_of: task.call.on_behalf_of.clone(),
            ..Arc::unwrap_or_clone(without_arguments(&task.call))
        }),
        false => task.call.clone(),
    };
    let delivery = Delivery {
        origin: Origin::Step(id),
        // A step that has not committed has had no effect, so another activation may give it other IDs.
        call: call_id(&(message.target.clone(), (id, progress.steps)), ledger.nonce),
        message,
        record: None,
    };
    Some((due_ms, delivery))
}

pub(crate) fn forget_synced_steps(ledger: &mut Ledger, durable: Lsn) {
    let synced = ledger
        .unsynced_steps
        .partition_point(|(_, at)| at.is_some_and(|at| at <= durable));
    match synced == ledger.unsynced_steps.len() {
        // Frees the allocation, which a waiting task would otherwise keep.
        true => ledger.unsynced_steps = Vec::new(),
        false => drop(ledger.unsynced_steps.drain(..synced)),
    }
}

/// Whether a delivery is a step that has to wait, because its task's previous step is not durable.
pub(crate) fn is_early(ledger: &mut Ledger, delivery: &Delivery, durable: Lsn) -> bool {
    forget_synced_steps(ledger, durable);
    let is_unsynced = |id: &TaskId| ledger.unsynced_steps.iter().any(|(task, _)| task == id);
    matches!(&delivery.origin, Origin::Step(id) if is_unsynced(id)) && Rule::DurableSteps.holds()
}
