//! How long calls from outside take on this host: counted since the start, for those who look now and again later.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Two buckets for each doubling, from 1 us to 72 minutes.
const BUCKETS: usize = 64;

/// Counts of calls by the time that they took.
#[derive(Debug)]
pub struct CallTimes {
    buckets: [AtomicU64; BUCKETS],
    failed: AtomicU64,
}

/// Calls from outside since the host's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCounts {
    /// The number of calls by the time that they took: in bucket `n` are those of less than `bound_us(n)` that are in no
    /// earlier one. Buckets behind the last call are left out.
    pub by_time: Vec<u64>,
    /// Calls that the host refused or that broke: those answered with a status of 500 and above.
    pub failed: u64,
}

impl CallCounts {
    /// Returns the bound of a bucket in microseconds.
    pub fn bound_us(bucket: usize) -> u64 {
        let power = 1 << (bucket / 2 + 1);
        if bucket.is_multiple_of(2) {
            power / 2 + power / 4
        } else {
            power
        }
    }
}

impl Default for CallTimes {
    fn default() -> CallTimes {
        CallTimes::new()
    }
}

impl CallTimes {
    pub fn new() -> CallTimes {
        CallTimes {
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
            failed: AtomicU64::new(0),
        }
    }

    /// Counts a call that was answered.
    pub fn count(&self, took: Duration, has_failed: bool) {
        self.buckets[bucket(took.as_micros() as u64)].fetch_add(1, Ordering::Relaxed);
        if has_failed {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns all counts.
    pub fn counts(&self) -> CallCounts {
        let mut by_time: Vec<u64> = self.buckets.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        let used = by_time.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        by_time.truncate(used);
        CallCounts {
            by_time,
            failed: self.failed.load(Ordering::Relaxed),
        }
    }
}

/// The bucket of a time: by its highest bit, and the one behind that.
fn bucket(micros: u64) -> usize {
    let micros = micros.max(1);
    let power = micros.ilog2() as usize;
    let is_upper_half = power > 0 && micros >> (power - 1) & 1 == 1;
    // One microsecond has no half.
    let bucket = if power == 0 {
        1
    } else {
        2 * power + usize::from(is_upper_half)
    };
    bucket.min(BUCKETS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_below_its_bucket_s_bound_and_above_the_one_before() {
        for micros in (0..5_000).chain([1 << 20, (1 << 31) - 1]) {
            let bucket = bucket(micros);
            assert!(micros < CallCounts::bound_us(bucket), "{micros} in {bucket}");
            assert!(
                bucket < 2 || micros >= CallCounts::bound_us(bucket - 1),
                "{micros} in {bucket}"
            );
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn calls_are_counted() {
        let times = CallTimes::new();
        assert_eq!(times.counts(), CallCounts::default());
        times.count(Duration::from_micros(2), false);
        times.count(Duration::from_micros(3), true);
        let counts = times.counts();
        assert_eq!((counts.by_time, counts.failed), (vec![0, 0, 1, 1], 1));
    }
}
