//! The storage of a host: the commit log in front, sled and image files behind it.
//!
//! ```text
//! append -> log (durable after one sync for all that wait) -> index
//! load   <- index, then snapshot store and image files, then log
//! checkpoint: log -> image files, snapshot store -> index forgets -> log segments are free
//! ```
//!
//! ```text
//! lock, identity    which host, which start, and that it's the only one
//! log/              segments of the commit log
//! snapshots/        sled: heads, short images, revisions
//! images/           longer images
//! modules/          modules' bytes by hash
//! ```
//!
//! **Not here:** the parts themselves. This file starts their threads in order and stops them in reverse.

use std::cell::RefCell;
use std::collections::HashSet;
use std::fs;
use std::io;
use std::ops::Bound;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use granary_base::threads;
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, Lsn, ModuleHash, Revision};

use super::checkpoint::Checkpointer;
use super::config::StorageConfig;
use super::due::DueGrains;
use super::fatal::{Fatal, end_process};
use super::files::{Files, RealFiles};
use super::folder::identity;
use super::folder::identity::{Identity, lock_folder};
use super::folder::modules::{ModuleFiles, read_module};
use super::folder::revisions::Revisions;
use super::folder::space::Room;
use super::formats::check_formats;
use super::grains::Sources;
use super::heads::value::HeadValue;
use super::heads::{HeadChange, Heads, Table, grain_in_key, grain_key, type_key};
use super::images::ImageFiles;
use super::images::compression::encoded_len_hint;
use super::index::{CommitLink, Entry, Index};
use super::listing;
use super::log::{CommitLog, LOG_DIR, Replayed, register};
use super::repair::opening;
use super::repair::opening::is_empty;
use super::repair::panics::Serving;
use super::repair::reserve_file::ReserveFile;
use super::tape::Tape;
use super::{
    Appended, Before, DurableSink, Listing, ModuleRecord, Storage, StorageError, StorageStats, Stored, StoredHead,
};

/// A buffer that grew beyond this for one commit is given back.
const BUFFER_LIMIT: usize = 1 << 20;
const UNPOISONED: &str = "no thread panics while it holds a lock of the storage";

