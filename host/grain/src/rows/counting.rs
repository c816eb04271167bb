//! Counts the grains in a range of an index, in one or more rounds.
//!
//! It counts keys and not entries, because a grain has an entry for each element of a list, and may move between two rounds.

use std::collections::BTreeSet;

use granary_core::rows::entries::PageRow;

use super::bodies::{Count, Missing};
use super::footprint::{Footprint, KeyHash};

/// Entries per round. Each replica reads them on one of the few threads that all lookups share.
const ROUND_ENTRIES: usize = 2048;

/// A count while its entries are read.
#[derive(Debug)]
pub struct Counting {
    /// At most one more than the limit, which shows that there are more.
    keys: BTreeSet<KeyHash>,
    limit: usize,
    entries: usize,
}

impl Counting {
    pub fn new(limit: usize) -> Counting {
        Counting {
            keys: BTreeSet::new(),
            limit,
            entries: ROUND_ENTRIES.min(limit + 1),
        }
    }

    /// How many entries the next round reads. `None` if the limit is exceeded, so that the rest does not matter.
    pub fn next_round(&self) -> Option<usize> {
        (!self.has_more()).then_some(self.entries)
    }

    /// Adds a round's confirmed entries. Their rows may be blank.
    pub fn add<'a>(&mut self, rows: impl IntoIterator<Item = &'a PageRow>) {
        for key in rows.into_iter().filter_map(|row| row.entry.key()) {
            if self.has_more() {
                break;
            }
            self.keys.insert(KeyHash::of(key.as_str()));
        }
        // If a small limit needs another round, most entries are repeats or belong to replaced rows.
        self.entries = ROUND_ENTRIES.min(self.entries * 4);
    }

    /// The result, and what a watch needs to tell when it changes.
    pub fn finish(self, missing: Vec<Missing>) -> (Count, Footprint) {
        let count = Count {
            count: self.keys.len().min(self.limit) as u32,
            more: self.has_more(),
            complete: missing.is_empty(),
            missing,
        };
        let footprint = Footprint::of_count(self.keys, count.more);
        (count, footprint)
    }

    fn has_more(&self) -> bool {
        self.keys.len() > self.limit
    }
}
