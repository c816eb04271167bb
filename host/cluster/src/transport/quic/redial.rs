//! The pause after a dial that has failed. It gets longer each time, and ends early when the host shows life: a host
//! that has restarted dials the others as soon as it's there, and they mustn't leave its questions unanswered.

use std::time::Duration;

use granary_core::backoff::Backoff;
use tokio::sync::Notify;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Notes signs of life of one host.
#[derive(Debug, Default)]
pub(super) struct Redial(Notify);

impl Redial {
    /// The host has dialled this one.
    pub(super) fn is_there(&self) {
        self.0.notify_one();
    }

    /// Waits before the next dial. `pauses`: how many there were since the last dial that didn't fail.
    pub(super) async fn pause(&self, pauses: u32) {
        // A sign of life that came during the dial counts, too.
        let _ = tokio::time::timeout(BACKOFF.delay(pauses), self.0.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_to_a_second_and_end_when_the_host_shows_life() {
        let redial = Redial::default();
        let mut pauses = Vec::new();
        for before in [0, 1, 4, 5, 40] {
            let began = Instant::now();
            redial.pause(before).await;
            pauses.push(began.elapsed().as_millis());
        }
        assert_eq!(pauses, [50, 100, 800, 1_000, 1_000]);
        let began = Instant::now();
        redial.is_there();
        redial.pause(40).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
