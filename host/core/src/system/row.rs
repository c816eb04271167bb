//! A grain's row, and what grains tell each other about their claims on unique values.
//!
//! **Not here:** indexes and lookups (`granary_protocol::rows`).

use std::sync::Arc;

use super::encoding::{extended_fields, fields, variants};

/// Bytes of a row's JSON. Commits and index entries carry it whole.
pub const ROW_LIMIT: usize = 16 << 10;
/// Unique values that one turn may claim. Each costs a lookup on all hosts.
pub const CLAIM_LIMIT: usize = 256;

/// An index's ID, followed by the encoded values of its fields.
pub type UniqueValue = Box<[u8]>;

/// What replicas index of a grain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// Random, and new with every change of `json` or `wanted`.
    pub id: u64,
    /// A hash of the schema that `json` was written for.
    pub shape: u32,
    /// A quorum had the grain's commits up to this number when the row was written.
    pub chosen: u64,
    /// `None` if the row method has returned `null`, or has not run yet.
    pub json: Option<Arc<str>>,
    /// The values that a turn has announced, and that of [`INTENTS`](crate::rows::layout::IndexId::INTENTS).
    pub wanted: Vec<UniqueValue>,
    /// What has computed `json`, or 0 for the grain's own module. Other values are a later revision's
    /// for a grain that is held back, and one that all revisions with the same row share if a deploy may leave rows alone.
    pub writer: u64,
    /// If the commit or its intent changes `json`, the version of the table of revisions whose unique indexes its host has
    /// respected. It is a fencing token: replicas refuse the commit if a unique index may be newer.
    pub table_version: Option<u64>,
}
extended_fields!(Row: id, shape, chosen, json, wanted; extension: writer; table_version);

/// Asks a grain whether it stands in the way of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contest {
    /// The value that is claimed.
    pub value: UniqueValue,
    /// Whether the claimant has the lower key.
    pub has_priority: bool,
}
fields!(Contest: value, has_priority);

/// What a grain's running turn means for another grain's claim. Its committed row is a separate matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stance {
    /// It does not want the value, or has yielded.
    Clear,
    /// It may still commit the value.
    Busy,
}
variants!(Stance: Clear = "clear", Busy = "busy");

/// A grain's reply to [`SystemWork::ReadRow`](super::SystemWork::ReadRow).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowReply {
    /// Whether the grain has state.
    pub exists: bool,
    /// `None` for a grain whose revision has no row method.
    pub row: Option<Arc<Row>>,
    /// The answer to the contest, if there was one.
    pub stance: Stance,
}
fields!(RowReply: exists, row, stance);

impl Row {
    /// Whether the row is as the next commit would write it anyway.
    pub fn equals(&self, other: &Row) -> bool {
        (self.shape, self.writer, &self.json, &self.wanted) == (other.shape, other.writer, &other.json, &other.wanted)
    }
}