thread_local! {
    /// A thread's buffer for encoding commits, outside of any lock.
    static ENCODED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The storage on disk: a commit log in front, sled and image files behind it.
pub struct SledStorage {
    identity: Identity,
    config: StorageConfig,
    log: Arc<CommitLog>,
    index: Arc<Index>,
    heads: Arc<dyn Heads>,
    images: Arc<ImageFiles>,
    modules: ModuleFiles,
    revisions: Revisions,
    room: Arc<Room>,
    checkpointer: Arc<Checkpointer>,
    due: DueGrains,
    tape: Tape,
    appends: AtomicU64,
    append_bytes: AtomicU64,
    /// Empty once closed.
    threads: Mutex<Vec<JoinHandle<()>>>,
    closing: Mutex<bool>,
    /// The lock on the data folder.
    _lock: Option<fs::File>,
    /// Ends the process when a thread of storage stops.
    _serving: Option<Serving>,
}

impl SledStorage {
    /// Opens the data folder, or makes it, and replays the log.
    pub fn open(dir: &Path, config: StorageConfig) -> Result<Arc<SledStorage>, StorageError> {
        SledStorage::open_with_module_visitor(dir, config, &mut |_, _| ())
    }

    /// [`SledStorage::open`], which shows `visit` the types' current modules on another thread while the log is read.
    pub fn open_with_module_visitor(
        dir: &Path,
        config: StorageConfig,
        visit: VisitModule<'_>,
    ) -> Result<Arc<SledStorage>, StorageError> {
        check_formats(dir)?;
        opening::enter(dir)?;
        let lock = lock_folder(dir)?;
        let files = Arc::new(RealFiles::new(dir, config.sabotage));
        let reserve_file = Arc::new(ReserveFile::new(files.clone(), config.ballast_bytes));
        reserve_file.relieve();
        let open_heads = |identity| {
            let heads = opening::open_heads(dir, identity, &files, &reserve_file, &config)?;
            // What can't be read is reported when it's needed.
            let _ = show_modules(dir, heads.clone(), visit);
            Ok(heads)
        };
        let mut storage = SledStorage::assemble(files.clone(), open_heads, config.clone(), end_process())?;
        reserve_file.load();
        storage._lock = Some(lock);
        storage._serving = Some(Serving::begin());
        Ok(Arc::new(storage))
    }

    /// Opens a storage whose files and snapshot store are given. `open_heads` runs while the log is read: either takes a
    /// large part of a start.
    pub(crate) fn assemble(
        files: Arc<dyn Files>,
        open_heads: impl FnOnce(Identity) -> Result<Arc<dyn Heads>, StorageError> + Send,
        config: StorageConfig,
        fatal: Fatal,
    ) -> Result<SledStorage, StorageError> {
        check_config(&config)?;
        let identity = identity::next(&*files)?;
        files.make_dir(LOG_DIR)?;
        if !identity.is_new() && register::read(&*files)?.is_none() && files.list(LOG_DIR)?.is_empty() {
            return Err(StorageError::Corrupt(format!(
                "the commit log directory `{LOG_DIR}` is missing or empty; restore it, or run `granary repair` to \
                 continue without the latest commits"
            )));
        }
        let modules = ModuleFiles::open(Arc::clone(&files))?;
        let room = Arc::new(Room::new(Arc::clone(&files), &config)?);
        let index = Arc::new(Index::new(config.chain_limit_commits, config.chain_limit_bytes));
        let mut long = Vec::new();
        let (heads, log) = std::thread::scope(|scope| {
            let heads = scope.spawn(|| open_heads(identity));
            let log = CommitLog::open(Arc::clone(&files), &config, Arc::clone(&fatal), &mut |replayed| {
                long.extend(enter_replayed(&index, &replayed)?);
                Ok(())
            });
            (heads.join().unwrap_or_else(|panic| resume_unwind(panic)), log)
        });
        let (heads, log) = (heads?, log?);
        let images = Arc::new(ImageFiles::open(Arc::clone(&files), config.image_file_bytes, &*heads)?);
        if identity.is_new() && (log.durable() > Lsn(0) || !is_empty(&*heads)?) {
            return Err(identity::missing());
        }
        identity.keep(&*files)?;
        let log = Arc::new(log);
        let checkpointer = Arc::new(Checkpointer::new(
            Arc::clone(&log),
            Arc::clone(&index),
            Arc::clone(&heads),
            Arc::clone(&images),
            Arc::clone(&fatal),
            &config,
        )?);
        long.iter().for_each(|grain| checkpointer.chain_grew(grain));
        checkpointer.log_grew();
        let revisions = Revisions::new(Arc::clone(&heads), fatal);
        modules.sweep(&revisions.records()?)?;
        let storage = SledStorage {
            identity,
            config,
            revisions,
            log,
            index,
            heads,
            images,
            modules,
            room,
            checkpointer,
            due: DueGrains::default(),
            tape: Tape::default(),
            appends: AtomicU64::new(0),
            append_bytes: AtomicU64::new(0),
            threads: Mutex::default(),
            closing: Mutex::new(false),
            _lock: None,
            _serving: None,
        };
        storage.start()?;
        Ok(storage)
    }

    fn start(&self) -> io::Result<()> {
        let (checkpointer, room) = (Arc::clone(&self.checkpointer), Arc::clone(&self.room));
        let mut threads = self.threads.lock().expect(UNPOISONED);
        threads.push(threads::start("checkpointer", move || checkpointer.run())?);
        threads.push(threads::start("disk-room", move || room.run())?);
        Ok(())
    }

    /// Stops all threads without a last checkpoint.
    fn stop(&self) {
        self.checkpointer.stop();
        self.room.stop();
        let threads = std::mem::take(&mut *self.threads.lock().expect(UNPOISONED));
        for thread in threads {
            // A thread that panicked has said so; there is nothing more to stop.
            thread.join().ok();
        }
    }

    /// Stops all threads as a crash would, but waits for their end.
    #[cfg(test)]
    pub(crate) fn stop_for_test(&self) {
        self.stop();
        self.log.stop();
    }

    fn sources(&self) -> Sources<'_> {
        Sources {
            log: &self.log,
            index: &self.index,
            heads: &*self.heads,
            images: &self.images,
        }
    }

    /// The modules that grains of a type have, now or after a crash.
    fn modules_in_use(&self, kind: &GrainType) -> Result<HashSet<ModuleHash>, StorageError> {
        let mut used = self.index.modules(kind);
        // After the drain a crash takes no grain back behind this look. Later commits have the current module.
        if !self.log.drain() {
            return Err(StorageError::Io(io::Error::other("cannot write the commit log")));
        }
        let within = type_key(Table::Grain, kind, "");
        let mut damaged = false;
        self.heads.scan(Bound::Included(&within), &mut |key, value| {
            if !key.starts_with(&within) {
                return false;
            }
            match HeadValue::decode(value) {
                Ok(value) => used.insert(value.head.module),
                Err(_) => std::mem::replace(&mut damaged, true),
            };
            !damaged
        })?;
        if damaged {
            return Err(StorageError::Corrupt(
                "invalid grain record in the snapshot store".into(),
            ));
        }
        Ok(used)
    }
}

