//! How many log records all guests of a host write together: a bucket that fills with time.
//!
//! Each turn's records are bounded, but turns are many: together they could fill a disk with log, or keep all
//! processors busy with formatting it. **Not here:** which records are dropped within a turn.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The bucket holds the records of so many seconds.
const BURST_SECONDS: f64 = 1.0;
/// How often the host's log says that records are dropped.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// The bucket of all guests' log records.
#[derive(Debug)]
pub(crate) struct LogRate {
    per_second: f64,
    bucket: Mutex<Bucket>,
    dropped: AtomicU64,
}

#[derive(Debug)]
struct Bucket {
    left: f64,
    filled: Instant,
    /// When the log was last told, and how many records had been dropped by then.
    told: Option<Instant>,
    told_of: u64,
}

impl LogRate {
    pub(crate) fn new(per_second: u32, now: Instant) -> LogRate {
        let per_second = f64::from(per_second);
        LogRate {
            per_second,
            bucket: Mutex::new(Bucket {
                left: per_second * BURST_SECONDS,
                filled: now,
                told: None,
                told_of: 0,
            }),
            dropped: AtomicU64::new(0),
        }
    }

    /// Whether a record may be written now; counts it as dropped otherwise.
    ///
    /// `used` is the fraction of its own limit that the turn has written. The more that is, the fuller the bucket must
    /// be, so a grain that writes too much loses its later records and leaves other turns their first ones.
    pub(super) fn admits(&self, now: Instant, used: f64) -> bool {
        let mut bucket = self.bucket.lock().unwrap_or_else(PoisonError::into_inner);
        let since = now.saturating_duration_since(bucket.filled).as_secs_f64();
        bucket.left = (bucket.left + since * self.per_second).min(self.per_second * BURST_SECONDS);
        bucket.filled = bucket.filled.max(now);
        if bucket.left >= 1.0 + (used * self.per_second * BURST_SECONDS / 2.0).floor() {
            bucket.left -= 1.0;
            return true;
        }
        let dropped = self.dropped.fetch_add(1, Ordering::Relaxed) + 1;
        let is_due = bucket
            .told
            .is_none_or(|told| now.saturating_duration_since(told) >= NOTICE_INTERVAL);
        if is_due {
            let (records, limit) = (dropped - bucket.told_of, self.per_second);
            (bucket.told, bucket.told_of) = (Some(now), dropped);
            drop(bucket);
            tracing::warn!(
                records,
                "guests are writing more than {limit} log records per second; dropping the excess"
            );
        }
        false
    }

    /// Records dropped since the start.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_lets_a_seconds_records_through_and_fills_with_time() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let rate = LogRate::new(100, start);
        let admitted = |now| (0..1_000).filter(|_| rate.admits(now, 0.0)).count();
        assert_eq!(admitted(at(0)), 100);
        assert_eq!(rate.dropped(), 900);
        assert_eq!(admitted(at(250)), 25);
        assert_eq!(admitted(at(250)), 0);
        assert_eq!(admitted(at(3_600_000)), 100, "no more than a second's");
        assert_eq!(admitted(at(0)), 0, "an earlier time fills nothing");
    }

    #[test]
    fn a_grain_that_floods_the_log_leaves_room_for_quiet_turns() {
        let start = Instant::now();
        let rate = LogRate::new(10_000, start);
        for ms in 0..1000 {
            let now = start + Duration::from_millis(ms);
            let turn = |records: u32| {
                (0..records)
                    .filter(|n| rate.admits(now, f64::from(*n) / 1000.0))
                    .count()
            };
            turn(1000);
            assert_eq!(turn(1), 1);
        }
        assert!(rate.dropped() >= 980_000);
    }
}
