//! Measures how long a task from the network's thread waits for a worker thread, by an empty task now and then.
//!
//! Calls that other hosts pass on are admitted or refused before any worker sees them, so they have no wait of their own
//! to go by.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::activation::cohort;

/// The least time from one probe to the next: several in each window of the admission control.
const INTERVAL: Duration = Duration::from_millis(5);

const UNPOISONED: &str = "no panic under this lock";

/// Measures the wait for a worker thread, as long as somebody asks.
#[derive(Debug, Default)]
pub(super) struct SchedulingDelay(Arc<Mutex<Probe>>);

#[derive(Debug, Default)]
struct Probe {
    sent: Option<Instant>,
    is_waiting: bool,
    /// The wait of the last probe that has run.
    waited: Duration,
}

impl SchedulingDelay {
    /// Returns the wait as it was seen last, and sends the next probe to the current runtime if one is due.
    pub(super) fn sample(&self) -> Duration {
        let now = Instant::now();
        let mut probe = self.0.lock().expect(UNPOISONED);
        let (age, waited) = (probe.sent.map_or(INTERVAL, |sent| now - sent), probe.waited);
        if probe.is_waiting {
            return waited.max(age);
        }
        if age >= INTERVAL {
            (probe.sent, probe.is_waiting) = (Some(now), true);
            drop(probe);
            let probe = self.0.clone();
            tokio::spawn(async move {
                // Through the same queues as a turn.
                cohort::join().await;
                let mut probe = probe.lock().expect(UNPOISONED);
                (probe.waited, probe.is_waiting) = (now.elapsed(), false);
            });
        }
        waited
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_worker_shows_before_and_after_the_probe_has_run() {
        let delay = SchedulingDelay::default();
        assert_eq!(delay.sample(), Duration::ZERO);
        // The one thread does nothing else meanwhile.
        std::thread::sleep(2 * INTERVAL);
        assert!(delay.sample() >= 2 * INTERVAL);
        tokio::task::yield_now().await;

        tokio::time::pause();
        assert!(delay.sample() >= 2 * INTERVAL);
        tokio::task::yield_now().await;
        assert_eq!(delay.sample(), Duration::ZERO, "the second probe ran at once");
    }
}
