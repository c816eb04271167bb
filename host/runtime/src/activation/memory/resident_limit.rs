//! `--max-resident`: an optional limit on the number of grains that have their state in memory, parked or not.
//!
//! **Not here:** which grains leave for it ([`eviction`](super::eviction)).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limit and how much of it is taken. By default there is none.
#[derive(Debug, Default)]
pub struct ResidentLimit {
    most: Option<usize>,
    taken: Arc<AtomicUsize>,
}

/// One grain's part of the limit, until it is dropped.
#[derive(Debug)]
pub(in crate::activation) struct Seat(Arc<AtomicUsize>);

impl ResidentLimit {
    pub fn new(most: Option<usize>) -> ResidentLimit {
        let taken = Arc::default();
        ResidentLimit { most, taken }
    }

    pub(in crate::activation) fn is_set(&self) -> bool {
        self.most.is_some()
    }

    /// Takes a seat if one is free beside `others`, which are resident without one. The error is the limit.
    pub(super) fn take(&self, others: usize) -> Result<Seat, usize> {
        let most = self.most.unwrap_or(usize::MAX);
        let one_more = |taken| (taken + others < most).then_some(taken + 1);
        let taken = self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        taken.map(|_| Seat(self.taken.clone())).map_err(|_| most)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
