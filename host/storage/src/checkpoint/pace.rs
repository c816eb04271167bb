//! Spreads a checkpoint over time while calls commit.
//!
//! A round may take half a second of a processor. In one piece it would halve what a busy worker beside it can do. A
//! thread of low priority would hold locks while it waits, and couldn't hurry when the log fills up.

use std::time::{Duration, Instant};

use granary_core::id::Lsn;

/// A round works for at least this long between two pauses. A call on the same core waits for that work.
const WORK: Duration = Duration::from_micros(250);
/// How many times longer a pause is than the work before it, while the log has all its slack: a tenth of a processor.
const PAUSE_FACTOR: f64 = 9.0;
/// A step may have been long because it waited for the disk, and the slack is not looked at during a pause.
const MAX_PAUSE: Duration = Duration::from_millis(20);
/// The part of the log's limit that may be committed before a round stops pausing. Padding does not count: it is most
/// of the log at a moderate load, and costs the next round next to nothing.
const SLACK_SHARE: u64 = 6;

/// How far the log has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogExtent {
    pub(super) durable: Lsn,
    pub(super) bytes: u64,
    /// Bytes of the records that have become durable since the start.
    pub(super) committed_bytes: u64,
}

/// Decides when one round pauses.
#[derive(Debug)]
pub(super) struct Pace {
    working_since: Instant,
    /// What was durable at the last look.
    durable: Lsn,
    slack_bytes: u64,
    /// The log's bytes from which on the round does not pause.
    urgent_bytes: u64,
    /// Likewise for the committed ones.
    urgent_committed_bytes: u64,
}

impl Pace {
    /// The pace of a round that begins now. Above `limit_bytes` of log the host refuses turns.
    pub(super) fn new(now: Instant, log: LogExtent, limit_bytes: u64) -> Pace {
        let slack_bytes = (limit_bytes / SLACK_SHARE).max(1);
        Pace {
            working_since: now,
            durable: log.durable,
            slack_bytes,
            urgent_bytes: limit_bytes / 3 * 2,
            urgent_committed_bytes: log.committed_bytes + slack_bytes,
        }
    }

    /// How long the round pauses now.
    pub(super) fn pause(&mut self, now: Instant, log: LogExtent) -> Option<Duration> {
        // One grain with a long chain takes several times `WORK`, so a pause of fixed length would not limit the share.
        let worked = now.saturating_duration_since(self.working_since);
        if worked < WORK {
            return None;
        }
        let has_callers = std::mem::replace(&mut self.durable, log.durable) != log.durable;
        let pause = worked.mul_f64(PAUSE_FACTOR * self.slack_left(log)).min(MAX_PAUSE);
        let pause = (has_callers && !pause.is_zero()).then_some(pause);
        self.working_since = now + pause.unwrap_or_default();
        pause
    }

    /// From 1 to 0. Pauses shrink with it, so that a round which falls behind does not take half a core at once.
    fn slack_left(&self, log: LogExtent) -> f64 {
        let of_log = self.urgent_bytes.saturating_sub(log.bytes);
        let of_commits = self.urgent_committed_bytes.saturating_sub(log.committed_bytes);
        of_log.min(of_commits) as f64 / self.slack_bytes as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of the time that a round works, in 400 steps of length `step`, beside a log that may have 1,200 bytes.
    /// For each step, `log` has its place, its bytes, and those that were committed.
    fn share(step: Duration, log: impl Fn(u64) -> (u64, u64, u64)) -> u128 {
        let extent = |at| LogExtent {
            durable: Lsn(log(at).0),
            bytes: log(at).1,
            committed_bytes: log(at).2,
        };
        let began = Instant::now();
        let (mut now, mut pace) = (began, Pace::new(began, extent(0), 1200));
        for at in 1..=400 {
            now += step;
            now += pace.pause(now, extent(at)).unwrap_or_default();
        }
        (step * 400 * 100).as_micros() / (now - began).as_micros()
    }

    #[test]
    fn a_round_takes_a_tenth_however_long_its_steps_are() {
        for step in [WORK / 4, WORK, WORK * 4] {
            assert_eq!(share(step, |at| (at, 400, 0)), 10, "{step:?}");
        }
    }

    #[test]
    fn a_round_pauses_only_while_others_commit() {
        assert_eq!(share(WORK, |_| (0, 400, 0)), 100);
        assert_eq!(share(WORK, |at| (at.min(40), 400, 0)), 52);
    }

    #[test]
    fn a_long_step_has_a_bounded_pause() {
        assert_eq!(share(MAX_PAUSE, |at| (at, 400, 0)), 50);
    }

    #[test]
    fn a_round_speeds_up_as_commits_use_its_slack() {
        let after = |committed: u64| share(WORK, |at| (at, 400, 5000 + at.min(1) * committed));
        assert_eq!([0, 100, 180, 200, 900].map(after), [10, 18, 52, 100, 100]);
    }

    #[test]
    fn padding_hurries_a_round_only_by_making_the_log_long() {
        let beside = |bytes: u64| share(WORK, |at| (at, bytes, 0));
        assert_eq!([600, 700, 800, 1100].map(beside), [10, 18, 100, 100]);
    }
}
