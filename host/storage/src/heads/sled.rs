//! [`Heads`] in sled.
//!
//! Facts about sled 0.34:
//!
//! - `sync_shim` makes its flush real.
//! - Values longer than a quarter of a segment go into files that are never synced. Hence the segment size and the
//!   limit of inline images.
//! - Each open writes and syncs a segment of zeros, and a store keeps the size of segments that it was made with.
//! - Damage makes it panic in open.
//! - Its lock on the folder may outlive the store by a moment.
//! - Disk is never given back, so a store far longer than its live values is copied (`place` has the steps).

use std::fs;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, RwLock};
use std::time::{Duration, Instant};

use granary_base::disk_waits::{Access, watched};

use super::place::StorePlace;
use super::sync_shim;
use super::{HeadChange, Heads};
use crate::StorageError;

/// The least size whose quarter holds sled's longest node, an inner one with 256 keys of 1 KiB. A start waits for so
/// many zeros.
const SEGMENT_SIZE: usize = 2 << 20;
/// The size in stores of earlier releases.
const FORMER_SEGMENT_SIZE: usize = 16 << 20;
/// Such a store is copied with its next flush if it has at most so many bytes. A longer one would hold up checkpoints,
/// and the zeros are little of its start.
const FORMER_COPIED_BYTES: u64 = 256 << 20;
/// sled's threads let go of its lock a moment after a store was dropped. The folder's own lock is ours by now, so there
/// is no other host to wait for.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
const LOCK_POLL: Duration = Duration::from_millis(5);

/// A store is copied when it takes more than this on the disk, and more than [`SPREAD`] times its live bytes. An empty
/// store takes a few segments.
const FLOOR_BYTES: u64 = 48 << 20;
const SPREAD: u64 = 6;
const UNPOISONED: &str = "no thread panics while it holds the snapshot store's lock";

/// How long the store is and may be.
struct Extent {
    /// Bytes of all keys and values, once they were counted. Counting reads the whole store, which stays in sled's
    /// cache for a while: more than its capacity, as sled looks at that once in some thousand pages.
    live: Option<u64>,
    /// The length on the disk from which a copy may be worth its time.
    copy_from: u64,
    /// Whether the store is to be copied for the size of its segments.
    is_outdated: bool,
}

impl Extent {
    /// Whether a store of so many bytes on the disk is far longer than its live values.
    fn is_sparse(&mut self, db: &sled::Db, bytes: u64) -> Result<bool, StorageError> {
        if bytes <= self.copy_from {
            return Ok(false);
        }
        let live = match self.live {
            Some(live) => live,
            None => *self.live.insert(live_bytes(db)?),
        };
        Ok(bytes > live.saturating_mul(SPREAD))
    }

    /// Notes that `new` bytes took the place of `old` ones.
    fn replace(&mut self, old: usize, new: usize) {
        if let Some(live) = &mut self.live {
            *live = (*live + new as u64).saturating_sub(old as u64);
        }
    }
}

/// An open sled store.
pub(crate) struct SledHeads {
    place: StorePlace,
    cache_bytes: u64,
    floor_bytes: u64,
    db: RwLock<sled::Db>,
    /// Held by writes, and by a copy, which so has all earlier writes.
    writing: Mutex<Extent>,
    copies: AtomicU64,
}

impl SledHeads {
    /// Opens the store in `dir` or makes one there.
    pub(crate) fn open(dir: &Path, cache_bytes: u64) -> Result<SledHeads, StorageError> {
        SledHeads::open_with_floor(dir, cache_bytes, FLOOR_BYTES)
    }

    fn open_with_floor(dir: &Path, cache_bytes: u64, floor_bytes: u64) -> Result<SledHeads, StorageError> {
        let place = StorePlace::new(dir);
        place.settle()?;
        let (db, is_former) = match open_db(dir, cache_bytes, SEGMENT_SIZE) {
            Err(StorageError::Io(error)) if error.kind() == io::ErrorKind::Unsupported => {
                (open_db(dir, cache_bytes, FORMER_SEGMENT_SIZE)?, true)
            }
            opened => (opened?, false),
        };
        let extent = Extent {
            live: db.is_empty().then_some(0),
            copy_from: floor_bytes,
            is_outdated: is_former && place.bytes() <= FORMER_COPIED_BYTES,
        };
        Ok(SledHeads {
            place,
            cache_bytes,
            floor_bytes,
            db: RwLock::new(db),
            writing: Mutex::new(extent),
            copies: AtomicU64::new(0),
        })
    }

