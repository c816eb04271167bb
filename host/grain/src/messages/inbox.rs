//! The receiving side: which of a batch's messages runs next.

use granary_core::system::{Batch, Message, Receipt, Sender};

use super::marks;
use crate::deliveries::{Delivery, Origin, attempts};
use crate::ledger::Ledger;
use crate::rules::Rule;
use crate::tasks::replies;

/// The batch's next message to run, or the reply if there is none.
pub(crate) fn next_message(ledger: &Ledger, batch: &Batch) -> Result<Delivery, Receipt> {
    if replies::has_new_replies(ledger, batch) {
        // There is no room for them yet.
        return Err(Receipt::Through(0));
    }
    let last_reply = batch.messages.last().filter(|(_, it)| it.replies_to().is_some());
    let last_reply = last_reply.map_or(0, |(number, _)| *number);
    if batch.has_only_replies() {
        return Err(Receipt::Through(last_reply));
    }
    let mark = marks::mark_of(ledger, &batch.sender).map(|mark| mark.number);
    if mark.is_none() && batch.ticket != Some(ledger.ticket) && Rule::RequireTicket.holds() {
        return Err(Receipt::Ticket(ledger.ticket));
    }
    let mark = mark.unwrap_or(0);
    let is_first_copy = |number: &u64| *number > mark || (*number < mark && !Rule::SkipDuplicates.holds());
    let mut first_copies = batch.messages.iter().filter(|(number, _)| is_first_copy(number));
    let next =
        first_copies.find(|(number, it)| it.replies_to().is_none() && !is_dropped(ledger, &batch.sender, *number, it));
    let (number, message) = next.ok_or(Receipt::Through(mark.max(last_reply)))?;
    let delivery = attempts::resumed(
        ledger,
        Delivery {
            call: batch.call_id(*number),
            origin: Origin::Message(batch.sender.clone(), *number),
            message: message.clone(),
            record: None,
        },
    );
    match attempts::is_held(ledger, &delivery) {
        true => Err(Receipt::Through(mark)),
        false => Ok(delivery),
    }
}

/// Whether a message that the grain has sent to itself was dropped after it left. Skipping those is what ends a loop.
fn is_dropped(ledger: &Ledger, sender: &Sender, number: u64, message: &Message) -> bool {
    ledger.state().is_some_and(|state| {
        let is_own = state.header.generation == sender.generation && message.target == sender.grain;
        is_own && !state.outbox.contains_key(&number)
    })
}
