//! Reads the snapshot store's content for `granary repair`: from the copy, or, where that fails, from the store itself.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use granary_core::id::HostId;

use super::super::files::Files;
use super::super::heads::Heads;
use super::super::{SNAPSHOT_DIR, StorageError};
use super::copied_heads::{self, bare, round_of};
use super::copy::{self, CopyError, Round};
use crate::heads::sled::SledHeads;

/// A copy of the store's folder: sled changes the files that it opens.
const SCRATCH: &str = "repair-scratch";

/// Keys and values.
pub(super) type Table = BTreeMap<Vec<u8>, Vec<u8>>;

/// The snapshot store's content, as a repair finds it.
#[derive(Debug, Default)]
pub(super) struct StoreState {
    pub(super) values: Table,
    /// A round that is later than all values'.
    pub(super) round: Round,
    pub(super) host: Option<HostId>,
    /// The problems, a sentence each.
    pub(super) problems: Vec<String>,
    /// Whether other or newer values may be missing.
    pub(super) incomplete: bool,
}

impl StoreState {
    /// Reads the copy, or the store where the copy fails.
    pub(super) fn read(dir: &Path, files: &dyn Files) -> Result<StoreState, StorageError> {
        let mut state = StoreState::default();
        let front = copy::read_front(files, &mut |change| {
            if change.ended {
                match change.value {
                    Some(value) => state.values.insert(change.key.to_vec(), bare(value).to_vec()),
                    None => state.values.remove(change.key),
                };
            }
        });
        let store = read_store(dir, files);
        match front {
            Ok(contents) => {
                state.round = contents.ended + 2;
                state.host = Some(contents.host);
                let ahead = store.as_ref().is_ok_and(|store| store.newest > contents.ended + 1);
                match contents.damage {
                    // A start takes the store if it's whole, else the copy. The store may be one round ahead, of which the log
                    // needn't have anything any more: a copy whose last end is damaged looks like one that a crash has cut.
                    None if !ahead => {
                        if let Ok(store) = store
                            && store.is_whole
                        {
                            state.values = store.values;
                        }
                        return Ok(state);
                    }
                    None => state.problems.push("the snapshot store mirror is truncated".into()),
                    Some(damage) => state.problems.push(damage),
                }
            }
            Err(CopyError::Io(error)) => return Err(error.into()),
            Err(CopyError::Damaged(what)) => state.problems.push(what),
            Err(error @ CopyError::Missing) => state.problems.push(StorageError::from(error).to_string()),
        }
        match store {
            Ok(store) if store.newest + 2 >= state.round && !store.values.is_empty() => {
                state.values = store.values;
                state.round = store.newest + 2;
            }
            Ok(_) => state.incomplete = true,
            Err(StorageError::Corrupt(what)) => {
                state.problems.push(what);
                state.incomplete = true;
            }
            Err(other) => {
                state.problems.push(format!("cannot read the snapshot store: {other}"));
                state.incomplete = true;
            }
        }
        state.round = state.round.max(2);
        Ok(state)
    }
}

/// The content of the store itself.
struct Store {
    values: Table,
    newest: Round,
    /// Whether the store has all that the copy has.
    is_whole: bool,
}

/// Reads the store from a scratch copy of its folder.
fn read_store(dir: &Path, files: &dyn Files) -> Result<Store, StorageError> {
    let scratch = dir.join(SCRATCH);
    if scratch.exists() {
        fs::remove_dir_all(&scratch)?;
    }
    // A crash in the middle of a swap leaves one of these, see `heads::place`.
    let places = [dir.join(SNAPSHOT_DIR), dir.join(SNAPSHOT_DIR).with_extension("next")];
    let [now, next] = &places;
    let from = if now.exists() { now } else { next };
    if !from.exists() {
        return Err(StorageError::Corrupt(format!(
            "the directory `{SNAPSHOT_DIR}` is missing"
        )));
    }
    let found = copy_folder(from, &scratch).map_err(StorageError::from).and_then(|()| {
        let read = catch_unwind(AssertUnwindSafe(|| {
            let heads = SledHeads::open(&scratch, 64 << 20)?;
            let (mut values, mut newest) = (Table::new(), 0);
            heads.scan(Bound::Unbounded, &mut |key, value| {
                newest = newest.max(round_of(value).unwrap_or(0));
                values.insert(key.to_vec(), bare(value).to_vec());
                true
            })?;
            let compared = copied_heads::compare(&heads, files);
            Ok(Store {
                values,
                newest,
                is_whole: compared.is_ok_and(|(_, compared)| compared.store_is_whole()),
            })
        }));
        read.unwrap_or_else(|_| {
            Err(StorageError::Corrupt(
                "sled panicked while reading the snapshot store".into(),
            ))
        })
    });
    fs::remove_dir_all(&scratch)?;
    found
}

fn copy_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
