//! Verifies the tree's files, and rewrites them if they may hold rows that were deleted or replaced.
//!
//! **Not here:** noticing that a batch has replaced something (`Batch` in `tree.rs`).

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fjall::{AbstractTree, PersistMode};
use xxhash_rust::xxh3::Xxh3Default;

use super::tree::{Files, Part, ROWS_DIR, TreeError, WORKERS, key};
use super::{LocalRows, UNPOISONED};
use crate::{Damage, StorageError};

/// Bytes that are read between two calls of `pace`.
const STEP_BYTES: usize = 64 << 10;
/// No other compaction runs beside the scrub's, so every flush adds a run to the first level. At 20 fjall delays the thread
/// that commits a batch, and at 30 it halts it. That thread holds the rows' lock, so writers wait earlier, and without it.
const MAX_RUNS: usize = 16;

impl LocalRows {
    /// Verifies the tree, and removes deleted rows from its files. That makes a copy, which may take `room` bytes. An error
    /// means that some of this was not done; a damaged tree is rebuilt instead.
    pub(crate) fn scrub(&self, damage: &Damage, room: u64, pace: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        let skipped = |why: String| Err(io::Error::other(why).into());
        let Some((files, replacements)) = self.with_tree(|tree| Ok((tree.files(), tree.replacements()))) else {
            return match self.layouts.read().expect(UNPOISONED).is_empty() {
                true => Ok(()),
                false => skipped(format!(
                    "the indexes in {ROWS_DIR}/ are not open; the log has the reason"
                )),
            };
        };
        let bytes = files.keys.disk_space();
        let result = match replacements.filter(|_| bytes <= room) {
            // This reads and verifies all rows too.
            Some(replacements) if pace() => files.compact().map(|()| {
                self.with_tree(|tree| match tree.name() == files.name() {
                    true => tree.mark_clean(replacements),
                    false => Ok(()),
                });
            }),
            _ => files.verify(pace),
        };
        match result {
            Err(error) => {
                self.fail(&mut self.lock(), files.name(), &error);
                damage.file_repaired(ROWS_DIR);
                Ok(())
            }
            Ok(()) if replacements.is_some() && bytes > room => skipped(format!(
                "removing deleted rows from {ROWS_DIR}/ needs {bytes} bytes above the disk's reserve, but {room} are free"
            )),
            Ok(()) => Ok(()),
        }
    }
}

impl Files {
    /// Compares each file with the checksum that the tree has for it. A scan would be answered from caches, and would miss
    /// the filters.
    fn verify(&self, pace: &mut dyn FnMut() -> bool) -> Result<(), TreeError> {
        // Not the tables themselves, which would keep replaced files on the disk for the whole pass.
        let list = || {
            let version = self.keys.tree.current_version();
            Vec::from_iter(
                version
                    .iter_tables()
                    .map(|it| (it.path.clone(), it.checksum().into_u128())),
            )
        };
        for table in list() {
            match checksum(&table.0, pace) {
                Ok(None) => break,
                Ok(Some(found)) if found == table.1 => {}
                // A compaction has read it, and written another.
                Err(error) if error.kind() == io::ErrorKind::NotFound && !list().contains(&table) => {}
                Ok(Some(_)) => return Err(io::Error::other(format!("{} is damaged", table.0.display())).into()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Rewrites all files, without what has been deleted.
    fn compact(&self) -> Result<(), TreeError> {
        self.flush()?;
        self.shared.max_runs.store(MAX_RUNS, Ordering::Relaxed);
        let compacted = self.keys.major_compact();
        self.shared.max_runs.store(usize::MAX, Ordering::Relaxed);
        compacted?;
        self.flush()
    }

    /// Only when fjall replaces a memtable that is not empty does it give up old versions and remove obsolete files, and
    /// only those that no snapshot needs.
    fn flush(&self) -> Result<(), TreeError> {
        self.shared.empty_ranges.await_snapshots();
        // A flush asks for one compaction per worker. The first worker spins for as long as one of those has to wait.
        let compactions = self.db.compactions_completed() + WORKERS;
        self.keys.insert(key(0, Part::Scrub, &[]), [])?;
        self.keys.rotate_memtable()?;
        while self.keys.sealed_memtable_count() > 0 || self.db.compactions_completed() < compactions {
            // Fails if a worker has. `rotate_memtable_and_wait` would wait for ever then.
            self.db.persist(PersistMode::Buffer)?;
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

/// Reads a file from the disk. Returns `None` if `pace` has ended that early.
fn checksum(path: &Path, pace: &mut dyn FnMut() -> bool) -> io::Result<Option<u128>> {
    let (mut file, mut hasher, mut buffer) = (File::open(path)?, Xxh3Default::new(), vec![0; STEP_BYTES]);
    // A file system that ignores the hint is verified from its cache.
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    while pace() {
        match file.read(&mut buffer)? {
            0 => return Ok(Some(hasher.digest128())),
            read => hasher.update(&buffer[..read]),
        }
    }
    Ok(None)
}
