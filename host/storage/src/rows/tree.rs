//! The LSM tree that holds all types' rows, and the layout of its keys.
//!
//! ```text
//! rows/current     the format, the tree's name, and the start that has last opened it
//! rows/syncs       how often the tree has been synced, at least
//! rows/NAME/       the tree (fjall)
//!
//! 0 catalog        the next number, and the numbers whose keys are being removed
//! 0 scrub          true if nothing was replaced since the last scrub, which writes an empty value to make fjall flush
//! 0 table TYPE     a `Table`
//! N record KEY     a `Slot`, for the table with the number N
//! N change POS     a `Change`
//! N entry ENTRY    a stamp and a reason, for the index with the number N
//! N lacking KEY    a grain that lacks its fields
//! ```
//!
//! Numbers are never used twice, so dropping a table or an index is one write, and its keys go later.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::{fs, ops};

use fjall::config::{CompressionPolicy, PartitioningPolicy, PinningPolicy};
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch, PersistMode, Readable,
    Slice,
};
use granary_base::syncs;
use granary_core::id::{GrainKey, GrainType, Lsn};
use granary_protocol::rows::check::CheckState;
use granary_protocol::rows::layout::{IndexId, Layout};
use granary_protocol::rows::record::Record;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::empty_ranges::{EmptyRanges, Epoch};

pub(super) const ROWS_DIR: &str = "rows";
/// The threads that flush and compact.
pub(super) const WORKERS: usize = 2;
const CURRENT: &str = "current";
const SYNCS: &str = "syncs";
/// A tree of another format is not migrated, but rebuilt.
const FORMAT: u32 = 4;
/// With the memtables, this is all the memory that the tree takes, however many rows it has.
const CACHE_BYTES: u64 = 32 << 20;
const MEMTABLE_BYTES: u64 = 16 << 20;

