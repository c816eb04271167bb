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
//! rows/             rows and indexes, which can be rebuilt
//! modules/          modules' bytes by hash
//! ```
//!
//! **Not here:** the parts themselves. `opening` starts their threads, and this file stops them in reverse.

mod opening;

use std::cell::RefCell;
use std::collections::HashSet;
use std::fs;
use std::io;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use granary_base::disk_waits::{self, Access};
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, Lsn, ModuleHash, Revision};
use granary_protocol::replication::body::Body;
use granary_protocol::stall::{Cause, Pending};

use super::checkpoint::Checkpointer;
use super::config::StorageConfig;
use super::due::DueGrains;
use super::files::{SECTOR, UNFINISHED};
use super::folder::identity::{IDENTITY, Identity};
use super::folder::modules::ModuleFiles;
use super::folder::revisions::Revisions;
use super::folder::space::Room;
use super::grains::Sources;
use super::heads::value::HeadValue;
use super::heads::{HeadChange, Heads, Table, grain_in_key, grain_key, type_key};
use super::images::ImageFiles;
use super::images::compression::encoded_len_hint;
use super::index::{CommitLink, Entry, Index};
use super::log::{CommitLog, LOG_DIR};
use super::repair::panics::Serving;
use super::rows::LocalRows;
use super::tape::Tape;
use super::{
    Appended, Before, Damage, DurableSink, Listing, ModuleRecord, Storage, StorageError, StorageStats, Stored,
    StoredHead, listing, scrub,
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
    /// Modules that may use the disk's reserve.
    exempt: Mutex<HashSet<ModuleHash>>,
    checkpointer: Arc<Checkpointer>,
    due: DueGrains,
    tape: Tape,
    files: Arc<dyn crate::files::Files>,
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
    /// Stops all threads without a last checkpoint.
    fn stop(&self) {
        self.checkpointer.stop();
        self.room().stop();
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
            damage: self.damage(),
        }
    }

    fn room(&self) -> &Room {
        &self.checkpointer.disk.room
    }

    fn admit_module(&self, module: &ModuleHash) -> Result<(), StorageError> {
        match self.exempt.lock().expect(UNPOISONED).contains(module) {
            true => Ok(()),
            false => self.room().check(),
        }
    }

    /// Reads the modules that revisions name. Returns false if `pace` has ended that early.
    fn scrub_modules(&self, pace: &mut dyn FnMut() -> bool) -> Result<bool, StorageError> {
        let named = || Ok::<HashSet<_>, StorageError>(self.revisions()?.iter().map(|it| it.module).collect());
        for module in named()?.into_iter().chain(self.damage().modules()) {
            if !pace() {
                return Ok(false);
            }
            let is_bad = match self.modules.read(&module) {
                Ok(bytes) => bytes.is_none(),
                Err(StorageError::Corrupt(_)) => true,
                Err(error) => return Err(error),
            };
            // A revision may have been forgotten since, and its module removed.
            self.damage().set_module(module, is_bad && named()?.contains(&module));
        }
        Ok(true)
    }

    /// The modules that grains of a type have, now or after a crash.
    fn modules_in_use(&self, kind: &GrainType) -> Result<HashSet<ModuleHash>, StorageError> {
        let indexed = self.index.modules(kind);
        let mut used: HashSet<_> = indexed.values().flatten().copied().collect();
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
            let is_indexed = grain_in_key(key).is_some_and(|grain| indexed.contains_key(&grain));
            match HeadValue::decode(value) {
                Ok(value) => !is_indexed && value.stored_head().needs_module() && used.insert(value.head.module),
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
        self.room().check()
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
        let publish = || self.index.push(&commit.grain, entry, link);
        let pushed = self.tape.record(commit, encoded, hash, publish);
        // Under the hold, so that a checkpoint cannot free the record before its row is queued.
        self.rows().appended(commit, hash, placed.position.lsn);
        drop(placed.hold);
        let long = pushed.expect("it was checked, and nobody else appends to this grain");
        self.due.appended(commit);
        if whole || entry.deletes {
            self.damage().clear_grain(&commit.grain);
        }
        if entry.deletes || entry.vacates {
            self.checkpointer.grain_deleted();
        }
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

    fn rows(&self) -> &LocalRows {
        &self.checkpointer.disk.rows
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

    fn pending(&self) -> Vec<Pending> {
        let (position, bytes) = (self.log.durable().0, self.log.pending_bytes() as u64);
        let log = (bytes > 0).then_some((Cause::Log, position, bytes));
        let running = disk_waits::running();
        let oldest = |access, cause| {
            let wait = running.iter().find(|wait| wait.access == access)?;
            Some((cause, wait.number, wait.bytes))
        };
        // A checkpoint that is only short of CPU time is in no write, and one that leaves room in the log harms nobody.
        let is_full = self.log.live_bytes() > self.config.log_limit_bytes;
        let checkpoint = oldest(Access::Write, Cause::Checkpoint).filter(|_| is_full);
        let waits = [log, checkpoint, oldest(Access::Read, Cause::Read)];
        let pending = |(cause, position, bytes)| Pending { cause, position, bytes };
        waits.into_iter().flatten().map(pending).collect()
    }

    fn probe(&self) -> Result<(), StorageError> {
        // Every release removes an unfinished file at its start.
        let path = format!("{LOG_DIR}/probe{UNFINISHED}");
        let file = self.files.open(&path).or_else(|_| self.files.create(&path))?;
        file.write_at(&[0; SECTOR], 0)?;
        Ok(file.sync()?)
    }

    fn save_tape(&self) {
        if self.log.drain() {
            self.tape.save(&*self.files, (self.incarnation(), self.log.durable()));
        }
    }

    fn settle(&self) -> bool {
        self.log.drain()
    }

    fn wait_for(&self, lsn: Lsn) -> bool {
        self.log.wait_for(lsn)
    }

    fn may_have(&self, grain: &GrainName) -> bool {
        self.sources().may_have(grain)
    }

    fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError> {
        self.sources().load(grain)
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
        self.admit_module(&ModuleHash(*blake3::hash(bytes).as_bytes()))?;
        let module = self.modules.put(bytes)?;
        self.damage().set_module(module, false);
        Ok(module)
    }

    fn module(&self, module: &ModuleHash) -> Result<Option<Vec<u8>>, StorageError> {
        let read = self.modules.read(module);
        if matches!(read, Err(StorageError::Corrupt(_))) {
            self.damage().set_module(*module, true);
        }
        read
    }

    fn put_revisions(&self, records: &[ModuleRecord]) -> Result<(), StorageError> {
        let stored = self.revisions.records()?;
        for record in records.iter().filter(|record| !stored.contains(record)) {
            self.admit_module(&record.module)?;
            if !self.modules.contains(&record.module)? {
                return Err(StorageError::NoModule(record.module));
            }
        }
        self.revisions.put(records, |kind| self.modules_in_use(kind))?;
        self.modules.recorded(records);
        // The revisions are durable, so the deploy has succeeded whatever happens here.
        if let Err(error) = self.modules.sweep(|| self.revisions.records()) {
            tracing::warn!(%error, "cannot remove unused modules");
        }
        Ok(())
    }

    fn exempt_from_reserve(&self, module: ModuleHash) {
        self.exempt.lock().expect(UNPOISONED).insert(module);
    }

    fn forget_revisions(&self, kind: &GrainType, first: Revision) -> Result<(), StorageError> {
        self.revisions.forget_below(kind, first, || self.modules_in_use(kind))?;
        self.modules.sweep(|| self.revisions.records())
    }

    fn damage(&self) -> &Damage {
        &self.checkpointer.disk.damage
    }

    fn repair(&self, grain: &GrainName, state: Body) {
        self.checkpointer.offer_repair(grain, state);
    }

    fn scrub(&self, pace: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        let files = &*self.checkpointer.disk.files;
        if !self.identity.is_kept(files) {
            self.identity.keep(files)?;
            self.damage().file_repaired(IDENTITY);
        }
        self.checkpointer.scrub_log();
        self.modules.sweep(|| self.revisions.records())?;
        if self.scrub_modules(pace)? && scrub::grains(self.sources(), pace)? {
            self.heads.scrub(pace)?;
            let (free, reserve) = self.room().bytes();
            self.rows().scrub(self.damage(), free.saturating_sub(reserve), pace)?;
        }
        Ok(())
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
        let (free_bytes, reserve_bytes) = self.room().bytes();
        StorageStats {
            free_bytes,
            reserve_bytes,
            log_limit_bytes: self.config.log_limit_bytes,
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
