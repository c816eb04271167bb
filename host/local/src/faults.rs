//! What goes wrong in a run: the failures that a test asks for, and those that a seed chooses.

use std::collections::BTreeMap;

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::message::{Envelope, Work};
use granary_core::system::TASK_METHOD;

/// One in so many chances for a random fault is taken.
const ODDS: u64 = 8;
/// Random faults in one call of the test, or at one time of the clock. Without a bound, a long run might never end.
const BUDGET: u32 = 64;

/// The [`Event::Fault`](crate::Event::Fault) that follows the beginning of a turn with [`Fail::Trap`].
pub const INJECTED_TRAP: &str = "its turn is going to trap";
/// The one that precedes a step which is going to crash because [every step does](crate::Local::crash_at_every_step).
pub const CRASHING_STEP: &str = "its step is going to crash";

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
    pub(crate) crashes_at_steps: bool,
    pub(crate) next: BTreeMap<GrainName, Fail>,
    spent: u32,
}

impl Faults {
    pub(crate) fn new(are_random: bool) -> Faults {
        Faults {
            are_random,
            ..Faults::default()
        }
    }

    /// Whether any request may meet a crash, so that callers have to retry as a client library does.
    pub(crate) fn need_retries(&self) -> bool {
        self.are_random || self.crashes_at_steps
    }

    /// The failure that a test has asked for, if this request is a call. A delivery gets its failure when its turn begins,
    /// because most requests about effects run none.
    pub(crate) fn take_for(&mut self, envelope: &Envelope) -> Option<Fail> {
        let is_call = matches!(&envelope.work, Work::Call { method, .. } if **method != *TASK_METHOD);
        is_call.then(|| self.next.remove(&envelope.grain)).flatten()
    }

    /// Whether the seed wants a fault here. `draw` returns a number below its argument.
    pub(crate) fn strikes(&mut self, draw: impl FnOnce(u64) -> u64) -> bool {
        let strikes = self.are_random && self.spent < BUDGET && draw(ODDS) == 0;
        self.spent += u32::from(strikes);
        strikes
    }

    pub(crate) fn renew(&mut self) {
        self.spent = 0;
    }
}
