//! Spreads a checkpoint over time while calls commit.
//!
//! A round may take half a second of a processor. In one piece it would halve what a busy worker beside it can do. A
//! thread of low priority would hold locks while it waits, and couldn't hurry when the log fills up.

use std::time::{Duration, Instant};

use granary_core::id::Lsn;

/// A round works and pauses for so long in turn: a fifth of a processor. A call on the same core waits for the work each
/// time that it changes threads, so that has to be shorter than a call.
const WORK: Duration = Duration::from_micros(250);
const PAUSE: Duration = Duration::from_millis(1);
/// The part of the log's limit that may be committed before a round stops pausing. Padding does not count: it is most
/// of the log at a moderate load, and costs the next round next to nothing.
const SLACK_SHARE: u64 = 12;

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
    next_look: Instant,
    /// What was durable at the last look.
    durable: Lsn,
    /// The log's bytes from which on the round hurries.
    urgent_bytes: u64,
    /// Likewise for the committed ones.
    urgent_committed_bytes: u64,
}

impl Pace {
    /// The pace of a round that begins now. Above `limit_bytes` of log the host refuses turns.
    pub(super) fn new(now: Instant, log: LogExtent, limit_bytes: u64) -> Pace {
        Pace {
            next_look: now + WORK,
            durable: log.durable,
            urgent_bytes: limit_bytes / 3 * 2,
            urgent_committed_bytes: log.committed_bytes + limit_bytes / SLACK_SHARE,
        }
    }

    /// How long the round pauses now.
    pub(super) fn pause(&mut self, now: Instant, log: LogExtent) -> Option<Duration> {
        if now < self.next_look {
            return None;
        }
        let has_callers = std::mem::replace(&mut self.durable, log.durable) != log.durable;
        let is_urgent = log.bytes >= self.urgent_bytes || log.committed_bytes >= self.urgent_committed_bytes;
        let pause = (has_callers && !is_urgent).then_some(PAUSE);
        self.next_look = now + pause.unwrap_or_default() + WORK;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses in 100 turns of work beside a log that may have 1,200 bytes. For each step, `log` has its place, its bytes,
    /// and those that were committed.
    fn pauses(log: impl Fn(u64) -> (u64, u64, u64)) -> usize {
        let extent = |step| LogExtent {
            durable: Lsn(log(step).0),
            bytes: log(step).1,
            committed_bytes: log(step).2,
        };
        let mut now = Instant::now();
        let mut pace = Pace::new(now, extent(0), 1200);
        let step = |step| {
            now += WORK / 4;
            pace.pause(now, extent(step)).map(|pause| now += pause)
        };
        (1..=400).filter_map(step).count()
    }

    #[test]
    fn a_round_pauses_while_others_commit_and_only_then() {
        assert_eq!(pauses(|step| (step, 600, 0)), 100);
        assert_eq!(pauses(|step| (step.min(40), 600, 0)), 10);
    }

    #[test]
    fn a_round_hurries_when_the_log_has_grown_much_or_is_long() {
        assert_eq!(pauses(|step| (step, 600 + step, 5000 + step)), 24);
        assert_eq!(pauses(|step| (step, 800, 0)), 0);
    }

    #[test]
    fn padding_hurries_a_round_only_by_making_the_log_long() {
        assert_eq!(pauses(|step| (step, 399 + step, step / 20)), 100);
        assert_eq!(pauses(|step| (step, 600 + step, step / 20)), 49);
    }
}
