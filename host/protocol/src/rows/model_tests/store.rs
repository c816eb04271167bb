//! One host's records, with the scans and the list of changes that storage derives from them.

use granary_core::commit::Commit;

use super::plans::{GRAINS, LAYOUTS, NAMES};
use crate::rows::feed::{Changed, Position};
use crate::rows::layout::Index;
use crate::rows::page::{Entry, Found, HostPage, Range, Reason};
use crate::rows::record::{Content, Record, Update};

/// Every list has this ID, because no host is restored.
const LIST: u64 = 1;

#[derive(Default)]
pub(super) struct Store {
    /// The revision whose layout the host knows.
    pub(super) revision: usize,
    pub(super) records: [Option<Record>; GRAINS],
    /// Each grain's place in the list of changes, or 0.
    places: [u64; GRAINS],
    last: u64,
    purged: u64,
}

impl Store {
    pub(super) fn new() -> Store {
        Store {
            revision: 1,
            ..Store::default()
        }
    }

    pub(super) fn apply(&mut self, grain: usize, (commit, hash): (Commit, [u8; 16])) {
        let Some(update) = Update::of(&commit, hash, &LAYOUTS[self.revision]) else {
            return;
        };
        let record = self.records[grain].get_or_insert_default();
        if record.apply(update) {
            self.last += 1;
            self.places[grain] = self.last;
        }
        self.records[grain].take_if(|it| !it.exists && it.is_empty() && self.places[grain] == 0);
    }

    /// Drops the record of a deletion.
    pub(super) fn purge(&mut self, grain: usize) {
        if self.records[grain].take_if(|it| !it.exists && it.is_empty()).is_some() {
            self.purged = self.purged.max(std::mem::take(&mut self.places[grain]));
        }
    }

    /// `None` if the host does not know the index yet. Without `with_rows`, as for rows that are too large, the entries
    /// come alone.
    pub(super) fn scan(&self, index: &Index, range: &Range, limit: usize, with_rows: bool) -> Option<HostPage> {
        LAYOUTS[self.revision].index(index.id)?;
        let mut found = Vec::new();
        for (name, record) in NAMES.iter().zip(&self.records) {
            let Some(record) = record else { continue };
            for (values, is_own) in record.entries([index]).remove(0).values {
                let reason = match &record.content {
                    Content::Row(json, shape) if is_own => Reason::Row(with_rows.then(|| (json.clone(), *shape))),
                    _ if record.wanted.contains(&index.id.unique_value(&values)) => Reason::Wanted,
                    _ => Reason::Replaced,
                };
                let (entry, stamp) = (Entry::new(&values, &name.key), record.stamp);
                found.extend(range.contains(&entry.bytes).then_some(Found { entry, stamp, reason }));
            }
        }
        found.sort_by(|a, b| range.order(&a.entry.bytes, &b.entry.bytes));
        let has_more = found.len() > limit;
        found.truncate(limit);
        Some(HostPage { found, has_more })
    }

    pub(super) fn end(&self) -> Position {
        Position {
            list: LIST,
            after: (0, self.last),
        }
    }

    pub(super) fn changes(&self, from: Position, limit: usize) -> Changed {
        let mut unread = Vec::from_iter((0..GRAINS).filter(|grain| self.places[*grain] > from.after.1));
        unread.sort_by_key(|grain| self.places[*grain]);
        let mut next = self.end();
        if unread.len() > limit {
            next.after.1 = self.places[unread[limit - 1]];
        }
        Changed {
            keys: unread.iter().take(limit).map(|it| NAMES[*it].key.clone()).collect(),
            next,
            unread_ms: (unread.len() > limit).then_some(0),
            is_lost: from.after.1 < self.purged,
        }
    }
}
