//! Hands a task the next part of a response.

use granary_core::id::Lsn;
use granary_core::system::{Edit, FetchProgress, Part, PartReceipt, WaitId};

use super::pending;
use crate::deliveries::{Delivery, Origin, waking};
use crate::ledger::Ledger;
use crate::tasks::{due, repeats, results, table};

/// Answers a part, unless it has to be committed.
pub(crate) fn answer_part(ledger: &Ledger, part: &Part) -> Option<PartReceipt> {
    recipient(ledger, part).err()
}

/// Ends the wait for a part.
pub(crate) fn accept_part(ledger: &mut Ledger, part: &Part) -> PartReceipt {
    let wait = match recipient(ledger, part) {
        Ok(wait) => wait,
        Err(receipt) => return receipt,
    };
    if part.index == 0 && repeats::repeats_request(ledger, wait, part.id.number, &part.value) {
        pending::remove_fetch(ledger, part.id.number);
        return PartReceipt::Unwanted;
    }
    let (claim, traps) = (part.claim, part.next_index());
    ledger.edit(Edit::FetchProgress(
        part.id.number,
        Some(FetchProgress { claim, traps }),
    ));
    results::end_wait(ledger, wait, Ok(part.value.clone()));
    PartReceipt::Taken
}

/// The step that reads a committed part, if it can run now and nothing else has been due for longer.
pub(crate) fn step_for_part(ledger: &mut Ledger, part: &Part, durable: Lsn) -> Option<Delivery> {
    if answer_part(ledger, part) != Some(PartReceipt::Taken) || ledger.has_edits() {
        return None;
    }
    let (reader, step) = (
        pending::request_of(ledger, part.id.number)?.task,
        waking::next_due(ledger)?,
    );
    let is_reader = matches!(step.origin, Origin::Step(task) if task == reader);
    (is_reader && !due::is_early(ledger, &step, durable)).then_some(step)
}

fn recipient(ledger: &Ledger, part: &Part) -> Result<WaitId, PartReceipt> {
    let first = pending::find(ledger, part.id).and_then(|fetch| fetch.callback.reply_to);
    let progress = pending::progress_of_request(ledger, part.id.number).filter(|it| it.claim == part.claim);
    let (first, progress) = first.zip(progress).ok_or(PartReceipt::Unwanted)?;
    if progress.traps != part.index {
        // Its sender has one part in flight at a time, so this is a copy.
        return Err(PartReceipt::Taken);
    }
    let wait = match part.index {
        0 if table::wait_of(ledger, first).is_none_or(|wait| wait.is_withdrawn) => return Err(PartReceipt::Unwanted),
        0 => Some(first),
        _ => pending::body_wait(ledger, part.id.number),
    };
    wait.filter(|_| table::takes_results(ledger)).ok_or(PartReceipt::NotYet)
}

#[cfg(test)]
mod tests;
