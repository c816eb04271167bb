//! Remembers the ranges of keys that have no entries but are slow to cross, so that scans can seek past them.
//!
//! A removed key stays in an LSM tree as a tombstone until a compaction reaches it, and fjall cannot compact a range. So the
//! front of a queue collects tombstones, which every lookup would step over.
//!
//! **Invariant:** a known range is empty in every open snapshot and in the newest state. Otherwise it would hide a row, and
//! break uniqueness. So a batch splits the ranges that it inserts into. A range that a scan has found waits until the older
//! snapshots are closed, and is then split by all that has been inserted since the scan's own.
//!
//! **Not here:** finding such ranges (`walk.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fjall::Slice;

/// About what it costs to seek past a range, and so the least that crossing one must cost for it to be remembered.
pub(super) const SLOW: Duration = Duration::from_micros(10);
/// Above this, the half of the ranges that was used least recently is forgotten.
const MAX_BYTES: usize = 4 << 20;
/// What a range takes besides its two keys.
const RANGE_BYTES: usize = 128;
/// Ranges that may wait for an old snapshot. More are found again by later scans.
const MAX_WAITING: usize = 1024;

pub(super) type Key = Arc<[u8]>;

/// The empty ranges of one tree. None includes the keys at its ends.
#[derive(Default)]
pub(super) struct EmptyRanges(Mutex<State>);

/// The time between two batches. A snapshot holds that of its creation.
#[derive(Clone, Default)]
pub(super) struct Epoch(Arc<()>);

#[derive(Default)]
struct State {
    /// By their lower ends. They do not overlap.
    known: BTreeMap<Key, Known>,
    bytes: usize,
    uses: u64,
    /// From the oldest that may have an open snapshot to the current one.
    epochs: VecDeque<History>,
    waiting: usize,
}

struct Known {
    high: Key,
    /// The nanoseconds that crossing has taken, shared by the pieces into which the range has been split.
    cost: Arc<AtomicU64>,
    last_use: u64,
}

#[derive(Default)]
struct History {
    epoch: Epoch,
    found: Vec<(Key, Key, Duration)>,
    /// The keys of the batch that has ended the epoch, in order.
    inserted: Vec<Slice>,
}

impl EmptyRanges {
    /// The epoch for a snapshot. No batch may be committed between this call and the snapshot's creation.
    pub(super) fn epoch(&self) -> Epoch {
        let mut state = self.lock();
        state.advance();
        state.current().epoch.clone()
    }

    /// Takes note of a batch's sorted insertions, before any snapshot has them.
    pub(super) fn insert(&self, keys: Vec<Slice>) {
        let mut state = self.lock();
        keys.iter().for_each(|key| state.split(key));
        state.current().inserted = keys;
        state.epochs.push_back(History::default());
        state.advance();
    }

    /// Takes note that a snapshot has no entry between two keys, and of what it has cost to find that out.
    pub(super) fn report(&self, epoch: &Epoch, (low, high): (&[u8], &[u8]), cost: Duration) {
        let state = &mut *self.lock();
        let history = state.epochs.iter_mut().find(|it| Arc::ptr_eq(&it.epoch.0, &epoch.0));
        if let Some(history) = history.filter(|_| state.waiting < MAX_WAITING) {
            history.found.push((low.into(), high.into(), cost));
            state.waiting += 1;
        }
        state.advance();
    }

    /// The ends of the first range that a scan of these keys touches.
    pub(super) fn first_in(&self, keys: &Range<Vec<u8>>, is_descending: bool) -> Option<(Key, Key)> {
        let state = &mut *self.lock();
        let (start, end) = (&keys.start[..], &keys.end[..]);
        let before = |key| state.known.range::<[u8], _>((Unbounded, Excluded(key))).next_back();
        let reaching = before(if is_descending { end } else { start }).filter(|(_, it)| *it.high >= *start);
        let within = || state.known.range::<[u8], _>((Included(start), Excluded(end))).next();
        let low = reaching.or_else(within)?.0.clone();
        let known = state.known.get_mut(&low)?;
        state.uses += 1;
        known.last_use = state.uses;
        Some((low, known.high.clone()))
    }

