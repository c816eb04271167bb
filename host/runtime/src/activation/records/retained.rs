//! Decides which log records stay in memory.
//!
//! A full buffer drops its oldest record. While a grain has more than a quarter of the buffer, that grain's oldest is
//! dropped instead, so that its output cannot erase the failures of other grains before anyone has read them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use super::LogRecord;

pub(super) const KEPT: usize = 10_000;
pub(super) const KEPT_BYTES: usize = 4 << 20;
const GRAIN_SHARE: usize = 4;

/// A grain's type and key.
type Name = (String, String);

/// The records of all grains, by number.
#[derive(Debug, Default)]
pub(super) struct Retained {
    records: BTreeMap<u64, LogRecord>,
    bytes: usize,
    /// Only the grains that have records.
    grains: HashMap<Name, OfGrain>,
    /// The few grains that exceed their share.
    heavy: BTreeSet<Name>,
}

#[derive(Debug, Default)]
struct OfGrain {
    numbers: VecDeque<u64>,
    bytes: usize,
}

impl Retained {
    /// `record` must have the highest number so far.
    pub(super) fn push(&mut self, record: LogRecord) {
        let writer = (record.kind.clone(), record.key.clone());
        let of_grain = self.grains.entry(writer.clone()).or_default();
        of_grain.numbers.push_back(record.number);
        of_grain.bytes += record.bytes();
        if of_grain.exceeds_share() {
            self.heavy.insert(writer);
        }
        self.bytes += record.bytes();
        self.records.insert(record.number, record);
        while self.records.len() > KEPT || self.bytes > KEPT_BYTES {
            let of_heavy = self.heavy.iter().filter_map(|name| self.grains[name].numbers.front());
            let oldest = of_heavy.min().or_else(|| self.records.keys().next());
            self.remove(*oldest.expect("a full buffer has a record"));
        }
    }

    /// The records from `number` on, oldest first.
    pub(super) fn since(&self, number: u64) -> impl DoubleEndedIterator<Item = &LogRecord> {
        self.records.range(number..).map(|(_, record)| record)
    }

    /// The number of records, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.records.len(), self.bytes)
    }

    /// Removes a record that is its grain's oldest.
    fn remove(&mut self, number: u64) {
        let record = self.records.remove(&number).expect("grains list only retained records");
        let bytes = record.bytes();
        self.bytes -= bytes;
        let name = (record.kind, record.key);
        let of_grain = self.grains.get_mut(&name).expect("each record's grain is listed");
        of_grain.numbers.pop_front();
        of_grain.bytes -= bytes;
        if !of_grain.exceeds_share() {
            self.heavy.remove(&name);
        }
        if of_grain.numbers.is_empty() {
            self.grains.remove(&name);
        } else if of_grain.numbers.capacity() > 4 * of_grain.numbers.len() {
            of_grain.numbers.shrink_to_fit();
        }
    }
}

impl OfGrain {
    fn exceeds_share(&self) -> bool {
        self.numbers.len() > KEPT / GRAIN_SHARE || self.bytes > KEPT_BYTES / GRAIN_SHARE
    }
}
