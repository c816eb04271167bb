//! How much of its time limit a child has used. Time spent waiting for a CPU does not count: it says nothing about the
//! module.

use std::fs;
use std::time::Duration;

/// The unit of CPU times in `/proc`, which Linux fixes for user space.
const TICK: Duration = Duration::from_millis(10);
/// After this time, or the limit if that is shorter, a child at low priority is checked for starvation.
const PROBATION: Duration = Duration::from_secs(5);
/// A child is starved if it could use less than this fraction of the elapsed time.
const STARVED_BELOW_ONE_IN: u32 = 3;
/// Elapsed time is bounded too, at this multiple of the limit, so that a deploy always ends.
const ELAPSED_MOST_TIMES: u32 = 10;

/// A child's scheduling priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// Calls go first.
    Low,
    /// The host's own.
    Normal,
}

/// Why a child has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overrun {
    TimedOut,
    /// The machine is too busy to finish at low priority.
    Starved,
}

/// What the kernel reports of a process.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    cpu: Duration,
    is_runnable: bool,
}

impl Usage {
    /// Without `/proc` a process appears blocked, so all elapsed time counts.
    pub(super) fn of(pid: u32) -> Usage {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // Fields 14 and 15 of proc_pid_stat(5): user and system time.
        let ticks = fields(&stat)
            .skip(11)
            .take(2)
            .filter_map(|ticks| ticks.parse::<u32>().ok());
        let threads = fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten()
            .flatten();
        let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
        Usage {
            cpu: ticks.map(|ticks| TICK * ticks).sum(),
            is_runnable: stats.any(|stat| fields(&stat).next() == Some("R")),
        }
    }
}

/// The fields from the third on. The second is the process's name, which may contain anything.
fn fields(stat: &str) -> impl Iterator<Item = &str> {
    stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace()
}

/// The time limit of one child.
#[derive(Debug)]
pub(super) struct Budget {
    limit: Duration,
    priority: Priority,
    used: Duration,
    /// Elapsed time and CPU time at the last sample.
    last: (Duration, Duration),
}

impl Budget {
    pub(super) fn new(limit: Duration, priority: Priority) -> Budget {
        Budget {
            limit,
            priority,
            used: Duration::ZERO,
            last: Default::default(),
        }
    }

    /// Takes a sample, `elapsed` after the child's start.
    pub(super) fn charge(&mut self, elapsed: Duration, usage: Usage) -> Result<(), Overrun> {
        let (interval, cpu) = (
            elapsed.saturating_sub(self.last.0),
            usage.cpu.saturating_sub(self.last.1),
        );
        self.last = (elapsed, usage.cpu);
        self.used += if usage.is_runnable { interval.min(cpu) } else { interval };
        let is_starved = elapsed >= PROBATION.min(self.limit) && self.used < elapsed / STARVED_BELOW_ONE_IN;
        if self.used >= self.limit || elapsed / ELAPSED_MOST_TIMES >= self.limit {
            Err(Overrun::TimedOut)
        } else if is_starved && self.priority == Priority::Low {
            Err(Overrun::Starved)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Why and after how many seconds a child with a limit of a minute ends, given its share of one CPU.
    fn end(priority: Priority, cpu_percent: u32, is_runnable: bool) -> (Overrun, u32) {
        let second = Duration::from_secs(1);
        let mut budget = Budget::new(second * 60, priority);
        let mut samples = (1..).map(|at| {
            let cpu = second * at * cpu_percent / 100;
            (budget.charge(second * at, Usage { cpu, is_runnable }), at)
        });
        samples.find_map(|(charged, at)| Some((charged.err()?, at))).unwrap()
    }

    #[test]
    fn a_child_that_runs_or_hangs_ends_at_its_limit() {
        for (cpu_percent, is_runnable) in [(100, true), (400, true), (0, false)] {
            assert_eq!(end(Priority::Low, cpu_percent, is_runnable), (Overrun::TimedOut, 60));
        }
    }

    #[test]
    fn waiting_for_a_cpu_does_not_count_up_to_a_bound() {
        assert_eq!(end(Priority::Low, 50, true), (Overrun::TimedOut, 120));
        assert_eq!(end(Priority::Normal, 25, true), (Overrun::TimedOut, 240));
        assert_eq!(end(Priority::Normal, 1, true), (Overrun::TimedOut, 600));
    }

    #[test]
    fn starvation_at_low_priority_is_noticed_early() {
        assert_eq!(end(Priority::Low, 10, true), (Overrun::Starved, 5));
    }

    #[test]
    fn a_busy_process_is_runnable_and_accumulates_cpu_time() {
        let first = Usage::of(std::process::id());
        assert!(first.is_runnable);
        assert!((0..1_000_000).any(|_| Usage::of(std::process::id()).cpu > first.cpu));
    }
}