    /// The current store.
    fn db(&self) -> sled::Db {
        self.db.read().expect(UNPOISONED).clone()
    }

    /// Copies the live values into a new store when the old one takes too much of the disk: sled gives nothing back.
    /// Reads go on in the old one until the last is done.
    fn shrink(&self, extent: &mut Extent) -> Result<(), StorageError> {
        let (db, bytes) = (self.db(), self.place.bytes());
        let is_outdated = std::mem::take(&mut extent.is_outdated);
        if !is_outdated && !extent.is_sparse(&db, bytes)? {
            return Ok(());
        }
        self.compact(extent, (db, bytes), is_outdated)
    }

    fn compact(
        &self,
        extent: &mut Extent,
        (db, bytes): (sled::Db, u64),
        is_outdated: bool,
    ) -> Result<(), StorageError> {
        extent.copy_from = bytes + bytes / 4;
        let copied = match self.copy(&db) {
            Ok(copied) => copied,
            Err(error) => {
                tracing::warn!(%error, "cannot compact the snapshot store; will retry");
                return Ok(self.place.remove_unfinished()?);
            }
        };
        let now = self.place.unfinished_bytes();
        // Many small values take more than a few long ones. Then there's nothing to gain until the store has grown a
        // lot.
        extent.copy_from = self.floor_bytes.max(2 * now);
        if now >= bytes && !is_outdated {
            drop(copied);
            return Ok(self.place.remove_unfinished()?);
        }
        self.place.swap()?;
        *self.db.write().expect(UNPOISONED) = copied;
        drop(db);
        self.place.remove_old()?;
        self.copies.fetch_add(1, Ordering::Relaxed);
        tracing::info!(bytes, now, "compacted the snapshot store");
        Ok(())
    }

    /// A new store with all that's in `old`, durable.
    fn copy(&self, old: &sled::Db) -> Result<sled::Db, StorageError> {
        self.place.remove_unfinished()?;
        let dir = self.place.unfinished();
        let new = open_db(&dir, self.cache_bytes, SEGMENT_SIZE)?;
        for entry in old.iter() {
            let (key, value) = entry.map_err(failed)?;
            new.insert(key, value).map_err(failed)?;
        }
        new.flush().map_err(failed)?;
        sync_names(&dir)?;
        Ok(new)
    }
}

/// Bytes of all keys and values.
fn live_bytes(db: &sled::Db) -> Result<u64, StorageError> {
    let lens = db
        .iter()
        .map(|entry| entry.map(|(key, value)| (key.len() + value.len()) as u64));
    lens.sum::<Result<u64, _>>().map_err(failed)
}

/// Opens or makes a store. One with another size of segments is [`io::ErrorKind::Unsupported`].
fn open_db(dir: &Path, cache_bytes: u64, segment_size: usize) -> Result<sled::Db, StorageError> {
    let config = sled::Config::new()
        .path(dir)
        .segment_size(segment_size)
        .cache_capacity(cache_bytes);
    // Storage needs no timer of sled's, which would also sync in the middle of a checkpoint.
    let config = config.flush_every_ms(None);
    let given_up = Instant::now() + LOCK_PATIENCE;
    let db = loop {
        let opened = catch_unwind(AssertUnwindSafe(|| config.open()));
        match opened.map_err(|_| damaged(dir, "sled panicked while reading it"))? {
            Ok(db) => break db,
            Err(error) if is_locked(&error) && Instant::now() < given_up => std::thread::sleep(LOCK_POLL),
            Err(sled::Error::Corruption { .. }) => return Err(damaged(dir, "checksum mismatch")),
            Err(sled::Error::ReportableBug(what)) => return Err(damaged(dir, &what)),
            Err(other) => return Err(failed(other)),
        }
    };
    sync_names(dir)?;
    Ok(db)
}

/// Whether another store holds sled's lock. sled says so in words only.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

/// Syncs the store's files and names: sled syncs neither its settings nor the names of its files.
fn sync_names(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        sync(&entry?.path())?;
    }
    sync(dir)?;
    let above = dir.parent().unwrap_or(Path::new("."));
    sync(above)
}

fn sync(path: &Path) -> io::Result<()> {
    granary_base::syncs::timed(|| fs::File::open(path)?.sync_all())
}

fn damaged(dir: &Path, what: &str) -> StorageError {
    StorageError::Corrupt(format!(
        "cannot read the snapshot store in {}: {what}. Starting without it would lose grains; restore the whole data \
         directory from a backup",
        dir.display()
    ))
}

