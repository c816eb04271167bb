//! The database's wall clock, as a reference that outlives a host whose own clock was ahead.

use std::sync::atomic::{AtomicI64, Ordering};

use granary_base::clock::uptime_ms;

/// Follows the server's time between two heartbeats on the monotonic clock, so that a step of this host's has no effect.
#[derive(Debug, Default)]
pub(crate) struct ServerClock {
    /// The server's time when this machine booted, or 0 before the first heartbeat.
    boot_ms: AtomicI64,
}

impl ServerClock {
    pub(crate) fn set(&self, now_ms: i64) {
        self.boot_ms.store(now_ms - uptime_ms(), Ordering::Relaxed);
    }

    /// The server's time, if it is known.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        let boot_ms = Some(self.boot_ms.load(Ordering::Relaxed)).filter(|ms| *ms != 0)?;
        u64::try_from(boot_ms + uptime_ms()).ok()
    }
}
