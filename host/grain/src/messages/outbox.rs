//! The sending side: messages become sendable, pass the effect gate, and are removed once they are acknowledged.

use std::sync::Arc;

use granary_core::id::{GrainName, Lsn};
use granary_core::system::{Edit, Message, Receipt, Tasks};
use granary_core::time::Time;

use super::lanes::Shipment;
use super::releases::Release;
use crate::ledger::Ledger;
use crate::rules::Rule;
use crate::tasks::reports;

/// Delayed messages that one commit makes sendable.
const PROMOTIONS: usize = 1024;

pub(crate) fn send(ledger: &mut Ledger, message: Message) {
    let number = ledger.next_number();
    ledger.edit(Edit::Outbox(number, Some(Arc::new(message))));
}

/// Makes delayed messages sendable if they are due. Only now do they get their place in the order.
pub(crate) fn promote(ledger: &mut Ledger) {
    let delayed = ledger
        .state()
        .into_iter()
        .flat_map(|state| state.delayed.range(..=(ledger.wall_ms, u64::MAX)));
    let due = delayed.take(PROMOTIONS).map(|(key, message)| (*key, message.clone()));
    for (key, message) in due.collect::<Vec<_>>() {
        let number = ledger.next_number();
        ledger.edit(Edit::Delayed(key, None));
        ledger.edit(Edit::Outbox(number, Some(message)));
    }
}

/// The next batch whose messages are all durable.
pub(crate) fn next_shipment(ledger: &mut Ledger, durable: Lsn, now: Time) -> Option<Shipment> {
    let state = ledger.state.as_ref()?;
    while let Some((_, last)) = ledger
        .gate
        .pop_front_if(|(lsn, _)| *lsn <= durable || !Rule::Gate.holds())
    {
        let released = state.outbox.range(ledger.released + 1..);
        for (number, message) in released.take_while(|(number, _)| **number <= last) {
            ledger.lanes.push(*number, message.clone(), now);
        }
        ledger.released = last;
    }
    if state.paused_ms.is_some() {
        return None;
    }
    ledger.lanes.next(state.header.generation, state.header.stamp.clock)
}

/// The commit that the gate is waiting for.
pub(crate) fn waits_for(ledger: &Ledger) -> Option<Lsn> {
    ledger.gate.front().map(|(lsn, _)| *lsn)
}

pub(crate) fn delivered(ledger: &mut Ledger, target: GrainName, receipt: Option<Receipt>) {
    ledger.lanes.delivered(target.clone(), receipt);
    let stalled = ledger.lanes.stalled_calls(&target);
    let unmarked = Vec::from_iter(stalled.filter(|wait| reports::changes_delivery(ledger, *wait, true)));
    ledger.undelivered.extend(unmarked);
}

/// Whether a mark for messages to `target` is still needed.
pub(crate) fn is_pending(ledger: &Ledger, target: &GrainName, generation: u64, number: u64) -> bool {
    let state = ledger
        .state()
        .into_iter()
        .filter(|state| state.header.generation == generation);
    let mut older = state.flat_map(|state| state.outbox.range(..=number));
    older.any(|(_, message)| message.target == *target)
}

/// Whether an operator has paused the grain, or dropped one of a batch's messages, since the batch was made.
pub(crate) fn is_recalled(ledger: &Ledger, shipment: &Shipment) -> bool {
    let is_pending = |number| ledger.state().is_some_and(|state| state.outbox.contains_key(number));
    ledger.is_paused() || !shipment.messages.iter().all(|(number, _)| is_pending(number))
}

pub(crate) fn remove_acknowledged(ledger: &mut Ledger) {
    let numbers = ledger.lanes.take_acknowledged();
    let is_workflow = !numbers.is_empty() && ledger.tasks().and_then(Tasks::workflow).is_some();
    for number in numbers {
        let Some(message) = ledger.state().and_then(|state| state.outbox.get(&number).cloned()) else {
            continue;
        };
        // Replies leave no mark. Other messages are acknowledged in order, so none before this one is left.
        if is_workflow && message.replies_to().is_none() {
            ledger.releases.uncommitted.insert(message.target.clone(), number);
        }
        let wait = message.reply_to.filter(|_| message.is_awaited());
        ledger.edit(Edit::Outbox(number, None));
        wait.into_iter()
            .for_each(|wait| reports::set_undelivered(ledger, wait, false));
    }
}

pub(crate) fn next_release(ledger: &mut Ledger, durable: Lsn) -> Option<Release> {
    let is_durable = |(lsn, ..): &mut (Lsn, _, _)| *lsn <= durable || !Rule::DurableRelease.holds();
    let (_, target, number) = ledger.releases.committed.pop_front_if(is_durable)?;
    Some(Release {
        target,
        generation: ledger.state()?.header.generation,
        number,
    })
}