fn failed(error: sled::Error) -> StorageError {
    match error {
        sled::Error::Io(error) => StorageError::Io(error),
        sled::Error::Corruption { .. } => StorageError::Corrupt(format!("snapshot store: {error}")),
        sled::Error::Unsupported(_) => StorageError::Io(io::Error::new(io::ErrorKind::Unsupported, error)),
        other => StorageError::Io(io::Error::other(other)),
    }
}

impl Heads for SledHeads {
    fn value(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let db = self.db.read().expect(UNPOISONED);
        let value = watched(Access::Read, 0, || db.get(key));
        Ok(value.map_err(failed)?.map(|value| value.to_vec()))
    }

    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), StorageError> {
        let mut extent = self.writing.lock().expect(UNPOISONED);
        let (key_len, len) = (key.len(), value.len());
        let before = self.db().insert(key, value).map_err(failed)?;
        extent.replace(before.map_or(0, |before| key_len + before.len()), key_len + len);
        Ok(())
    }

    fn apply(&self, changes: Vec<HeadChange>) -> Result<(), StorageError> {
        let mut extent = self.writing.lock().expect(UNPOISONED);
        let db = self.db();
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            let before = db.get(&key).map_err(failed)?;
            let len = |value: Option<usize>| value.map_or(0, |len| key.len() + len);
            extent.replace(len(before.map(|value| value.len())), len(value.as_ref().map(Vec::len)));
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        db.apply_batch(batch).map_err(failed)
    }

    fn flush(&self) -> Result<(), StorageError> {
        let mut extent = self.writing.lock().expect(UNPOISONED);
        watched(Access::Write, 0, || self.db().flush()).map_err(failed)?;
        self.shrink(&mut extent)
    }

    fn scan(&self, from: Bound<&[u8]>, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), StorageError> {
        let range: (Bound<&[u8]>, Bound<&[u8]>) = (from, Bound::Unbounded);
        for entry in self.db().range::<&[u8], _>(range) {
            let (key, value) = entry.map_err(failed)?;
            if !visit(&key, &value) {
                break;
            }
        }
        Ok(())
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        let mut extent = self.writing.lock().expect(UNPOISONED);
        let (db, bytes) = (self.db(), self.place.bytes());
        // A fresh store takes about twice its live bytes, plus a few segments.
        match bytes > 3 * live_bytes(&db)? + 4 * SEGMENT_SIZE as u64 {
            true => self.compact(&mut extent, (db, bytes), false),
            false => Ok(()),
        }
    }

    fn disk_bytes(&self) -> u64 {
        self.place.bytes()
    }

    fn syncs(&self) -> u64 {
        sync_shim::calls()
    }

    fn copies(&self) -> u64 {
        self.copies.load(Ordering::Relaxed)
    }
}

/// Checks once in this process, with a throw-away store below `dir`, that sled's syncs are those of `sync_shim`.
pub(crate) fn probe_syncs(dir: &Path) -> Result<(), StorageError> {
    static REAL: OnceLock<()> = OnceLock::new();
    if REAL.get().is_some() {
        return Ok(());
    }
    let probe = dir.join("sync-probe");
    remove_probe(&probe)?;
    let before = sync_shim::calls();
    let db = sled::Config::new()
        .path(&probe)
        .segment_size(1 << 16)
        .flush_every_ms(None)
        .open()
        .map_err(failed)?;
    db.insert("probe", "probe").map_err(failed)?;
    db.flush().map_err(failed)?;
    drop(db);
    let calls = sync_shim::calls() - before;
    remove_probe(&probe)?;
    if calls == 0 {
        return Err(StorageError::Io(io::Error::other(
            "snapshot store syncs do not reach the disk in this build: `sync_file_range` must be linked from \
             granary-storage, not from the C library",
        )));
    }
    REAL.get_or_init(|| ());
    Ok(())
}