impl Storage for SledStorage {
    fn host(&self) -> HostId {
        self.identity.host
    }

    fn incarnation(&self) -> u32 {
        self.identity.incarnation
    }

    fn admit(&self) -> Result<(), StorageError> {
        if self.log.pending_bytes() > self.config.pending_limit_bytes
            || self.log.live_bytes() > self.config.log_limit_bytes
        {
            return Err(StorageError::Overloaded);
        }
        self.room.check()
    }

    fn append(&self, commit: &Commit) -> Appended {
        ENCODED.with_borrow_mut(|buffer| {
            buffer.clear();
            if let CommitChange::Delta(delta) = &commit.change {
                buffer.reserve(encoded_len_hint(delta));
            }
            commit.encode(buffer);
            let appended = self.append_encoded(commit, buffer, Commit::hash(buffer));
            if buffer.capacity() > BUFFER_LIMIT {
                *buffer = Vec::new();
            }
            appended
        })
    }

    fn append_encoded(&self, commit: &Commit, encoded: &[u8], hash: [u8; 16]) -> Appended {
        let whole = matches!(commit.change, CommitChange::Whole { .. });
        // The caller numbers and chains a grain's commits. A wrong one must not get into the log: no start could read
        // it.
        let follows = self.index.check(&commit.grain, commit.seq, commit.prev_hash, whole);
        follows.unwrap_or_else(|wrong| panic!("{wrong}"));
        let placed = self.log.append(encoded, &hash);
        let entry = Entry {
            seq: commit.seq,
            position: placed.position,
            deletes: commit.change.deletes(),
            vacates: commit.change.vacates(),
            whole,
        };
        let link = CommitLink {
            prev_hash: commit.prev_hash,
            head: commit.head(hash),
            agenda: commit.system.header().map(|header| header.agenda),
        };
        // Before the index, so that an image on the tape never precedes its commit.
        let is_recorded = self.tape.record(commit, encoded, hash);
        let pushed = self.index.push(&commit.grain, entry, link);
        drop(placed.hold);
        if !is_recorded {
            // A reader that has come in between may have read the grain without this commit.
            self.tape.record(commit, encoded, hash);
        }
        let long = pushed.expect("it was checked, and nobody else appends to this grain");
        self.due.appended(commit);
        self.appends.fetch_add(1, Ordering::Relaxed);
        self.append_bytes.fetch_add(encoded.len() as u64, Ordering::Relaxed);
        if long {
            self.checkpointer.chain_grew(&commit.grain);
        }
        if placed.rolled || self.index.grains() > self.config.log_grains {
            self.checkpointer.log_grew();
        }
        Appended {
            lsn: placed.position.lsn,
            hash,
            bytes: encoded.len(),
        }
    }

