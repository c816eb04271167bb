//! Paces refusals, so that they cannot crowd out work.
//!
//! A client that is refused quickly can send its next request at once, and a host that refuses everything beyond its
//! capacity has half of its goodput left at twice that load. So beyond a certain rate, refusals are delayed. Their
//! connections are not read meanwhile, which pushes back on the clients.
//!
//! The rate is a fixed minimum or the rate of answered calls, whichever is higher, so it scales with the host's speed.

use crate::time::Time;

const SECOND: u64 = 1_000_000_000;
/// After a quiet period, this much time's worth of refusals may be sent at once.
const BURST_NANOS: u64 = SECOND / 10;
/// The shortest period over which the rate of answered calls is measured.
const WINDOW_NANOS: u64 = SECOND / 10;
/// The longest delay. Once it is reached, every connection can be refused once in this time, so it must be long enough
/// that the default limit of 10,000 connections cannot keep a slow host busy.
const MAX_DELAY_NANOS: u64 = 5 * SECOND;

/// Decides how long each refusal is delayed.
#[derive(Clone, Debug)]
pub struct Pacer {
    max_spacing_nanos: u64,
    spacing_nanos: u64,
    /// The time slot of the last refusal. A refusal is sent [`BURST_NANOS`] before its slot.
    last_slot: Time,
    window_start: Time,
    answered: u64,
}

impl Pacer {
    /// A pacer that allows at least `per_second` refusals.
    pub fn new(per_second: u64) -> Pacer {
        let spacing_nanos = SECOND / per_second.max(1);
        Pacer {
            max_spacing_nanos: spacing_nanos,
            spacing_nanos,
            last_slot: Time::default(),
            window_start: Time::default(),
            answered: 0,
        }
    }

    /// Counts an answered call.
    pub fn answered(&mut self) {
        self.answered += 1;
    }

    /// Schedules a refusal, and returns how many nanoseconds to delay it.
    pub fn refused(&mut self, now: Time) -> u64 {
        let window = now.nanos_since(self.window_start);
        if window >= WINDOW_NANOS {
            let between_answers = window.checked_div(self.answered).unwrap_or(u64::MAX);
            self.spacing_nanos = between_answers.min(self.max_spacing_nanos);
            (self.window_start, self.answered) = (now, 0);
        }
        let free_until = now.plus_nanos(BURST_NANOS);
        let slot = self.last_slot.max(now).plus_nanos(self.spacing_nanos);
        self.last_slot = slot.min(free_until.plus_nanos(MAX_DELAY_NANOS));
        self.last_slot.nanos_since(free_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn refusals_beyond_a_burst_are_spaced_up_to_the_longest_delay() {
        let mut pacer = Pacer::new(1_000);
        let delays: Vec<u64> = (0..10_000).map(|_| pacer.refused(Time(0))).collect();
        assert_eq!(delays[99..][..3], [0, MS, 2 * MS]);
        assert_eq!(delays.last(), Some(&MAX_DELAY_NANOS));
        assert_eq!(pacer.refused(Time(MAX_DELAY_NANOS + MS)), 0);
    }

    #[test]
    fn a_host_may_refuse_as_many_calls_as_it_answers() {
        let mut pacer = Pacer::new(1_000);
        (0..10_000).for_each(|_| pacer.answered());
        let immediate = (0..5_000).filter(|_| pacer.refused(Time(SECOND)) == 0);
        assert_eq!(immediate.count(), 1_000, "a burst at 10,000 a second");
    }
}
