//! When a host keeps its queues shorter than usual.
//!
//! A host is slow to begin refusing, so that a burst is served. But a surplus that lasts keeps every queue as long as it
//! may be, for no gain. So a host that has refused a call is **strict** for a while (as in Maurer, *Fail at Scale*, 2015).
//!
//! A strict host refuses calls that it could have served, so those refusals prove nothing. Each period ends, and the next
//! one is longer if the surplus is back at once.

use crate::time::Time;

/// The first period, and how soon after a period a surplus counts as the same one.
const SHORTEST_NANOS: u64 = 100_000_000;
/// The longest period: so long a host may refuse without need after an overload.
const LONGEST_NANOS: u64 = 3_200_000_000;
const GROWTH: u64 = 4;
/// A strict host has this part of its target, and of the calls that it takes on without a question.
const PART: u64 = 4;

/// The period in which a host is strict, or was last.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Strictness {
    until: Time,
    period_nanos: u64,
}

impl Strictness {
    /// Notes that a call was refused.
    pub(super) fn refused(&mut self, now: Time) {
        if now < self.until {
            return;
        }
        let is_back = now.nanos_since(self.until) < SHORTEST_NANOS;
        let longer = if is_back { self.period_nanos * GROWTH } else { 0 };
        self.period_nanos = longer.clamp(SHORTEST_NANOS, LONGEST_NANOS);
        self.until = now.plus_nanos(self.period_nanos);
    }

    /// What holds now of a limit.
    pub(super) fn limit(&self, now: Time, usual: u64) -> u64 {
        if now < self.until { usual.div_ceil(PART) } else { usual }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_grow_while_the_surplus_comes_back_at_once() {
        let (mut strictness, mut now) = (Strictness::default(), Time(0));
        for (pause_ms, period_ms) in [(0, 100), (10, 400), (10, 1600), (10, 3200), (10, 3200), (500, 100)] {
            now = now.plus_nanos(pause_ms * 1_000_000);
            for _ in 0..period_ms {
                strictness.refused(now);
                assert_eq!(strictness.limit(now, 64), 16);
                now = now.plus_nanos(1_000_000);
            }
            assert_eq!(strictness.limit(now, 64), 64, "after {period_ms} ms");
        }
    }
}
