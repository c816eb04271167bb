//! Reads stored data that nobody has asked for, so that damage is found while good replicas and backups still exist.
//!
//! **Not here:** how often and how fast that happens (`granary_services`), the log (`checkpoint/schedule.rs`), the
//! snapshot store's mirror (`repair/copied_heads.rs`).

use std::ops::Bound;

use granary_core::id::GrainName;

use super::StorageError;
use super::grains::Sources;
use super::heads::value::ImagePlace;
use super::heads::{Table, grain_in_key};

/// Grains that are listed at a time.
const PAGE: usize = 256;

/// Reads every grain in the snapshot store. Returns false if `pace` has ended that early.
pub(crate) fn grains(sources: Sources<'_>, pace: &mut dyn FnMut() -> bool) -> Result<bool, StorageError> {
    let prefix = Table::Grain.prefix();
    let mut from = Bound::Included(vec![prefix]);
    loop {
        let mut keys = Vec::new();
        sources.heads.scan(from.as_ref().map(Vec::as_slice), &mut |key, _| {
            keys.extend((key.first() == Some(&prefix)).then(|| key.to_vec()));
            key.first() == Some(&prefix) && keys.len() < PAGE
        })?;
        for grain in keys.iter().filter_map(|key| grain_in_key(key)) {
            if !pace() {
                return Ok(false);
            }
            verify(sources, &grain)?;
        }
        let Some(last) = keys.pop() else { return Ok(true) };
        from = Bound::Excluded(last);
    }
}

fn verify(sources: Sources<'_>, grain: &GrainName) -> Result<(), StorageError> {
    // The load below reports a record that cannot be read.
    let value = sources.head_value(grain).ok().flatten();
    let in_files = value
        .iter()
        .flat_map(|value| value.places())
        .filter_map(ImagePlace::in_file);
    in_files.for_each(|place| sources.images.uncache(&place));
    let before = match sources.load(grain).map(drop) {
        Ok(()) if value.is_some_and(|value| value.before.is_some()) => sources.load_before(grain).map(drop),
        Ok(()) | Err(StorageError::Corrupt(_)) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(StorageError::Corrupt(cause)) = &before {
        tracing::warn!(%grain, cause, "a pre-upgrade image is damaged; a rollback will convert the grain's state instead");
        return Ok(());
    }
    before
}
