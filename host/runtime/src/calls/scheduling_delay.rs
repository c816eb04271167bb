//! Measures how long a task that is ready waits for a worker thread.

use std::time::Duration;

use tokio::time::Instant;

use crate::activation::cohort;

/// The timer's resolution. Sleeping first lets the calls that were just started reach the run queue.
const PAUSE: Duration = Duration::from_millis(1);

/// Sleeps briefly, passes through the current runtime's run queue as a turn does, and returns the excess time.
pub(super) async fn measure() -> Duration {
    let due = Instant::now() + PAUSE;
    tokio::time::sleep_until(due).await;
    // A task that was just woken runs before those that wait.
    cohort::join().await;
    due.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_worker_delays_the_probe() {
        let busy = async { std::thread::sleep(10 * PAUSE) };
        let (delay, ()) = tokio::join!(biased; measure(), busy);
        assert!(delay >= 9 * PAUSE, "{delay:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_worker_does_not() {
        assert!(measure().await <= PAUSE);
    }
}
