//! Waiting for something to become true, with a deadline instead of a guessed sleep.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// How long anything may take on a slow, busy machine before a test gives up.
pub const PATIENCE: Duration = Duration::from_secs(30);
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// Sleeps between two polls of a wait that has lasted this long.
///
/// A poll costs an unoptimized host milliseconds of CPU time, which the concurrent tests lack. Backing off makes a wait at most
/// a tenth longer.
pub fn pause(waited: Duration) {
    std::thread::sleep((waited / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
}

/// Asks until `ask` has an answer. `what` completes the sentence "waited in vain until ...".
pub fn until<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    within(PATIENCE, what, ask)
}

/// Like [`until`], with a time of its own.
pub fn within<T>(patience: Duration, what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(began.elapsed() < patience, "waited in vain until {what}");
        pause(began.elapsed());
    }
}

/// Asks until the answer is `expected`.
pub fn until_equal<T: PartialEq + Debug>(what: &str, expected: T, mut ask: impl FnMut() -> T) {
    let began = Instant::now();
    loop {
        let answer = ask();
        if answer == expected {
            return;
        }
        assert!(
            began.elapsed() < PATIENCE,
            "waited in vain until {what}: {answer:?} instead of {expected:?}"
        );
        pause(began.elapsed());
    }
}
