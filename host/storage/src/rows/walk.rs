//! Reads a page of keys at a cost that does not depend on what was removed or replaced between them.
//!
//! fjall does not say how many tombstones or old versions it has stepped over, so each step from one entry to the next is
//! timed. Later scans seek past the range of a slow step, and read the keys at its ends one by one, which also spares them
//! those keys' old versions. Timing decides only the cost of a scan, never its result.
//!
//! **Not here:** keeping those ranges valid (`empty_ranges.rs`).

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use fjall::Slice;

use super::empty_ranges::{EmptyRanges, Epoch, Key, SLOW};
use super::tree::{Change, KEY_PREFIX, Part, Place, Table, TreeError, View, change_key, key};

/// What a step may take in addition if it has to open an iterator.
const SEEK: Duration = Duration::from_micros(20);
/// A step that has taken this long is not repeated to see whether it is slow every time.
const CERTAINLY_SLOW: Duration = Duration::from_millis(50);
/// Steps of one scan that are repeated in vain. In a scan that reads from the disk, every block would be one.
const FALSE_ALARMS: u32 = 4;

/// A snapshot and a clock, which tests replace.
pub(super) trait Snapshot {
    fn value(&self, key: &[u8]) -> Result<Option<Slice>, TreeError>;

    /// Like [`View::scan`].
    fn step_through(
        &self,
        range: Range<Vec<u8>>,
        is_descending: bool,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError>;

    fn empty_ranges(&self) -> (&EmptyRanges, &Epoch);

    fn now(&self) -> Instant;

    /// Visits the entries in a range until `visit` returns false, and returns whether it has seen all. A key is no entry if
    /// `decode` returns `None` for its value, which must be the same in all walks over that key.
    fn walk<T>(
        &self,
        range: Range<Vec<u8>>,
        is_descending: bool,
        decode: impl Fn(&[u8]) -> Result<Option<T>, TreeError>,
        visit: impl FnMut(&[u8], T) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError> {
        let walk = Walk {
            snapshot: self,
            is_descending,
            decode,
            visit,
            from: if is_descending { &range.end } else { &range.start }.clone(),
            step: Step::at(self.now()),
            false_alarms: 0,
        };
        walk.run(range)
    }
}

impl Snapshot for View {
    fn value(&self, key: &[u8]) -> Result<Option<Slice>, TreeError> {
        self.bytes(key)
    }

    fn step_through(
        &self,
        range: Range<Vec<u8>>,
        is_descending: bool,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError> {
        self.scan(range, is_descending, visit)
    }

    fn empty_ranges(&self) -> (&EmptyRanges, &Epoch) {
        (&self.files.shared.empty_ranges, &self.epoch)
    }

    fn now(&self) -> Instant {
        Instant::now()
    }
}

/// The `decode` of a walk for which every key is an entry.
pub(super) fn every<T: serde::de::DeserializeOwned>(value: &[u8]) -> Result<Option<T>, TreeError> {
    Ok(Some(postcard::from_bytes(value)?))
}

impl View {
    /// Visits a table's changes after a place until `visit` returns false. Returns whether it has seen all.
    pub(super) fn changes(
        &self,
        table: &Table,
        (start, count): Place,
        mut visit: impl FnMut(Place, Change) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError> {
        let range =
            change_key(table.number, (start, count.saturating_add(1)))..key(table.number, Part::Change, &[0xff]);
        self.walk(range, false, every, |key, change| {
            let place = key[KEY_PREFIX..]
                .try_into()
                .map(u128::from_be_bytes)
                .map_err(io::Error::other)?;
            visit(((place >> 64) as u64, place as u64), change)
        })
    }
}

struct Walk<'a, S: ?Sized, D, V> {
    snapshot: &'a S,
    is_descending: bool,
    decode: D,
    visit: V,
    /// The last entry, or the end of the range at which the walk has begun.
    from: Vec<u8>,
    step: Step,
    false_alarms: u32,
}

/// The way from one entry to the next.
struct Step {
    began: Instant,
    seeks: u32,
    /// The last known range on the way.
    skipped: Option<(Key, Key)>,
}

impl Step {
    fn at(began: Instant) -> Step {
        Step {
            began,
            seeks: 0,
            skipped: None,
        }
    }
}

impl<S, D, V, T> Walk<'_, S, D, V>
where
    S: Snapshot + ?Sized,
    D: Fn(&[u8]) -> Result<Option<T>, TreeError>,
    V: FnMut(&[u8], T) -> Result<bool, TreeError>,
{
    fn run(mut self, mut rest: Range<Vec<u8>>) -> Result<bool, TreeError> {
        if rest.is_empty() {
            return Ok(true);
        }
        let last = if self.is_descending { &rest.start } else { &rest.end }.clone();
        while !rest.is_empty() {
            let Some((low, high)) = self.snapshot.empty_ranges().0.first_in(&rest, self.is_descending) else {
                if !self.iterate(rest)? {
                    return Ok(false);
                }
                break;
            };
            let (before, near, far) = match self.is_descending {
                true => (after(&high)..rest.end.clone(), &high, &low),
                false => (rest.start.clone()..low.to_vec(), &low, &high),
            };
            if !self.iterate(before)? || !self.read(near, &rest)? {
                return Ok(false);
            }
            self.step.skipped = Some((low.clone(), high.clone()));
            if !self.read(far, &rest)? {
                return Ok(false);
            }
            match self.is_descending {
                true => rest.end = low.to_vec(),
                false => rest.start = after(&high),
            }
        }
        self.end_step(&last)?;
        Ok(true)
    }

    fn iterate(&mut self, range: Range<Vec<u8>>) -> Result<bool, TreeError> {
        if range.is_empty() {
            return Ok(true);
        }
        self.step.seeks += 1;
        let snapshot = self.snapshot;
        snapshot.step_through(range, self.is_descending, |key, value| self.offer(key, value))
    }

    fn read(&mut self, key: &[u8], rest: &Range<Vec<u8>>) -> Result<bool, TreeError> {
        if key < &rest.start[..] || key >= &rest.end[..] {
            return Ok(true);
        }
        let value = self.snapshot.value(key)?;
        value.map_or(Ok(true), |value| self.offer(key, &value))
    }

    fn offer(&mut self, key: &[u8], value: &[u8]) -> Result<bool, TreeError> {
        let Some(entry) = (self.decode)(value)? else {
            return Ok(true);
        };
        self.end_step(key)?;
        let wants_more = (self.visit)(key, entry)?;
        key.clone_into(&mut self.from);
        self.step = Step::at(self.snapshot.now());
        Ok(wants_more)
    }

    /// Reports the range between the last entry and this key, if later scans should seek past it.
    fn end_step(&mut self, to: &[u8]) -> Result<(), TreeError> {
        let (low, high) = match self.is_descending {
            true => (to, &self.from[..]),
            false => (&self.from[..], to),
        };
        let took = self.snapshot.now() - self.step.began;
        let cost = match &self.step.skipped {
            _ if low >= high => return Ok(()),
            Some((known_low, known_high)) if **known_low <= *low && *high <= **known_high => return Ok(()),
            // The entry at one of its ends is gone. Without this, the front of a queue would collect tombstones again.
            Some(_) => took,
            None if took >= CERTAINLY_SLOW => took,
            None if took < SLOW + SEEK * self.step.seeks || self.false_alarms >= FALSE_ALARMS => return Ok(()),
            None => match self.measure_again(low, high)? {
                cost if cost >= SLOW => cost,
                _ => {
                    self.false_alarms += 1;
                    return Ok(());
                }
            },
        };
        let (ranges, epoch) = self.snapshot.empty_ranges();
        ranges.report(epoch, (low, high), cost);
        Ok(())
    }

    /// What a step costs beyond a seek. The first time, it may have waited for the disk or for a CPU.
    fn measure_again(&self, low: &[u8], high: &[u8]) -> Result<Duration, TreeError> {
        let time = |range| -> Result<Duration, TreeError> {
            let began = self.snapshot.now();
            let until_entry = |_: &[u8], value: &[u8]| Ok((self.decode)(value)?.is_none());
            self.snapshot.step_through(range, self.is_descending, until_entry)?;
            Ok(self.snapshot.now() - began)
        };
        let step = match self.is_descending {
            true => low.to_vec()..high.to_vec(),
            false => after(low)..after(high),
        };
        let seek = time(after(low)..after(&after(low)))?;
        Ok(time(step)?.saturating_sub(seek))
    }
}

/// The least key that is greater than this one.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
