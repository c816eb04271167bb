//! Measures how long a grain's turns run and take, for the balance between hosts and for those who look.

use std::pin::Pin;
use std::time::{Duration, Instant};

/// How long a turn was at work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TurnTime {
    /// Nanoseconds in which it ran, without those in which it waited. On a busy host that's a bit more than its processor
    /// time, whose clock would cost as much as a small turn.
    pub(super) running_nanos: u64,
    /// The time from its beginning to its end.
    pub(super) whole: Duration,
}

/// Runs a turn and measures it. The caller pins it, because an `async fn` that pins its argument has room for it twice.
pub(super) async fn measure<T>(mut turn: Pin<&mut impl Future<Output = T>>) -> (T, TurnTime) {
    let (mut first, mut time) = (None, TurnTime::default());
    let ended = std::future::poll_fn(|cx| {
        let began = Instant::now();
        let poll = turn.as_mut().poll(cx);
        let now = Instant::now();
        time.running_nanos += (now - began).as_nanos() as u64;
        time.whole = now - *first.get_or_insert(began);
        poll
    });
    (ended.await, time)
}
