//! The interface through which a host reads rows and indexes, from its own disk or from a shared store.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{GrainKey, GrainType};
use granary_protocol::rows::check::CheckUpdate;
use granary_protocol::rows::feed::{Changed, Position};
use granary_protocol::rows::layout::{IndexId, Layout};
pub use granary_protocol::rows::reads::{Held, IndexState, LACKING_KEYS, Scan, Scanned};
use serde::{Deserialize, Serialize};

use crate::StorageError;

/// Bytes of rows after which a scan or a read ends early.
pub const RESPONSE_BYTES: usize = 1 << 20;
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

    /// Durably changes a unique index's [`CheckState`](granary_protocol::rows::check::CheckState), which lasts until the index is dropped. A shared store also
    /// enforces the fence.
    fn update_check(&self, kind: &GrainType, index: IndexId, update: CheckUpdate) -> Result<(), StorageError>;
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
