//! Counts the grains that have an image from before an upgrade. The figure tells operators how much disk
//! would be free without rollbacks.
//!
//! The count lies in the snapshot store and changes in the same batch as the images: a recount would take a look at
//! every grain.

use std::sync::atomic::{AtomicU64, Ordering};

use granary_core::codec::{Reader, put_varint};

use crate::StorageError;
use crate::heads::{HeadChange, Heads, Table};

/// How many grains have an image from before an upgrade.
pub(crate) struct RollbackImages(AtomicU64);

impl RollbackImages {
    /// Reads the stored count.
    pub(crate) fn read(heads: &dyn Heads) -> Result<RollbackImages, StorageError> {
        let count = match heads.value(&key())? {
            None => 0,
            Some(value) => Reader::new(&value).varint().map_err(|error| {
                StorageError::Corrupt(format!(
                    "invalid count of pre-upgrade images in the snapshot store: {error}"
                ))
            })?,
        };
        Ok(RollbackImages(AtomicU64::new(count)))
    }

    /// Adds `more`. Returns the change to the snapshot store, if any.
    pub(crate) fn change(&self, more: i64) -> Option<HeadChange> {
        if more == 0 {
            return None;
        }
        let count = self.count().saturating_add_signed(more);
        self.0.store(count, Ordering::Relaxed);
        let (key, value) = record(count);
        Some((key, Some(value)))
    }

    /// The count.
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The stored form of a count.
pub(crate) fn record(count: u64) -> (Vec<u8>, Vec<u8>) {
    let mut value = Vec::new();
    put_varint(&mut value, count);
    (key(), value)
}

fn key() -> Vec<u8> {
    vec![Table::Held.prefix()]
}