/// Why the tree is of no use any more.
#[derive(Debug, thiserror::Error)]
pub(super) enum TreeError {
    #[error("{0}")]
    Tree(#[from] fjall::Error),
    #[error("invalid value: {0}")]
    Value(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    #[error("cannot encode a value: {0}")]
    Encoding(#[from] postcard::SerializerError<Infallible, Infallible>),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// The kinds of keys.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Catalog,
    Table,
    Record,
    Change,
    Entry,
    Lacking,
    Scrub,
}

/// A place in a table's list of changes: a start of the host, and a count within it. A crash may lose changes that a
/// consumer has read, and their places must not be used again.
///
/// A start has a random part, and a count begins with the log's durable position. So a place shows whether it was read
/// before the data directory was put back from a copy.
pub(super) type Place = (u64, u64);

/// The bits of a count below the log's position. Loading a table makes changes without commits.
const COUNT_BITS: u32 = 24;
/// The starts that are remembered. The places of earlier ones are trusted.
const STARTS: usize = 64;

/// What is known about one type.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Table {
    pub(super) number: u32,
    /// Names the list of changes.
    pub(super) list: u64,
    pub(super) layout: Arc<Layout>,
    /// How far the grains that were stored before the table have been loaded.
    pub(super) loaded: Progress,
    /// The primary index, then those of the layout.
    pub(super) indexes: Vec<IndexTable>,
    /// Records with a row, or of a revision without a row method.
    pub(super) rows: u64,
    /// Existing grains by their module.
    pub(super) modules: BTreeMap<[u8; 8], u64>,
    /// Records that are kept only as deletions for the feed.
    pub(super) deletions: u64,
    /// The last change that was checked for expiry, and the last one that was removed.
    pub(super) swept: Place,
    pub(super) purged: Place,
    /// No record up to this change has replaced rows.
    pub(super) settled: Place,
    pub(super) last: Place,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct IndexTable {
    pub(super) id: IndexId,
    pub(super) number: u32,
    /// The records beyond this have no entries yet, even if they change.
    pub(super) built: Progress,
    pub(super) built_rows: u64,
    pub(super) lacking: u64,
    pub(super) check: CheckState,
}

/// How far a pass over a type's keys has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Progress {
    After(Option<GrainKey>),
    Done,
}

/// A grain's record, with what only this host needs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) record: Record,
    /// The last commit that was applied.
    pub(super) lsn: Lsn,
    /// Its entry in the list of changes.
    pub(super) place: Option<Place>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) key: GrainKey,
    pub(super) at_ms: u64,
    pub(super) has_formers: bool,
    pub(super) is_deletion: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Catalog {
    pub(super) last_number: u32,
    /// Each with the key after which its removal continues.
    pub(super) dropped: Vec<(u32, Vec<u8>)>,
    /// The types that have had a table, and have none now.
    pub(super) without_table: BTreeSet<GrainType>,
    syncs: u64,
    /// The last starts, each with a count that none of its places has reached.
    starts: Vec<Place>,
}

impl Catalog {
    /// Whether this place is from a history that the data directory no longer has.
    pub(super) fn is_undone(&self, (start, count): Place) -> bool {
        let is_known = |(known, end): &Place| *known == start && count < *end;
        self.starts.first().is_some_and(|(oldest, _)| start >= *oldest) && !self.starts.iter().any(is_known)
    }
}

/// An open tree. Whoever has it mutably is its only writer.
pub(super) struct Tree {
    files: Files,
    root: Option<PathBuf>,
    incarnation: u32,
    /// How much of the log is durable. No later commit has been applied.
    pub(super) durable: Lsn,
    pub(super) catalog: Catalog,
    pub(super) tables: BTreeMap<GrainType, Arc<Table>>,
}

/// A handle that needs no lock.
#[derive(Clone)]
pub(super) struct Files {
    name: u64,
    pub(super) keys: Keyspace,
    pub(super) db: Database,
    pub(super) shared: Arc<Shared>,
}

/// What the handles of a tree know beside its files.
pub(super) struct Shared {
    pub(super) empty_ranges: EmptyRanges,
    /// The runs in the first level from which writers wait. Only a scrub's compaction sets a limit.
    pub(super) max_runs: AtomicUsize,
    /// Counts the batches that have removed or replaced rows. It is 0 if the files hold no such rows.
    replacements: AtomicU64,
}

/// The tree at one moment.
pub(super) struct View {
    snapshot: fjall::Snapshot,
    pub(super) epoch: Epoch,
    pub(super) files: Files,
}

/// Changes that take effect together.
pub(super) struct Batch {
    inner: OwnedWriteBatch,
    files: Files,
    /// `None` removes the key.
    changes: Vec<(Vec<u8>, Option<Slice>)>,
    /// Whether it leaves data in the files that a scrub has to remove.
    pub(super) is_replacing: bool,
}

pub(super) fn key(number: u32, part: Part, rest: &[u8]) -> Vec<u8> {
    [&number.to_be_bytes()[..], &[part as u8], rest].concat()
}

/// The bytes that [`key`] puts in front.
pub(super) const KEY_PREFIX: usize = 5;

pub(super) fn change_key(number: u32, (start, count): Place) -> Vec<u8> {
    key(
        number,
        Part::Change,
        [start.to_be_bytes(), count.to_be_bytes()].as_flattened(),
    )
}

/// The keys of a part that come after `after`. None of them has 0xff after the prefix.
pub(super) fn keys_after(number: u32, part: Part, after: Option<&[u8]>) -> ops::Range<Vec<u8>> {
    let start = after.map_or(Vec::new(), |after| [after, &[0]].concat());
    key(number, part, &start)..key(number, part, &[0xff])
}

pub(super) fn grain_key(stored: &[u8]) -> Result<GrainKey, TreeError> {
    let key = std::str::from_utf8(&stored[KEY_PREFIX..])
        .ok()
        .and_then(|key| GrainKey::new(key).ok());
    Ok(key.ok_or_else(|| io::Error::other("invalid key"))?)
}

/// Makes sure that no later start opens the current tree.
pub(super) fn disown(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(ROWS_DIR).join(CURRENT)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::File::open(dir.join(ROWS_DIR))?.sync_all()),
    }
}

