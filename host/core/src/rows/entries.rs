//! The entries that a grain has in an index, and ranges of them.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::key::END;
use super::layout::{Index, Members};
use crate::id::GrainKey;
use crate::system::Row;

/// The entries from `start` up to but not including `end`, in one direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The lowest entry.
    pub start: Vec<u8>,
    /// Above the highest entry.
    pub end: Vec<u8>,
    /// Whether the highest comes first.
    pub is_descending: bool,
}

impl Range {
    /// All entries that begin with these bytes, ascending.
    pub fn prefix(prefix: &[u8]) -> Range {
        Range {
            start: prefix.to_vec(),
            end: [prefix, &[END]].concat(),
            is_descending: false,
        }
    }

    /// Whether an entry is in the range.
    pub fn contains(&self, entry: &[u8]) -> bool {
        (&self.start[..]..&self.end[..]).contains(&entry)
    }

    /// What is left after this entry. It comes from a client's cursor, so it never widens the range.
    pub fn after(&self, entry: &[u8]) -> Range {
        let mut rest = self.clone();
        match self.is_descending {
            true => rest.end = rest.end.min(entry.to_vec()),
            false => rest.start = rest.start.max([entry, &[0]].concat()),
        }
        rest
    }

    /// Compares two entries in the range's direction.
    pub fn order(&self, one: &[u8], other: &[u8]) -> Ordering {
        if self.is_descending {
            other.cmp(one)
        } else {
            one.cmp(other)
        }
    }
}

/// An entry of an index: the encoded values, and then the grain's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Both parts.
    pub bytes: Vec<u8>,
    /// Where the key begins.
    pub key_at: usize,
}

impl Entry {
    /// The entry of a grain under these values.
    pub fn new(values: &[u8], key: &GrainKey) -> Entry {
        Entry {
            bytes: [values, key.as_str().as_bytes()].concat(),
            key_at: values.len(),
        }
    }

    /// The encoded values.
    pub fn values(&self) -> &[u8] {
        self.bytes.get(..self.key_at).unwrap_or_default()
    }

    /// The grain's key, unless the entry is malformed.
    pub fn key(&self) -> Option<GrainKey> {
        GrainKey::new(std::str::from_utf8(self.bytes.get(self.key_at..)?).ok()?).ok()
    }
}

/// A confirmed row at its place in an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRow {
    /// The place.
    pub entry: Entry,
    /// The row.
    pub json: Arc<str>,
    /// The hash of its schema.
    pub shape: u32,
}

/// What a grain's last commit says about its row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The grain has no row, or does not exist.
    #[default]
    None,
    /// The grain's revision has no row method.
    Unknown,
    /// The row's JSON, and a hash of its schema.
    Row(Arc<str>, u32),
}

impl Content {
    /// The content of a grain with this row in its system state.
    pub fn of(exists: bool, row: Option<&Row>) -> Content {
        match row {
            _ if !exists => Content::None,
            Some(Row {
                json: Some(json),
                shape,
                ..
            }) => Content::Row(json.clone(), *shape),
            // Shape 0 is a claim by a grain whose row method has never run.
            Some(Row { shape: 1.., .. }) => Content::None,
            Some(_) | None => Content::Unknown,
        }
    }

    /// The row's JSON.
    pub fn json(&self) -> Option<&Arc<str>> {
        match self {
            Content::Row(json, _) => Some(json),
            Content::None | Content::Unknown => None,
        }
    }

    /// The encoded values of its entries in an index, or `None` if it lacks the index's fields.
    pub fn values(&self, index: &Index) -> Option<Vec<Vec<u8>>> {
        match self {
            Content::None => Some(Vec::new()),
            Content::Unknown => None,
            Content::Row(..) if index.fields.is_empty() => Some(vec![Vec::new()]),
            Content::Row(json, _) => {
                let all = index.values(&Members::of(json)?).ok()?;
                Some(all.into_iter().map(|values| values.bytes).collect())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forged_cursor_does_not_widen_a_range() {
        let mut range = Range::prefix(b"b");
        assert_eq!(range.after(b"a"), range);
        assert!(!range.after(b"b1").contains(b"b1") && range.after(b"b1").contains(b"b2"));
        range.is_descending = true;
        assert_eq!(range.after(b"z"), range);
        assert!(!range.after(b"b2").contains(b"b2") && range.after(b"b2").contains(b"b1"));
    }
}
