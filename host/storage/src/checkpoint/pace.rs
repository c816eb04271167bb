//! Spreads a checkpoint over time while calls commit.
//!
//! A round may take half a second of a processor. In one piece it would halve what a busy worker beside it can do. A
//! thread of low priority would hold locks while it waits, and couldn't hurry when the log fills up.

use std::time::{Duration, Instant};

use granary_core::id::Lsn;

/// A round works and pauses for so long in turn: a fifth of a processor.
const WORK: Duration = Duration::from_millis(1);
const PAUSE: Duration = Duration::from_millis(4);
/// The part of its limit by which the log may grow before a round stops pausing.
const SLACK_SHARE: u64 = 12;

/// How far the log has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogExtent {
    pub(super) durable: Lsn,
    pub(super) bytes: u64,
}

/// Decides when one round pauses.
#[derive(Debug)]
pub(super) struct Pace {
    next_look: Instant,
    /// What was durable at the last look.
    durable: Lsn,
    /// The log's bytes from which on the round hurries.
    urgent_bytes: u64,
}

impl Pace {
    /// The pace of a round that begins now. Above `limit_bytes` of log the host refuses turns.
    pub(super) fn new(now: Instant, log: LogExtent, limit_bytes: u64) -> Pace {
        Pace {
            next_look: now + WORK,
            durable: log.durable,
            urgent_bytes: (log.bytes + limit_bytes / SLACK_SHARE).min(limit_bytes / 3 * 2),
        }
    }

    /// How long the round pauses now.
    pub(super) fn pause(&mut self, now: Instant, log: LogExtent) -> Option<Duration> {
        if now < self.next_look {
            return None;
        }
        let has_callers = std::mem::replace(&mut self.durable, log.durable) != log.durable;
        let pause = (has_callers && log.bytes < self.urgent_bytes).then_some(PAUSE);
        self.next_look = now + pause.unwrap_or_default() + WORK;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses in 100 ms of work beside a log that may have 1,200 bytes. `log` has its place and bytes for each step.
    fn pauses(log: impl Fn(u64) -> (u64, u64)) -> usize {
        let extent = |step| LogExtent {
            durable: Lsn(log(step).0),
            bytes: log(step).1,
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
        assert_eq!(pauses(|step| (step, 600)), 100);
        assert_eq!(pauses(|step| (step.min(40), 600)), 10);
    }

    #[test]
    fn a_round_hurries_when_the_log_has_grown_much_or_is_long() {
        assert_eq!(pauses(|step| (step, 600 + step)), 24);
        assert_eq!(pauses(|step| (step, 800)), 0);
    }
}
