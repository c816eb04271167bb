//! Sends many requests concurrently, for commands that go through all grains of a type.

use granary_core::backoff;

use std::collections::VecDeque;
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::{Failure, Target};

/// How long a request is retried, which covers a host's restart or fail-over.
const RETRY_TIME: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Runs `work` on up to `jobs` items at a time, and hands the results to `consume` in the items' order. At most `jobs`
/// items and results are in memory. The first error ends it.
pub(crate) fn in_order<I: Send, O: Send>(
    (target, jobs): (&Target, u16),
    items: impl Iterator<Item = Result<I, Failure>>,
    work: impl Fn(&Client, I) -> O + Sync,
    mut consume: impl FnMut(O) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (queue, queued) = mpsc::channel::<(I, mpsc::Sender<O>)>();
    let queued = Mutex::new(queued);
    let next = || queued.lock().ok()?.recv().ok();
    std::thread::scope(|scope| {
        // Dropped on every way out, which ends the workers.
        let queue = queue;
        for _ in 0..jobs {
            scope.spawn(|| {
                let client = Client::for_states(target);
                while let Some((item, done)) = next() {
                    let _ = done.send(work(&client, item));
                }
            });
        }
        let mut finish = |result: mpsc::Receiver<O>| consume(result.recv().expect("a worker does not panic"));
        let mut window = VecDeque::new();
        for item in items {
            if window.len() == usize::from(jobs) {
                window.pop_front().map_or(Ok(()), &mut finish)?;
            }
            let (done, result) = mpsc::channel();
            let _ = queue.send((item?, done));
            window.push_back(result);
        }
        window.into_iter().try_for_each(finish)
    })
}

/// Exponential backoff with an end.
pub(crate) struct Backoff {
    /// Counted from the first failure, because an attempt may itself take long.
    until: Option<Instant>,
    delays: backoff::Backoff,
}

impl Backoff {
    pub(crate) fn new() -> Backoff {
        Backoff {
            until: None,
            delays: backoff::Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
        }
    }

    /// Sleeps before another attempt, or returns false if it is time to give up.
    pub(crate) fn wait(&mut self) -> bool {
        if Instant::now() >= *self.until.get_or_insert_with(|| Instant::now() + RETRY_TIME) {
            return false;
        }
        std::thread::sleep(self.delays.advance());
        true
    }
}

/// Repeats a request with backoff while its result `is_transient`, and returns the last result.
pub(crate) fn retry_while<T>(mut request: impl FnMut() -> T, is_transient: impl Fn(&T) -> bool) -> T {
    let mut backoff = Backoff::new();
    loop {
        let result = request();
        if !(is_transient(&result) && backoff.wait()) {
            return result;
        }
    }
}

/// Repeats a request while its host is busy or unreachable.
pub(crate) fn retrying<T>(request: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    retry_while(request, |result| {
        matches!(result, Err(Failure::NotNow(_) | Failure::Unreachable(_)))
    })
}

/// Repeats a request while its host is busy, but not if there is no host.
pub(crate) fn when_ready<T>(request: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    retry_while(request, |result| matches!(result, Err(Failure::NotNow(_))))
}
