//! Numbers the unique IDs of a turn.

use std::sync::atomic::{AtomicU32, Ordering};

/// The first number used before the method starts. `activate` may run in one attempt of a request and not in the next,
/// so it must not shift the method's IDs.
const FIRST_OF_ACTIVATE: u32 = 1 << 31;

/// The number of a turn's next ID.
#[derive(Debug)]
pub(crate) struct IdCounter(AtomicU32);

impl IdCounter {
    pub(crate) const fn new() -> Self {
        Self(AtomicU32::new(FIRST_OF_ACTIVATE))
    }

    pub(crate) fn begin_method(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    pub(crate) fn next(&self) -> u32 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}
