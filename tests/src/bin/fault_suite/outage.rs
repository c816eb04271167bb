//! Decides when a host has to serve a grain, and finds the longest time for which it did not.

use std::ops::Range;
use std::time::Duration;

/// The longest outage allowed for a grain with a reachable majority.
pub(crate) const LIMIT: Duration = Duration::from_secs(10);

/// Groups of hosts that can exchange messages, if necessary through one another.
#[derive(Clone, Debug)]
pub(crate) struct Reach(pub(crate) Vec<Vec<usize>>);

/// A period with constant reach. Consecutive phases overlap while a fault is being injected or healed, because the
/// moment of the change is unknown. A host has to serve a grain only if all current phases require it.
#[derive(Clone, Debug)]
pub(crate) struct Phase {
    pub(crate) time: Range<Duration>,
    pub(crate) reach: Reach,
}

impl Reach {
    /// Whether `host` can reach a majority of these replicas.
    pub(crate) fn has_majority(&self, host: usize, replicas: &[usize]) -> bool {
        let Some(group) = self.0.iter().find(|group| group.contains(&host)) else {
            return false;
        };
        2 * replicas.iter().filter(|replica| group.contains(replica)).count() > replicas.len()
    }
}

/// The longest interval in which `host` had to serve a grain and did not. `served` holds the times of its successful
/// replies in ascending order.
pub(crate) fn longest(phases: &[Phase], host: usize, replicas: &[usize], served: &[Duration]) -> Range<Duration> {
    let mut longest = Duration::ZERO..Duration::ZERO;
    for window in required(phases, host, replicas) {
        let replies = served.iter().copied().filter(|time| window.contains(time));
        let mut start = window.start;
        for end in replies.chain([window.end]) {
            if end - start > longest.end - longest.start {
                longest = start..end;
            }
            start = end;
        }
    }
    longest
}

/// The whole run except for the phases in which the host has no majority.
fn required(phases: &[Phase], host: usize, replicas: &[usize]) -> Vec<Range<Duration>> {
    let mut windows = Vec::new();
    let mut start = phases[0].time.start;
    for excused in phases.iter().filter(|phase| !phase.reach.has_majority(host, replicas)) {
        windows.push(start..excused.time.start);
        start = excused.time.end;
    }
    windows.push(start..phases[phases.len() - 1].time.end);
    windows.retain(|window| !window.is_empty());
    windows
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Five hosts, of which 0 and 1 are cut off between seconds 2 and 3, and are back between 15 and 16.
    fn outage(host: usize, replicas: [usize; 3], served: &[u64]) -> Range<u64> {
        let phase = |start, end, groups: &[&[usize]]| Phase {
            time: Duration::from_secs(start)..Duration::from_secs(end),
            reach: Reach(groups.iter().map(|group| group.to_vec()).collect()),
        };
        let phases = [
            phase(0, 3, &[&[0, 1, 2, 3, 4]]),
            phase(2, 16, &[&[0, 1], &[2, 3, 4]]),
            phase(15, 30, &[&[0, 1, 2, 3, 4]]),
        ];
        let served: Vec<Duration> = served.iter().copied().map(Duration::from_secs).collect();
        let outage = longest(&phases, host, &replicas, &served);
        outage.start.as_secs()..outage.end.as_secs()
    }

    #[test]
    fn an_outage_counts_only_where_a_majority_of_the_replicas_is_reachable() {
        let served = [1, 21, 24, 27];
        assert_eq!(outage(2, [0, 2, 3], &served), 1..21);
        assert_eq!(outage(0, [0, 2, 3], &served), 16..21);
        // The smaller side of the partition has this grain's majority.
        assert_eq!(outage(0, [0, 1, 2], &served), 1..21);
        assert_eq!(outage(2, [0, 1, 2], &served), 16..21);
    }

    #[test]
    fn a_grain_that_never_recovers_is_out_until_the_end() {
        assert_eq!(outage(2, [2, 3, 4], &[1, 2]), 2..30);
        assert_eq!(outage(0, [2, 3, 4], &[1, 2]), 16..30);
        assert_eq!(outage(2, [2, 3, 4], &[]), 0..30);
        assert_eq!(outage(5, [2, 3, 4], &[]), 0..0, "host 5 never ran");
    }
}
