//! Finds a table's entries by call, and counts them and their bytes by client.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::entries::{Entries, Summary};
use crate::id::CallId;

#[derive(Debug)]
pub(super) struct Index {
    /// The number of each call's newest entry.
    by_call: BTreeMap<CallId, u32>,
    by_client: BTreeMap<u64, Usage>,
}

/// How much of a table is taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

impl Usage {
    fn add(&mut self, entry: &Summary) {
        (self.entries, self.bytes) = (self.entries + 1, self.bytes + entry.cost);
    }

    pub(super) fn remove(&mut self, entry: &Summary) {
        (self.entries, self.bytes) = (self.entries - 1, self.bytes - entry.cost);
    }
}

impl Index {
    pub(super) fn of(entries: &Entries) -> Index {
        let mut by_client = BTreeMap::<u64, Usage>::new();
        let numbered = entries.summaries().enumerate().map(|(position, entry)| {
            by_client.entry(entry.client).or_default().add(&entry);
            (entry.call, entries.number_at(position))
        });
        // Collecting sorts once and keeps the last value of each key.
        let by_call = numbered.collect();
        Index { by_call, by_client }
    }

    pub(super) fn add(&mut self, entry: &Summary, number: u32) {
        self.by_call.insert(entry.call, number);
        self.by_client.entry(entry.client).or_default().add(entry);
    }

    pub(super) fn remove(&mut self, entry: &Summary, number: u32) {
        if let Entry::Occupied(mut usage) = self.by_client.entry(entry.client) {
            usage.get_mut().remove(entry);
            if usage.get().entries == 0 {
                usage.remove();
            }
        }
        // The call may have been made again since.
        if let Entry::Occupied(newest) = self.by_call.entry(entry.call)
            && *newest.get() == number
        {
            newest.remove();
        }
    }

    pub(super) fn number_within(&self, first: CallId, last: CallId) -> Option<u32> {
        self.by_call.range(first..=last).next().map(|(_, number)| *number)
    }

    pub(super) fn usage_of(&self, client: u64) -> Usage {
        self.by_client.get(&client).copied().unwrap_or_default()
    }
}
