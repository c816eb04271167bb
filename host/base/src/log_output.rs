//! What the host needs from the process's log, which the binary owns: its losses, and a flush before a fatal exit.

use std::sync::OnceLock;
use std::time::Duration;

/// How long a fatal exit waits for the log. The last line says why the process ends, but a stalled log must not keep it alive.
const FATAL_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static LOG: OnceLock<Box<dyn LogOutput>> = OnceLock::new();

/// A log that is written in the background.
pub trait LogOutput: Send + Sync {
    /// The number of records dropped so far.
    fn dropped(&self) -> u64;

    /// Waits until all records so far have been written or dropped, for at most `timeout`. Returns whether they were.
    fn flush(&self, timeout: Duration) -> bool;
}

/// Registers the process's log. Only the first call has an effect.
pub fn register(log: impl LogOutput + 'static) {
    LOG.get_or_init(|| Box::new(log));
}

/// The number of records that the registered log has dropped.
pub fn dropped() -> u64 {
    LOG.get().map_or(0, |log| log.dropped())
}

pub(crate) fn flush_before_fatal_exit() {
    if let Some(log) = LOG.get() {
        log.flush(FATAL_FLUSH_TIMEOUT);
    }
}
