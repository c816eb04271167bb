//! Exponential backoff. Callers add their own jitter, and decide when to give up.

use std::time::Duration;

/// A delay that doubles with each retry, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
}

impl Backoff {
    /// `first` is the delay before the first retry.
    pub const fn new(first: Duration, limit: Duration) -> Backoff {
        Backoff { first, limit }
    }

    /// The delay after `retries` earlier ones.
    pub fn delay(self, retries: u32) -> Duration {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(doubled(nanos(self.first), retries, nanos(self.limit)))
    }

    /// Returns the next delay, and doubles the one after it.
    pub fn advance(&mut self) -> Duration {
        let next = self.delay(1);
        std::mem::replace(&mut self.first, next)
    }
}

/// `first` doubled so many times, up to `limit`. For state machines, which count time in integers.
pub fn doubled(first: u64, times: u32, limit: u64) -> u64 {
    first.saturating_mul(2_u64.saturating_pow(times)).min(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_and_never_overflow() {
        let start = Backoff::new(Duration::from_millis(3), Duration::from_millis(20));
        let mut backoff = start;
        for (retries, millis) in (0..).zip([3, 6, 12, 20, 20]) {
            assert_eq!(start.delay(retries), Duration::from_millis(millis));
            assert_eq!(backoff.advance(), Duration::from_millis(millis));
        }
        assert_eq!(start.delay(u32::MAX), Duration::from_millis(20));
        assert_eq!(doubled(3, 64, u64::MAX), u64::MAX);
    }
}