impl Tree {
    /// Opens the current tree if the previous start had it open. Any other start may have appended rows without it.
    pub(super) fn open(dir: &Path, incarnation: u32) -> Option<Tree> {
        let root = dir.join(ROWS_DIR);
        if !root.exists() {
            return None;
        }
        let current = fs::read_to_string(root.join(CURRENT)).unwrap_or_default();
        let name = current
            .split(' ')
            .nth(1)
            .and_then(|name| u64::from_str_radix(name, 16).ok());
        // A start that fails early does not use up its number.
        let is_recent = |name: &u64| {
            [incarnation.wrapping_sub(1), incarnation]
                .map(|it| label(*name, it))
                .contains(&current)
        };
        let open = |name| {
            if !root.join(format!("{name:016x}")).is_dir() {
                return Err(io::Error::from(io::ErrorKind::NotFound).into());
            }
            let opened = std::panic::catch_unwind(|| Tree::at(Some(&root), name, incarnation));
            opened.unwrap_or_else(|_| Err(io::Error::other("the tree is damaged").into()))
        };
        match name.filter(is_recent).map(open) {
            Some(Ok(tree)) => return Some(tree),
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot open this host's indexes; rebuilding them from the grains")
            }
            None => tracing::info!("this host's indexes are out of date; rebuilding them from the grains"),
        }
        if let Err(error) = fs::remove_dir_all(&root) {
            tracing::warn!(%error, "cannot remove this host's old indexes");
        }
        None
    }

    /// Makes an empty tree in the place of any other.
    pub(super) fn create(dir: Option<&Path>, incarnation: u32) -> Result<Tree, TreeError> {
        let root = dir.map(|dir| dir.join(ROWS_DIR));
        if let Some(root) = root.as_ref().filter(|root| root.exists()) {
            fs::remove_dir_all(root)?;
        }
        // A reader may still use a failed tree, so the new one has another directory.
        let tree = Tree::at(root.as_deref(), random()?, incarnation)?;
        tree.replacements().map_or(Ok(()), |count| tree.mark_clean(count))?;
        Ok(tree)
    }

    fn at(root: Option<&Path>, name: u64, incarnation: u32) -> Result<Tree, TreeError> {
        let temporary = || std::env::temp_dir().join(format!("granary-rows-{name:016x}"));
        let db = Database::builder(root.map_or_else(temporary, |root| root.join(format!("{name:016x}"))))
            .temporary(root.is_none())
            .cache_size(CACHE_BYTES)
            .worker_threads(WORKERS)
            .max_cached_files(Some(128))
            .max_journaling_size(64 << 20)
            .manual_journal_persist(true)
            .open()?;
        let options = || {
            // Filters and block indexes are in the cache like everything else, instead of growing with the rows.
            KeyspaceCreateOptions::default()
                .max_memtable_size(MEMTABLE_BYTES)
                .manual_journal_persist(true)
                .filter_block_pinning_policy(PinningPolicy::new([true, false]))
                .index_block_pinning_policy(PinningPolicy::new([true, false]))
                .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
                .index_block_partitioning_policy(PartitioningPolicy::new([false, true]))
                .data_block_compression_policy(CompressionPolicy::new([CompressionType::None, CompressionType::Lz4]))
        };
        let keys = db.keyspace("rows", options)?;
        let is_clean = keys.get(key(0, Part::Scrub, &[]))?.is_some_and(|it| !it.is_empty());
        let shared = Arc::new(Shared {
            empty_ranges: EmptyRanges::default(),
            max_runs: AtomicUsize::new(usize::MAX),
            replacements: AtomicU64::new((!is_clean).into()),
        });
        let mut tree = Tree {
            files: Files { name, keys, db, shared },
            root: root.map(Path::to_owned),
            incarnation,
            durable: Lsn(0),
            catalog: Catalog::default(),
            tables: BTreeMap::new(),
        };
        let view = tree.view();
        tree.catalog = view.get(&key(0, Part::Catalog, &[]))?.unwrap_or_default();
        // fjall takes some kinds of damage to its journal for a torn write, and silently drops everything after it.
        let syncs = root.and_then(|root| fs::read_to_string(root.join(SYNCS)).ok()?.parse().ok());
        if syncs > Some(tree.catalog.syncs) {
            return Err(io::Error::other("the tree has lost writes that were synced").into());
        }
        view.scan(keys_after(0, Part::Table, None), false, |key, value| {
            let kind = GrainType::new(&String::from_utf8_lossy(&key[KEY_PREFIX..])).map_err(io::Error::other)?;
            tree.tables.insert(kind, Arc::new(postcard::from_bytes(value)?));
            Ok(true)
        })?;
        root.map_or(Ok(()), |root| write_current(root, &label(name, incarnation)))?;
        Ok(tree)
    }

    /// Records this start, which must precede its changes.
    pub(super) fn begin(&mut self, durable: Lsn) -> Result<(), TreeError> {
        let starts = &mut self.catalog.starts;
        if let Some((_, end)) = starts.last_mut() {
            *end = (durable.0 + 1) << COUNT_BITS;
        }
        let after = starts.last().map_or(0, |(start, _)| start + 1);
        starts.push((after.max(u64::from(self.incarnation) << 32 | random()? >> 33), u64::MAX));
        starts.drain(..starts.len().saturating_sub(STARTS));
        self.sync()
    }

    pub(super) fn place_after(&self, last: Place) -> Place {
        let start = self.catalog.starts.last().map_or(0, |(start, _)| *start);
        (last.0, last.1 + 1).max((start, self.durable.0 << COUNT_BITS))
    }

    pub(super) fn name(&self) -> u64 {
        self.files.name
    }

    pub(super) fn files(&self) -> Files {
        self.files.clone()
    }

    /// Whether writers should wait for a scrub's compaction, before fjall makes them.
    pub(super) fn is_congested(&self) -> bool {
        let max_runs = self.files.shared.max_runs.load(Ordering::Relaxed);
        max_runs < usize::MAX && self.files.keys.tree.l0_run_count() >= max_runs
    }

    /// A number that changes whenever a row is removed or replaced. `None` if the files hold no such row.
    pub(super) fn replacements(&self) -> Option<u64> {
        Some(self.files.shared.replacements.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    /// Records that the files hold no removed or replaced row, unless [`Tree::replacements`] has changed since.
    pub(super) fn mark_clean(&self, replacements: u64) -> Result<(), TreeError> {
        if self.replacements() != Some(replacements) {
            return Ok(());
        }
        self.files.shared.replacements.store(0, Ordering::Relaxed);
        let mut batch = self.batch();
        batch.put(key(0, Part::Scrub, &[]), &true)?;
        batch.commit()
    }

    pub(super) fn view(&self) -> View {
        View {
            epoch: self.files.shared.empty_ranges.epoch(),
            snapshot: self.files.db.snapshot(),
            files: self.files(),
        }
    }

    pub(super) fn batch(&self) -> Batch {
        Batch {
            inner: self.files.db.batch().durability(None),
            files: self.files(),
            changes: Vec::new(),
            is_replacing: false,
        }
    }

    pub(super) fn sync(&mut self) -> Result<(), TreeError> {
        let mut batch = self.batch();
        self.catalog.syncs += 1;
        batch.put(key(0, Part::Catalog, &[]), &self.catalog)?;
        batch.commit()?;
        syncs::timed(|| self.files.db.persist(PersistMode::SyncData))?;
        // Not synced itself: if a power cut loses it, the next start only checks less.
        let note = |root: &PathBuf| fs::write(root.join(SYNCS), self.catalog.syncs.to_string());
        Ok(self.root.as_ref().map_or(Ok(()), note)?)
    }
}

pub(super) fn random() -> io::Result<u64> {
    Ok(getrandom::u64()
        .map_err(|error| io::Error::other(error.to_string()))?
        .max(1))
}

fn label(name: u64, incarnation: u32) -> String {
    format!("{FORMAT} {name:016x} {incarnation}\n")
}

fn write_current(root: &Path, label: &str) -> io::Result<()> {
    let next = root.join(CURRENT).with_extension("next");
    let mut file = fs::File::create(&next)?;
    file.write_all(label.as_bytes())?;
    syncs::timed(|| file.sync_all())?;
    fs::rename(next, root.join(CURRENT))?;
    syncs::timed(|| fs::File::open(root)?.sync_all())
}

impl Files {
    pub(super) fn name(&self) -> u64 {
        self.name
    }
}

impl View {
    pub(super) fn bytes(&self, key: &[u8]) -> Result<Option<Slice>, TreeError> {
        Ok(self.snapshot.get(&self.files.keys, key)?)
    }

    pub(super) fn get<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, TreeError> {
        Ok(self.bytes(key)?.map(|value| postcard::from_bytes(&value)).transpose()?)
    }

    pub(super) fn slot(&self, table: &Table, grain: &GrainKey) -> Result<Option<Slot>, TreeError> {
        self.get(&key(table.number, Part::Record, grain.as_str().as_bytes()))
    }

    /// Visits keys and values until `visit` returns false. Returns whether it has seen all. It steps over every removed key, so
    /// a range that is read repeatedly needs a walk (`walk.rs`).
    pub(super) fn scan(
        &self,
        range: ops::Range<Vec<u8>>,
        is_descending: bool,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError> {
        if range.is_empty() {
            return Ok(true);
        }
        let mut all = self.snapshot.range(&self.files.keys, range);
        while let Some(next) = if is_descending { all.next_back() } else { all.next() } {
            let (key, value) = next.into_inner()?;
            if !visit(&key, &value)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Batch {
    /// A batch must not change a key twice.
    pub(super) fn put(&mut self, key: Vec<u8>, value: &impl Serialize) -> Result<(), TreeError> {
        let value = postcard::serialize_with_flavor(value, Vec::with_capacity(512))?;
        self.changes.push((key, Some(value.into())));
        Ok(())
    }

    pub(super) fn remove(&mut self, key: Vec<u8>) {
        self.changes.push((key, None));
        self.is_replacing = true;
    }

    pub(super) fn commit(mut self) -> Result<(), TreeError> {
        let Files { keys, shared, .. } = &self.files;
        if self.is_replacing && shared.replacements.fetch_add(1, Ordering::Relaxed) == 0 {
            self.changes.push((key(0, Part::Scrub, &[]), None));
        }
        // The memtable is a skip list. Neighbouring keys share most of their search path, which then is in the CPU's cache.
        self.changes.sort_by(|a, b| a.0.cmp(&b.0));
        let mut inserted = Vec::with_capacity(self.changes.len());
        for (key, value) in self.changes {
            let key = Slice::from(key);
            match value {
                Some(value) => {
                    inserted.push(key.clone());
                    self.inner.insert(keys, key, value);
                }
                None => self.inner.remove(keys, key),
            }
        }
        shared.empty_ranges.insert(inserted);
        Ok(self.inner.commit()?)
    }
}
