//! What goes wrong in a run: the failures that a test asks for, and those that a seed chooses.

use std::collections::BTreeMap;

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::message::{Envelope, Work};

use crate::world::World;

/// One in so many chances for a random fault is taken.
const ODDS: u64 = 8;
/// Random faults in one call of the test, or at one time of the clock. Without a bound, a long run might never end.
const BUDGET: u32 = 64;

/// A failure for a grain's next call or delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fail {
    /// The request does not reach the grain.
    Refused(CallFailure),
    /// The method runs to its end, and then traps.
    Trap,
    /// The turn commits, but its reply is lost.
    ReplyLost,
    /// The grain's host crashes during the turn.
    Crash {
        /// How many calls to other grains complete first. If the turn makes fewer, the host crashes at its end.
        after_calls: usize,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// Whether the seed chooses faults.
    pub(crate) are_random: bool,
    pub(crate) next: BTreeMap<GrainName, Fail>,
    spent: u32,
}

impl Faults {
    /// The failure that a test has asked for, if this request is a call. A delivery gets its failure when its turn begins,
    /// because most requests about effects run none.
    pub(crate) fn take_for(&mut self, envelope: &Envelope) -> Option<Fail> {
        let is_call = matches!(envelope.work, Work::Call { .. });
        is_call.then(|| self.next.remove(&envelope.grain)).flatten()
    }

    pub(crate) fn renew(&mut self) {
        self.spent = 0;
    }
}

impl World {
    /// Whether the seed wants a fault here.
    pub(crate) fn strikes(&mut self) -> bool {
        let strikes = self.faults.are_random && self.faults.spent < BUDGET && self.rng.below(ODDS) == 0;
        self.faults.spent += u32::from(strikes);
        strikes
    }

    /// A crash for a turn that is about to begin, if the seed wants one.
    pub(crate) fn random_crash(&mut self) -> Option<Fail> {
        let after_calls = self.strikes().then(|| self.rng.below(4) as usize)?;
        Some(Fail::Crash { after_calls })
    }

    /// Puts items in the order of the seed, if there is one.
    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        if self.is_seeded {
            (1..items.len()).for_each(|last| items.swap(last, self.rng.below(last as u64 + 1) as usize));
        }
    }
}
