//! Blobs: a grain's state has their list, and a store that all hosts share has their contents, in immutable pieces.
//!
//! 1. **A piece is written only after its owner durably knows its ID,** as that of a put or of a transfer.
//! 2. **A name gets an ID only when the contents are safe:** in the same commit for a put, or else in the store. A put's
//!    contents leave the state once the store has confirmed them, so no turn waits for a write.
//! 3. **An ID never returns to a grain that has dropped it.** Each attempt has a new one, and a transfer binds its IDs in the
//!    commit that ends it.
//! 4. **Deleting a blob only drops its ID.** By 1 and 3, a piece that was listed before its owner has denied its ID is
//!    unused for good, and the [`sweep`] deletes it after the retention time.
//! 5. **Only one cluster sweeps a store** ([`guard`]).
//!
//! Turns change the list through `functions` and `staged`, and hosts through `table`. The hosts' side is async code over the
//! traits of [`store`] and [`host`], which the runtime, the test hosts and the simulator implement.

pub mod copies;
pub mod earlier;
pub mod fingerprint;
pub(crate) mod functions;
pub mod guard;
pub mod host;
pub mod limits;
pub mod memory;
pub mod puts;
pub mod reading;
mod staged;
pub mod store;
pub mod sweep;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub mod uploads;
pub mod urls;
pub mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::system::{BlobUsage, NamedBlob, Transfer, TransferId};

/// A turn's changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct StagedBlobs {
    pub(crate) changed: BTreeMap<Arc<str>, Option<NamedBlob>>,
    pub(crate) transfers: BTreeMap<TransferId, Option<Arc<Transfer>>>,
    /// Including these changes.
    usage: BlobUsage,
    /// The contents in `changed`.
    put_bytes: u64,
}
