//! The ranges of indexes that a live read has looked up or counted, and the changed rows that are compared with them.
//!
//! **Not here:** which changes alter a page or a count ([`footprint`](crate::rows::footprint)).

use std::sync::{Arc, Mutex};

use granary_core::codec::{DecodeError, Reader, put_bytes};
use granary_core::id::{GrainKey, GrainType};
use granary_core::rows::entries::{Content, Range};
use granary_core::rows::layout::IndexId;
use granary_core::system::Encoding;

use crate::deployed::Deployed;
use crate::rows::footprint::{Changed, Footprint};
use crate::rows::lookup::Plan;

/// One lookup or count, and what its result depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReadRange {
    pub(super) kind: GrainType,
    index: IndexId,
    range: Range,
    limit: u64,
    is_count: bool,
    pub(super) footprint: Footprint,
}

/// The new rows of some grains of one type, for all live reads that follow that type.
#[derive(Debug)]
pub struct RowChanges {
    current: Arc<Deployed>,
    changed: Mutex<Changed>,
}

impl ReadRange {
    pub(super) fn new(kind: &GrainType, plan: &Plan, footprint: Footprint) -> ReadRange {
        ReadRange {
            kind: kind.clone(),
            index: plan.index.id,
            range: plan.rest.clone(),
            limit: plan.limit as u64,
            is_count: plan.is_count,
            footprint,
        }
    }

    pub(super) fn is_repeat_of(&self, other: &ReadRange) -> bool {
        (&self.kind, self.index, &self.range) == (&other.kind, other.index, &other.range)
            && (self.limit, self.is_count) == (other.limit, other.is_count)
    }

    pub(super) fn is_touched(&self, changes: &RowChanges) -> bool {
        if changes.current.kind != self.kind {
            return false;
        }
        let changed = &mut changes.changed.lock().expect("no panic under this lock");
        let mut indexes = changes.current.contract.indexes();
        // If the index is unknown, a deploy is under way.
        let index = indexes.find(|(_, index)| index.id == self.index);
        index.is_none_or(|(_, index)| self.footprint.is_touched_in(index, &self.range, changed))
    }

    /// About the bytes that it takes.
    pub(super) fn cost(&self) -> usize {
        self.range.start.len() + self.range.end.len() + self.footprint.cost()
    }
}

impl RowChanges {
    /// `current` is the current revision of the rows' type.
    pub fn new(current: Arc<Deployed>, rows: Vec<(GrainKey, Content)>) -> Arc<RowChanges> {
        let changed = Mutex::new(Changed::new(rows));
        Arc::new(RowChanges { current, changed })
    }
}

pub(super) fn take_type(reader: &mut Reader<'_>) -> Result<GrainType, DecodeError> {
    GrainType::new(reader.text()?).map_err(|_| reader.error("the name of a type"))
}

impl Encoding for ReadRange {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.kind.as_str().as_bytes());
        self.index.0.put(out);
        put_bytes(out, &self.range.start);
        put_bytes(out, &self.range.end);
        (self.range.is_descending, (self.limit, self.is_count)).put(out);
        self.footprint.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<ReadRange, DecodeError> {
        Ok(ReadRange {
            kind: take_type(reader)?,
            index: IndexId(u64::take(reader)?),
            range: Range {
                start: reader.bytes()?.to_vec(),
                end: reader.bytes()?.to_vec(),
                is_descending: bool::take(reader)?,
            },
            limit: u64::take(reader)?,
            is_count: bool::take(reader)?,
            footprint: Footprint::take(reader)?,
        })
    }
}