fn remove_probe(probe: &PathBuf) -> io::Result<()> {
    match fs::remove_dir_all(probe) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CACHE: u64 = 1 << 20;

    fn value(heads: &SledHeads, key: &[u8]) -> Option<Vec<u8>> {
        heads.value(key).unwrap()
    }

    #[test]
    fn a_store_far_longer_than_what_lives_is_copied_while_it_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("snapshots");
        let heads = SledHeads::open_with_floor(&dir, CACHE, 0).unwrap();
        let key = |i: u32| i.to_be_bytes().to_vec();
        // Written over and over, so that sled keeps many times the live bytes. Every value differs, since sled skips
        // writes that change nothing.
        for (round, i) in (0..40).flat_map(|round| (0..1000).map(move |i| (round, i))) {
            heads.put(key(i), vec![round; 100]).unwrap();
        }
        heads.apply(vec![(key(0), None)]).unwrap();
        let mut seen = 0;
        heads
            .scan(Bound::Unbounded, &mut |_, _| {
                // In the middle of a scan, which goes on in the old store.
                if seen == 500 {
                    heads.flush().unwrap();
                    assert_eq!(heads.copies(), 1);
                    heads.put(key(5000), vec![2]).unwrap();
                }
                seen += 1;
                true
            })
            .unwrap();
        assert_eq!(seen, 999);
        let counted = heads.writing.lock().unwrap().live;
        assert_eq!(counted, Some(live_bytes(&heads.db()).unwrap()));
        heads.flush().unwrap();
        assert_eq!(heads.copies(), 1, "it's as short as it gets");
        drop(heads);
        let heads = SledHeads::open(&dir, CACHE).unwrap();
        assert_eq!(value(&heads, &key(0)), None);
        assert!((1..1000).all(|i| value(&heads, &key(i)) == Some(vec![39; 100])));
        assert_eq!(value(&heads, &key(5000)), Some(vec![2]));
        let names = fs::read_dir(dir.parent().unwrap()).unwrap();
        assert_eq!(names.count(), 1, "nothing but the store is left");
    }

    /// A store with the name of its folder in it.
    fn make(dir: &Path) {
        let db = open_db(dir, CACHE, SEGMENT_SIZE).unwrap();
        let name = dir.file_name().unwrap().to_str().unwrap();
        db.insert("name", name).unwrap();
    }

    #[test]
    fn a_copy_that_is_no_shorter_is_not_kept() {
        let dir = tempfile::tempdir().unwrap();
        let heads = SledHeads::open_with_floor(&dir.path().join("snapshots"), CACHE, 0).unwrap();
        for i in 0..10_u32 {
            heads.put(i.to_be_bytes().to_vec(), vec![1]).unwrap();
        }
        heads.flush().unwrap();
        assert_eq!(heads.copies(), 0);
        assert_eq!(value(&heads, &9_u32.to_be_bytes()), Some(vec![1]));
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "nothing but the store is left"
        );
    }

    #[test]
    fn a_crash_at_each_step_of_a_copy_leaves_one_whole_store() {
        // Which folders a crash may leave, and which of them is the store.
        let left: [(&[&str], &str); 6] = [
            (&["snapshots"], "snapshots"),
            (&["snapshots", "snapshots.new"], "snapshots"),
            (&["snapshots", "snapshots.next"], "snapshots"),
            (&["snapshots.old", "snapshots.next"], "snapshots.next"),
            (&["snapshots", "snapshots.old"], "snapshots"),
            (&["snapshots", "snapshots.old", "snapshots.new"], "snapshots"),
        ];
        for (folders, expected) in left {
            let above = tempfile::tempdir().unwrap();
            let dir = above.path().join("snapshots");
            folders.iter().for_each(|folder| make(&above.path().join(folder)));
            let heads = SledHeads::open(&dir, CACHE).unwrap();
            assert_eq!(
                value(&heads, b"name"),
                Some(expected.as_bytes().to_vec()),
                "{folders:?}"
            );
            assert_eq!(fs::read_dir(above.path()).unwrap().count(), 1, "{folders:?}");
        }
    }

    #[test]
    fn a_store_of_an_earlier_release_is_read_and_copied_once() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("snapshots");
        let former = open_db(&dir, CACHE, FORMER_SEGMENT_SIZE).unwrap();
        former.insert("key", "value").unwrap();
        drop(former);
        for copies in [1, 0] {
            let heads = SledHeads::open(&dir, CACHE).unwrap();
            for _ in 0..2 {
                assert_eq!(value(&heads, b"key"), Some(b"value".to_vec()));
                heads.flush().unwrap();
            }
            assert_eq!(heads.copies(), copies);
        }
    }

    #[test]
    fn the_longest_keys_spill_into_no_file_that_is_never_synced() {
        let dir = tempfile::tempdir().unwrap();
        let heads = SledHeads::open(dir.path(), CACHE).unwrap();
        // Neighbours differ at their ends only and others at their fronts, so that inner nodes can't shorten the keys.
        for i in 0..4000_u16 {
            let key = [&[(i / 100) as u8][..], &[b'k'; 1086], &i.to_be_bytes()].concat();
            heads.put(key, vec![1]).unwrap();
            let spilt = fs::read_dir(dir.path().join("blobs")).unwrap().count();
            assert_eq!(spilt, 0, "after {i} keys");
        }
    }
}
