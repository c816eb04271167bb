//! Measures a turn's CPU time for balancing, and its duration for the grain's history.
//!
//! Elapsed time would include the time in which the thread is preempted or throttled, so every grain of a saturated host
//! would look too large for any other. The thread's CPU clock takes a system call, which is too slow for each small turn. So
//! it is read only when its last reading is old, and a turn that ends soon after one counts in full.

use std::cell::Cell;
use std::pin::Pin;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// How long a reading serves, which is also the most by which a poll is measured wrongly.
const READING_LIFE: Duration = Duration::from_micros(200);

thread_local! {
    static LAST_READING: Cell<Option<Reading>> = const { Cell::new(None) };
}

/// How long a turn was at work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TurnTime {
    /// Its CPU time.
    pub(super) running_nanos: u64,
    /// The time from its beginning to its end.
    pub(super) whole: Duration,
}

/// The thread's CPU time at an instant.
#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    cpu: Duration,
}

impl Reading {
    fn recent(now: Instant) -> Reading {
        let last = LAST_READING.get().filter(|last| now - last.at < READING_LIFE);
        last.unwrap_or_else(|| {
            let cpu = clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default();
            let reading = Reading { at: now, cpu };
            LAST_READING.set(Some(reading));
            reading
        })
    }

    /// The time in which the thread has not run since an earlier reading.
    fn paused_since(self, earlier: Reading) -> Duration {
        (self.at - earlier.at).saturating_sub(self.cpu.saturating_sub(earlier.cpu))
    }
}

/// Runs a turn and adds its measurements to `time`. No `async fn`, which would copy the turn and its large result.
pub(super) fn measure<F: Future>(mut turn: Pin<&mut F>, time: &mut TurnTime) -> impl Future<Output = F::Output> {
    let mut first = None;
    std::future::poll_fn(move |cx| {
        let began = Instant::now();
        let before = Reading::recent(began);
        let poll = turn.as_mut().poll(cx);
        let now = Instant::now();
        let paused = Reading::recent(now).paused_since(before);
        time.running_nanos += (now - began).saturating_sub(paused).as_nanos() as u64;
        time.whole = now - *first.get_or_insert(began);
        poll
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    const WORK: Duration = Duration::from_millis(5);
    const PAUSE: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn a_turn_is_charged_for_its_work_but_not_for_a_pause_of_its_thread() {
        let cpu = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
        let began = cpu();
        let turn = async {
            let until = cpu() + WORK;
            while cpu() < until {}
            std::thread::sleep(PAUSE);
        };
        let mut time = TurnTime::default();
        measure(pin!(turn), &mut time).await;
        let charged = Duration::from_nanos(time.running_nanos);
        assert!(
            time.whole >= WORK + PAUSE && charged >= WORK && charged <= cpu() - began,
            "{time:?}"
        );
    }
}