    fn batch(&self, appends: &mut dyn FnMut()) {
        self.log.batch(appends);
    }

    fn set_sink(&self, sink: Arc<dyn DurableSink>) {
        self.log.set_sink(sink);
    }

    fn due(&self) -> &DueGrains {
        &self.due
    }

    fn tape(&self) -> &Tape {
        &self.tape
    }

    fn durable(&self) -> Lsn {
        self.log.durable()
    }

    fn is_writing(&self) -> bool {
        self.log.pending_bytes() > 0
    }

    fn settle(&self) -> bool {
        self.log.drain()
    }

    fn may_have(&self, grain: &GrainName) -> bool {
        self.sources().may_have(grain)
    }

    fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError> {
        Ok(self.sources().assemble(grain, Lsn(u64::MAX))?.stored)
    }

    fn head(&self, grain: &GrainName) -> Result<Option<StoredHead>, StorageError> {
        self.sources().head(grain)
    }

    fn load_before(&self, grain: &GrainName) -> Result<Option<Before>, StorageError> {
        self.sources().load_before(grain)
    }

    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<Listing, StorageError> {
        listing::list(&self.index, &*self.heads, (kind, prefix), after, limit, false)
    }

    fn list_stored(&self, kind: &GrainType, after: Option<&GrainKey>, limit: usize) -> Result<Listing, StorageError> {
        listing::list(&self.index, &*self.heads, (kind, ""), after, limit, true)
    }

    fn each(&self, visit: &mut dyn FnMut(GrainName, StoredHead)) -> Result<(), StorageError> {
        self.sources().each(visit)
    }

    fn forget_deleted(&self) -> Result<(), StorageError> {
        remove_tombstones(&*self.heads, &self.index)
    }

    fn put_module(&self, bytes: &[u8]) -> Result<ModuleHash, StorageError> {
        self.room.check()?;
        self.modules.put(bytes)
    }

    fn module(&self, module: &ModuleHash) -> Result<Option<Vec<u8>>, StorageError> {
        self.modules.read(module)
    }

    fn put_revisions(&self, records: &[ModuleRecord]) -> Result<(), StorageError> {
        let stored = self.revisions.records()?;
        for record in records.iter().filter(|record| !stored.contains(record)) {
            self.room.check()?;
            if !self.modules.contains(&record.module)? {
                return Err(StorageError::NoModule(record.module));
            }
        }
        self.revisions.put(records, |kind| self.modules_in_use(kind))
    }

    fn switch(&self, kind: &GrainType, revision: Revision) -> Result<(), StorageError> {
        self.revisions.switch(kind, revision)
    }

    fn revisions(&self) -> Result<Vec<ModuleRecord>, StorageError> {
        self.revisions.records()
    }

    fn currents(&self) -> Result<Vec<(GrainType, Revision)>, StorageError> {
        self.revisions.currents()
    }

    fn stats(&self) -> StorageStats {
        StorageStats {
            log_bytes: self.log.live_bytes(),
            appends: self.appends.load(Ordering::Relaxed),
            append_bytes: self.append_bytes.load(Ordering::Relaxed),
            groups: self.log.groups(),
            checkpoints: self.checkpointer.rounds(),
            dirty_grains: self.index.grains(),
            snapshot_bytes: self.heads.disk_bytes(),
            image_bytes: self.images.bytes(),
            snapshot_copies: self.heads.copies(),
            before_images: self.checkpointer.held(),
            snapshot_syncs: self.heads.syncs(),
        }
    }

    fn close(&self) {
        let mut closed = self.closing.lock().expect(UNPOISONED);
        if std::mem::replace(&mut *closed, true) {
            return;
        }
        self.stop();
        self.checkpointer.finish();
        self.log.stop();
    }
}

impl Drop for SledStorage {
    fn drop(&mut self) {
        self.stop();
        self.log.stop();
    }
}

/// Takes a module's hash and bytes.
type VisitModule<'a> = &'a mut (dyn FnMut(ModuleHash, &[u8]) + Send);

