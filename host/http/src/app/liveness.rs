//! Decides at each heartbeat whether the client of a handler's WebSocket is still there.

/// Heartbeats without a frame from the client, which answers each with a pong, or without room for a ping, until it counts as gone.
const MISSED_HEARTBEATS: u8 = 2;
/// A client cannot answer a ping in the middle of a frame, so this many bytes since the last heartbeat count as an answer.
const PROGRESS_BYTES: usize = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct Liveness {
    silent_heartbeats: u8,
    unsent_pings: u8,
}

impl Liveness {
    /// Notes a whole message or control frame.
    pub(super) fn heard(&mut self) {
        self.silent_heartbeats = 0;
    }

    /// Returns whether the client is alive, given the bytes since the last heartbeat.
    pub(super) fn beat(&mut self, received: usize, has_read_all: bool) -> bool {
        if received >= PROGRESS_BYTES {
            self.heard();
        }
        // A pong may be among the frames that wait unread.
        self.silent_heartbeats += u8::from(has_read_all);
        self.unsent_pings += 1;
        self.silent_heartbeats.max(self.unsent_pings) <= MISSED_HEARTBEATS
    }

    /// Whether a ping is due, which the caller then sends.
    pub(super) fn take_ping(&mut self) -> bool {
        std::mem::take(&mut self.unsent_pings) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The heartbeat at which a client that never answers is dropped.
    fn dropped_at(received: usize, has_read_all: bool, takes_pings: bool) -> Option<u32> {
        let mut liveness = Liveness::default();
        (1..1000).find(|_| {
            let is_alive = liveness.beat(received, has_read_all);
            assert!(!takes_pings || liveness.take_ping());
            !is_alive
        })
    }

    #[test]
    fn a_slow_upload_or_a_throttled_client_stays_but_a_trickle_or_a_full_connection_does_not() {
        assert_eq!(dropped_at(0, true, true), Some(3));
        assert_eq!(dropped_at(PROGRESS_BYTES, true, true), None);
        assert_eq!(dropped_at(0, false, true), None);
        assert_eq!(dropped_at(PROGRESS_BYTES - 1, true, true), Some(3));
        assert_eq!(dropped_at(PROGRESS_BYTES, true, false), Some(3));
    }
}
