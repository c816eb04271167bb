//! Garbage collection: when to look for leftovers of grains that are gone.
//!
//! A register outlives its grain in two cases:
//!
//! - **A promise without a commit.** Somebody has asked for a key and written nothing. Each replica drops the promise
//!   when the activation lets go ([`Release`](crate::replication::messages::ReplicaRequest::Release)). If that was lost
//!   with its host, a later round drops the promise.
//! - **A tombstone.** The activation that has deleted the grain has all replicas accept the deletion and then forget
//!   it. The deletion stays when a replica can't be reached, or when the activation's host fails. In a later round one
//!   replica's host opens an activation and ends it: that does the same again.
//!
//! Without these rounds a crawler of random keys, or a host that was away while grains were deleted, fills all
//! replicas' memory.
//!
//! **Not here:** what a replica may forget ([`replica`](crate::replication::replica)), how an activation ends
//! ([`proposer`](crate::replication::proposer)).

use std::ops::Range;

use granary_core::time::Time;

use crate::slot::SLOTS;

/// Pause between two looks.
const PAUSE_NANOS: u64 = 1_000_000_000;
/// Slots in one look: all have had their turn after 16 of them.
const SLOTS_AT_ONCE: u16 = 256;

/// Says which slots are looked through next.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// When the next look is due; `None` until the first wake.
    due: Option<Time>,
    next: u16,
    round: usize,
}

/// A part of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// Numbers of the slots.
    pub slots: Range<u16>,
    /// How many rounds were before. In each round another replica of a slot ends the slot's tombstones, so that
    /// replicas don't contend. A tombstone that only one replica still has is found, too.
    pub round: usize,
}

impl Rounds {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due
    }

    /// The slots whose turn it is, when it's time.
    pub(super) fn turn(&mut self, now: Time) -> Option<Turn> {
        let is_due = self.due.is_some_and(|due| due <= now);
        if is_due || self.due.is_none() {
            self.due = Some(now.plus_nanos(PAUSE_NANOS));
        }
        if !is_due {
            return None;
        }
        let slots = self.next..self.next + SLOTS_AT_ONCE;
        let round = self.round;
        self.next = slots.end % SLOTS;
        self.round += usize::from(self.next == 0);
        Some(Turn { slots, round })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_one_turn_in_a_round() {
        let mut rounds = Rounds::default();
        assert_eq!(rounds.turn(Time(5)), None, "a start has other work");
        let mut slots = Vec::new();
        while slots.len() < 2 * usize::from(SLOTS) {
            let due = rounds.deadline().unwrap();
            let turn = rounds.turn(due).unwrap();
            assert_eq!(rounds.turn(due), None, "once");
            assert_eq!(turn.round, slots.len() / usize::from(SLOTS));
            slots.extend(turn.slots);
        }
        let expected: Vec<u16> = (0..SLOTS).chain(0..SLOTS).collect();
        assert_eq!(slots, expected);
    }
}