/// Shows `visit` the current module of each type.
fn show_modules(dir: &Path, heads: Arc<dyn Heads>, visit: VisitModule<'_>) -> Result<(), StorageError> {
    let revisions = Revisions::new(heads, end_process());
    let currents: HashSet<_> = revisions.currents()?.into_iter().collect();
    for record in revisions.records()? {
        if currents.contains(&(record.kind, record.revision))
            && let Some(bytes) = read_module(dir, &record.module)?
        {
            visit(record.module, &bytes);
        }
    }
    Ok(())
}

/// Refuses limits that can't hold together and would stop the host later, under load.
fn check_config(config: &StorageConfig) -> Result<(), StorageError> {
    let wrong = |what: String| Err(StorageError::Io(io::Error::new(io::ErrorKind::InvalidInput, what)));
    if config.segment_bytes < 1 << 14 {
        return wrong(format!(
            "a log segment size of {} bytes is too small: `segment_bytes` must be at least 16 KiB",
            config.segment_bytes
        ));
    }
    if config.log_limit_bytes < 4 * u64::from(config.segment_bytes) {
        let least = 4 * u64::from(config.segment_bytes);
        return wrong(format!(
            "a log limit of {} bytes is too small: `log_limit_bytes` must be at least four segments ({least} bytes)",
            config.log_limit_bytes
        ));
    }
    if config.log_grains == 0 {
        return wrong("`log_grains` must be at least 1".into());
    }
    if config.checkpoint_batch_grains == 0 {
        return wrong("`checkpoint_batch_grains` must be at least 1".into());
    }
    Ok(())
}

/// Enters a commit of the log into the index; returns its grain when the chain just became too long.
fn enter_replayed(index: &Index, replayed: &Replayed<'_>) -> Result<Option<GrainName>, StorageError> {
    let lsn = replayed.position.lsn.0;
    let summary = Commit::summary(replayed.body);
    let summary = summary.map_err(|error| {
        StorageError::Corrupt(format!(
            "log record {lsn} has a valid checksum but is not a commit: {error}"
        ))
    })?;
    let entry = Entry {
        seq: summary.seq,
        position: replayed.position,
        deletes: summary.deletes,
        vacates: summary.vacates,
        whole: summary.copies.is_some(),
    };
    let link = CommitLink {
        prev_hash: summary.prev_hash,
        head: summary.head(replayed.hash),
        agenda: summary.header.map(|header| header.agenda),
    };
    let long = index
        .replay(&summary.grain, entry, link)
        .map_err(StorageError::Corrupt)?;
    Ok(long.then_some(summary.grain))
}

/// Tombstones that are removed in one batch, which the snapshot store holds in memory with copies of the changed
/// values.
const TOMBSTONES_AT_ONCE: usize = 512;

/// Forgets deleted grains without commits in the log. Only at a start, when no activation counts on their numbering.
fn remove_tombstones(heads: &dyn Heads, index: &Index) -> Result<(), StorageError> {
    let prefix = Table::Tombstone.prefix();
    let mut from = Bound::Included(vec![prefix]);
    loop {
        let mut tombstones = Vec::new();
        heads.scan(from.as_ref().map(Vec::as_slice), &mut |key, _| {
            if key.first() == Some(&prefix) {
                tombstones.push(key.to_vec());
            }
            key.first() == Some(&prefix) && tombstones.len() < TOMBSTONES_AT_ONCE
        })?;
        let Some(last) = tombstones.last() else { return Ok(()) };
        from = Bound::Excluded(last.clone());
        let mut changes: Vec<HeadChange> = Vec::new();
        for tombstone in tombstones {
            if let Some(grain) = grain_in_key(&tombstone)
                && index.entries(&grain).is_empty()
            {
                changes.push((grain_key(Table::Grain, &grain), None));
                changes.push((tombstone, None));
            }
        }
        if !changes.is_empty() {
            heads.apply(changes)?;
            heads.flush()?;
        }
    }
}
