//! How far a receiver has got with each sender, and when it may forget that.

use granary_core::system::{Counters, Edit, Mark, Sender};

use crate::deliveries::{Origin, attempts};
use crate::ledger::Ledger;
use crate::rules::Rule;

/// A grain that exists keeps this many marks without ever checking them. That makes fan-out cheap.
pub(crate) const MARKS_KEPT: usize = 256;
/// The time between sweeps, and how long a mark must be unchanged to be probed.
pub(crate) const SWEEP_MS: u64 = 60_000;
/// The time until the next sweep if one reached that limit.
pub(crate) const SWEEP_AGAIN_MS: u64 = 2000;

pub(crate) fn mark_of(ledger: &Ledger, sender: &Sender) -> Option<Mark> {
    ledger.state()?.marks.get(sender).copied()
}

/// Notes that the message with this number has been processed.
pub(crate) fn advance_mark(ledger: &mut Ledger, sender: &Sender, number: u64, traps: u32) {
    let goes_back = mark_of(ledger, sender).is_some_and(|mark| number < mark.number);
    assert!(!goes_back, "a lower mark would let messages run again");
    let at_ms = ledger.wall_ms;
    ledger.edit(Edit::Mark(sender.clone(), Some(Mark { number, traps, at_ms })));
}

/// Drops marks that their senders no longer need.
pub(crate) fn forget(ledger: &mut Ledger, marks: &[(Sender, u64)]) {
    for (sender, number) in marks {
        if attempts::retry_of(ledger, &Origin::Message(sender.clone(), *number)).is_some() {
            // The mark abandons the retry, and keeps a late copy of the message from running without its record.
            advance_mark(ledger, sender, *number, 0);
            // The sweep has probed only a sample.
            set_sweep(ledger, Some(ledger.wall_ms + SWEEP_AGAIN_MS));
            continue;
        }
        let is_unchanged = |mark: Mark| mark.number == *number || !Rule::CompareMark.holds();
        if mark_of(ledger, sender).is_some_and(is_unchanged) && !attempts::is_retrying(ledger, sender) {
            ledger.edit(Edit::Mark(sender.clone(), None));
            if Rule::ExpireTickets.holds() {
                ledger.ticket = ledger.rng.draw();
            }
        }
    }
}

pub(crate) fn set_sweep(ledger: &mut Ledger, sweep_ms: Option<u64>) {
    let counters = ledger.state_mut().counters;
    ledger.edit(Edit::Counters(Counters { sweep_ms, ..counters }));
}