    /// Returns once the snapshots that are open now have been closed.
    pub(super) fn await_snapshots(&self) {
        let epoch = Arc::downgrade(&self.epoch().0);
        self.insert(Vec::new());
        while epoch.strong_count() > 0 {
            std::thread::sleep(Duration::from_millis(1));
            self.lock().advance();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl State {
    fn current(&mut self) -> &mut History {
        if self.epochs.is_empty() {
            self.epochs.push_back(History::default());
        }
        self.epochs.back_mut().expect("there is one now")
    }

    /// Adopts the ranges that no open snapshot is older than, and forgets the epochs without snapshots.
    fn advance(&mut self) {
        while let Some(oldest) = self.epochs.front_mut() {
            // Read first, because a snapshot may be closed at any time, but only reports under the lock.
            let is_open = Arc::strong_count(&oldest.epoch.0) > 1;
            for (low, high, cost) in std::mem::take(&mut oldest.found) {
                self.waiting -= 1;
                self.adopt(low, high, cost);
            }
            if is_open || self.epochs.len() == 1 {
                break;
            }
            self.epochs.pop_front();
        }
        if self.bytes > MAX_BYTES {
            self.evict();
        }
    }

    /// Adds a range that was empty in the oldest epoch, and merges it with those that it overlaps.
    fn adopt(&mut self, mut low: Key, mut high: Key, cost: Duration) {
        let mut since = Vec::new();
        for keys in self.epochs.iter().map(|history| &history.inserted) {
            let after = keys[keys.partition_point(|key| **key <= *low)..].iter();
            since.extend(after.take_while(|key| ***key < *high).cloned());
        }
        let mut total = Arc::new(AtomicU64::new(0));
        while let Some((other_low, other)) = self.take_overlapping(&low, &high) {
            (low, high) = (low.min(other_low), high.max(other.high));
            total = std::cmp::max_by_key(total, other.cost, |it| it.load(Ordering::Relaxed));
        }
        total.fetch_add(cost.as_nanos() as u64, Ordering::Relaxed);
        self.uses += 1;
        self.add(low, high, total, self.uses);
        since.iter().for_each(|key| self.split(key));
    }

    fn split(&mut self, key: &[u8]) {
        let Some((low, known)) = self.take_overlapping(key, key) else {
            return;
        };
        // There is no telling which piece has the tombstones. Once seeking past all pieces would cost more than crossing
        // them, this one is forgotten. Otherwise the range at the end of a growing index would gain one for each new row.
        let pieces = Arc::strong_count(&known.cost) as u64;
        if pieces * SLOW.as_nanos() as u64 <= known.cost.load(Ordering::Relaxed) {
            let key = Key::from(key);
            self.add(low, key.clone(), known.cost.clone(), known.last_use);
            self.add(key, known.high, known.cost, known.last_use);
        }
    }

    fn add(&mut self, low: Key, high: Key, cost: Arc<AtomicU64>, last_use: u64) {
        self.bytes += RANGE_BYTES + low.len() + high.len();
        self.known.insert(low, Known { high, cost, last_use });
    }

    /// Removes the last range that begins before `high` and ends after `low`.
    fn take_overlapping(&mut self, low: &[u8], high: &[u8]) -> Option<(Key, Known)> {
        let last = self.known.range::<[u8], _>((Unbounded, Excluded(high))).next_back();
        let found = last.filter(|(_, known)| *known.high > *low)?.0.clone();
        let known = self.known.remove(&found)?;
        self.bytes -= RANGE_BYTES + found.len() + known.high.len();
        Some((found, known))
    }

    fn evict(&mut self) {
        let mut uses = Vec::from_iter(self.known.values().map(|known| known.last_use));
        let median = *uses.select_nth_unstable(self.known.len() / 2).1;
        self.known.retain(|_, known| known.last_use > median);
        let bytes = |(low, known): (&Key, &Known)| RANGE_BYTES + low.len() + known.high.len();
        self.bytes = self.known.iter().map(bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Vec<u8> {
        number.to_be_bytes().to_vec()
    }

    #[test]
    fn a_range_in_use_outlasts_any_number_of_others() {
        let ranges = EmptyRanges::default();
        for number in 0..40_000 {
            ranges.report(&ranges.epoch(), (&key(2 * number), &key(2 * number + 1)), SLOW);
            assert!(ranges.first_in(&(key(0)..key(1)), false).is_some());
            assert!(ranges.lock().bytes <= MAX_BYTES);
        }
        assert!(ranges.first_in(&(key(2)..key(3)), false).is_none());
    }

    #[test]
    fn a_growing_index_splits_its_last_range_only_as_often_as_that_pays() {
        let ranges = EmptyRanges::default();
        ranges.report(&ranges.epoch(), (&key(0), &key(u32::MAX)), 5 * SLOW);
        (1..100).for_each(|number| ranges.insert(vec![key(number).into()]));
        assert_eq!(ranges.lock().known.len(), 5);
        assert_eq!(ranges.lock().epochs.len(), 1);
    }
}
