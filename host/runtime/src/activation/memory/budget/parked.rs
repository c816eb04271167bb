//! Counts parked grains. Their state is in the heap, where the kernel cannot tell it from the host's own memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of parked grains, and the bytes of their states.
#[derive(Debug, Default)]
pub(crate) struct ParkedTotals {
    grains: AtomicU64,
    bytes: AtomicU64,
}

/// One grain's part of the totals, until it is dropped.
#[derive(Debug)]
pub(crate) struct ParkedBytes {
    totals: Arc<ParkedTotals>,
    bytes: u64,
}

impl ParkedTotals {
    pub(crate) fn add(self: &Arc<Self>, bytes: u64) -> ParkedBytes {
        self.grains.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let totals = self.clone();
        ParkedBytes { totals, bytes }
    }

    pub(crate) fn grains(&self) -> u64 {
        self.grains.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl ParkedBytes {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for ParkedBytes {
    fn drop(&mut self) {
        self.totals.grains.fetch_sub(1, Ordering::Relaxed);
        self.totals.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
