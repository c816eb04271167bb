//! The interface through which a host reads rows and indexes, from its own disk or from a shared store.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{GrainKey, GrainType};
use granary_protocol::rows::check::{CheckState, CheckUpdate};
use granary_protocol::rows::feed::{Changed, Position};
use granary_protocol::rows::layout::{IndexId, Layout};
use granary_protocol::rows::page::{HostPage, Range};
use granary_protocol::rows::record::{Content, Stamp};
use serde::{Deserialize, Serialize};

use crate::StorageError;

/// Bytes of rows after which a scan or a read ends early.
pub const RESPONSE_BYTES: usize = 1 << 20;
/// How many of the grains that an index lacks are named.
pub const LACKING_KEYS: usize = 10;
/// How long the change feed keeps a deletion.
pub const DELETION_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// Deletions that it keeps per type, so that a type whose grains come and go fills no disk.
pub const DELETIONS_KEPT: u64 = 1_000_000;

/// Rows and their indexes. Every method may block, and sees every commit that was durable when it was called.
pub trait RowSource: Send + Sync {
    /// Sets a type's indexes, or drops all that is kept for it. What is new is built in the background. It is called
    /// with the current layout before the type is read, and again with every change; repeating it is cheap.
    fn define(&self, kind: &GrainType, layout: Option<Arc<Layout>>) -> Result<(), StorageError>;

    /// The first entries in a range of an index.
    fn scan(&self, scan: &Scan) -> Result<Scanned, StorageError>;

    /// The records of the first of these grains, as many as [`RESPONSE_BYTES`] allows but at least one. The result is
    /// `None` while the type's rows are not loaded.
    fn read(
        &self,
        kind: &GrainType,
        keys: &[GrainKey],
        with_rows: bool,
    ) -> Result<Option<Vec<Option<Held>>>, StorageError>;

    /// Up to `limit` changes after a position, or without one just the end of the list. The result is `None` while the
    /// type's rows are not loaded.
    fn changes(&self, kind: &GrainType, after: Option<Position>, limit: usize)
    -> Result<Option<Changed>, StorageError>;

    /// Counts for operators. `None` for a type that is not defined.
    fn status(&self, kind: &GrainType) -> Result<Option<TableStatus>, StorageError>;

    /// Some grains after `after` whose row the current module has not written, or that have none because their revision
    /// has no row method. Also returns the key to continue after, unless that was all.
    fn outdated(
        &self,
        kind: &GrainType,
        after: Option<&GrainKey>,
    ) -> Result<(Vec<GrainKey>, Option<GrainKey>), StorageError>;

    /// Durably changes a unique index's [`CheckState`], which lasts until the index is dropped. A shared store also
    /// enforces the fence.
    fn update_check(&self, kind: &GrainType, index: IndexId, update: CheckUpdate) -> Result<(), StorageError>;
}

/// A request for entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scan {
    pub kind: GrainType,
    /// May be the primary index.
    pub index: IndexId,
    pub range: Range,
    /// The most entries, including candidates.
    pub limit: usize,
    /// Whether the entries come with their rows.
    pub with_rows: bool,
}

/// The response to a [`Scan`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Scanned {
    /// What has been built so far.
    pub page: HostPage,
    /// The default for an index that is not defined.
    pub index: IndexState,
}

/// How complete one host's index is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IndexState {
    /// Whether the host's layout has the index. From then on, its turns claim the values of a unique one.
    pub is_defined: bool,
    /// Whether every stored row has been put into the index, or noted as lacking its fields.
    pub is_built: bool,
    /// The number of grains that lack them. A scan may stop counting at [`LACKING_KEYS`].
    pub lacking: u64,
    /// Some of those grains.
    pub lacking_keys: Vec<GrainKey>,
    /// The default unless the index is unique.
    pub check: CheckState,
}

/// A grain's record, for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub stamp: Stamp,
    /// Whether the grain has no entry in any index, not even as a candidate.
    pub is_empty: bool,
    /// `None` if rows were not asked for.
    pub content: Option<Content>,
}

/// Counts of one type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TableStatus {
    /// Grains with a row, and those whose revision has no row method.
    pub rows: u64,
    /// Those that [`RowSource::outdated`] lists.
    pub outdated: u64,
    /// Each index, the primary one included, with the number of `rows` that its build has yet to reach.
    pub indexes: BTreeMap<IndexId, (IndexState, u64)>,
}
