//! What operators do to a grain's effects: retry or drop dead letters, pause deliveries, and drop pending messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::system::{
    Attempted, CallRecord, Control, DeadLetter, Edit, Message, OUTBOX_BYTE_LIMIT, OUTBOX_LIMIT, Resolution, Resolved,
    Retry, RetryKey, Sender,
};

use crate::ledger::{Ledger, is_abandoned};
use crate::messages::outbox;
use crate::tasks::{controls, reports, results};

/// Removes the selected dead letters, and sends them to the grain again if they are to be retried.
pub(crate) fn resolve(ledger: &mut Ledger, resolution: &Resolution) -> Result<Resolved, CallFailure> {
    let Some(state) = ledger.state() else {
        return Ok(Resolved::default());
    };
    let Resolution { id, method, code, .. } = resolution;
    let is_selected = |dead: &DeadLetter| {
        method.as_ref().is_none_or(|method| *method == dead.message.method)
            && code.as_ref().is_none_or(|code| *code == dead.code)
    };
    let is_unfinished = |task| state.tasks().is_some_and(|tasks| tasks.is_unfinished(task));
    // A retry without force repeats no call, so selecting the code is enough. It would complete cancelled work, though.
    let is_skipped = |dead: &DeadLetter| {
        let is_bulk = resolution.retries && id.is_none() && !resolution.is_forced;
        let is_partial = &*dead.code == Code::PartlyApplied.as_str() && (code.is_none() || is_abandoned(dead));
        // Tidying up dead letters must not kill a task, and retrying them must not run one again from the top.
        is_bulk && is_partial
            || dead
                .task()
                .is_some_and(|task| is_unfinished(task) != resolution.retries)
    };
    let letters = state.dead_letters.range(id.unwrap_or(0)..=id.unwrap_or(u64::MAX));
    let (skipped, letters): (Vec<_>, Vec<_>) = letters
        .filter(|(_, dead)| is_selected(dead))
        .map(|(id, dead)| (*id, dead.clone(), state.dead_calls.get(id).cloned()))
        .partition(|(_, dead, _)| is_skipped(dead));
    if let Some(task) = skipped
        .first()
        .filter(|_| id.is_some())
        .and_then(|(_, dead, _)| dead.task())
    {
        let detail = match resolution.retries {
            true => {
                format!("this dead letter stands for the failed task {task}: use `granary tasks rerun`, or drop it")
            }
            false => format!(
                "this dead letter stands for the paused or stalled task {task}: use `granary tasks retry` or `kill`"
            ),
        };
        return Err(CallFailure::before(Code::BadArguments, detail));
    }
    let bytes: usize = letters.iter().map(|(_, dead, _)| dead.message.cost()).sum();
    let fits = state.pending_messages() + letters.len() <= OUTBOX_LIMIT && state.bytes + bytes <= OUTBOX_BYTE_LIMIT;
    if resolution.retries && !fits {
        let detail = "the grain's outbox has no room for these dead letters: retry fewer, or later";
        return Err(CallFailure::before(Code::OutboxFull, detail));
    }
    for (id, dead, attempted) in &letters {
        // Such a letter goes when its task has got on.
        if let Some(task) = dead.task() {
            match resolution.retries {
                true => _ = controls::apply_control(ledger, task, Control::Retry),
                false => reports::remove_report(ledger, task),
            }
            continue;
        }
        ledger.edit(Edit::DeadLetter(*id, None));
        if attempted.is_some() {
            ledger.edit(Edit::DeadCalls(*id, None));
        }
        if resolution.retries {
            resend(ledger, dead, attempted.as_ref(), resolution);
        }
    }
    Ok(Resolved {
        count: letters.len() as u64,
        skipped: skipped.len() as u64,
    })
}

/// Pauses or resumes the grain's deliveries. Returns whether they were paused.
pub(crate) fn set_paused(ledger: &mut Ledger, is_paused: bool) -> bool {
    let was_paused = ledger.is_paused();
    if was_paused != is_paused {
        ledger.edit(Edit::Paused(is_paused.then_some(ledger.wall_ms)));
    }
    was_paused
}

/// Drops the pending messages for this method, or all of them. Returns their count.
pub(crate) fn drop_messages(ledger: &mut Ledger, method: Option<&str>) -> u64 {
    outbox::remove_acknowledged(ledger);
    let Some(state) = ledger.state() else { return 0 };
    // Without its reply, a task would wait forever.
    let is_selected = |it: &Message| it.replies_to().is_none() && method.is_none_or(|method| *it.method == *method);
    let sendable = state.outbox.iter().filter(|(_, message)| is_selected(message));
    let sendable: Vec<_> = sendable.map(|(number, message)| (*number, message.clone())).collect();
    let delayed = state.delayed.iter().filter(|(_, message)| is_selected(message));
    let delayed: Vec<_> = delayed.map(|(key, _)| *key).collect();
    let numbers: BTreeSet<u64> = sendable.iter().map(|(number, _)| *number).collect();
    ledger.lanes.remove(&numbers);
    delayed.iter().for_each(|key| ledger.edit(Edit::Delayed(*key, None)));
    for (number, message) in &sendable {
        ledger.edit(Edit::Outbox(*number, None));
        let key = key_of_own(ledger, message, *number);
        ledger.abandon(key);
        results::fail_wait(
            ledger,
            message.reply_to.filter(|_| !message.is_internal()),
            Code::Deadline,
            "an operator has dropped the call, which may have run",
        );
    }
    (sendable.len() + delayed.len()) as u64
}

fn resend(ledger: &mut Ledger, dead: &DeadLetter, attempted: Option<&Attempted>, resolution: &Resolution) {
    let (number, message) = (ledger.next_number(), Arc::new(dead.retry()));
    let key = key_of_own(ledger, &message, number);
    ledger.edit(Edit::Outbox(number, Some(message)));
    let Some(Attempted { root, record, .. }) = attempted else {
        return;
    };
    let mut record = CallRecord::clone(record);
    record.is_forced = resolution.is_forced;
    if resolution.repeats_failed {
        record.repeat_failed();
    }
    let attempted = Attempted {
        root: *root,
        count: 0,
        since_ms: ledger.wall_ms,
        record: Arc::new(record),
    };
    let last = dead.clone();
    ledger.edit(Edit::Retry(key, Some(Arc::new(Retry { last, attempted }))));
}

/// The key under which a message in the outbox is retried, if the grain has sent it to itself.
fn key_of_own(ledger: &mut Ledger, message: &Message, number: u64) -> RetryKey {
    let sender = Sender {
        grain: message.target.clone(),
        generation: ledger.state_mut().header.generation,
    };
    RetryKey::Message(sender, number)
}
