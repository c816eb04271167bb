//! Opens the parts of a storage, replays the log, and starts the threads.

use std::collections::HashSet;
use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use granary_base::threads;
use granary_core::commit::Commit;
use granary_core::id::{GrainName, Lsn, ModuleHash};

use super::{SledStorage, UNPOISONED};
use crate::checkpoint::{Checkpointer, Disk};
use crate::fatal::{Fatal, end_process};
use crate::files::{Files, RealFiles};
use crate::folder::identity::{self, Identity, lock_folder};
use crate::folder::modules::{ModuleFiles, read_module};
use crate::folder::revisions::Revisions;
use crate::folder::space::Room;
use crate::heads::Heads;
use crate::images::ImageFiles;
use crate::index::{CommitLink, Entry, Index};
use crate::log::{CommitLog, LOG_DIR, Replayed, register};
use crate::repair::opening::{self, is_empty};
use crate::repair::panics::Serving;
use crate::repair::reserve_file::ReserveFile;
use crate::{Damage, DueGrains, LocalRows, Storage, StorageConfig, StorageError, Tape, check_formats, earlier};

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
        let due = DueGrains::after(&dir.join(LOG_DIR));
        let files = Arc::new(RealFiles::new(dir, config.sabotage));
        let reserve_file = Arc::new(ReserveFile::new(files.clone(), config.ballast_bytes));
        reserve_file.relieve();
        let open_heads = |(identity, damage)| {
            let heads = opening::open_heads(dir, identity, &files, &reserve_file, (&config, damage))?;
            // What can't be read is reported when it's needed.
            let _ = show_modules(dir, heads.clone(), visit);
            Ok(heads)
        };
        let mut storage = SledStorage::assemble((files.clone(), Some(dir)), open_heads, config.clone(), end_process())?;
        reserve_file.load();
        storage.due = due;
        storage.tape.load(&*files, storage.tape_key());
        storage._lock = Some(lock);
        storage._serving = Some(Serving::begin());
        Ok(Arc::new(storage))
    }

    /// Opens a storage whose files and snapshot store are given. `open_heads` runs while the log is read: either takes a
    /// large part of a start.
    pub(crate) fn assemble(
        (files, dir): (Arc<dyn Files>, Option<&Path>),
        open_heads: impl FnOnce((Identity, Arc<Damage>)) -> Result<Arc<dyn Heads>, StorageError> + Send,
        config: StorageConfig,
        fatal: Fatal,
    ) -> Result<SledStorage, StorageError> {
        check_config(&config)?;
        earlier::raise_version(&*files)?;
        let identity = identity::next(&*files)?;
        files.make_dir(LOG_DIR)?;
        check_log(&*files, identity)?;
        let modules = ModuleFiles::open(Arc::clone(&files))?;
        let room = Arc::new(Room::new(Arc::clone(&files), &config)?);
        let index = Arc::new(Index::new(config.chain_limit_commits, config.chain_limit_bytes));
        let (mut long, damage) = (Vec::new(), Arc::new(Damage::default()));
        let rows = LocalRows::open(dir, identity.incarnation);
        let (heads, log) = std::thread::scope(|scope| {
            let heads = scope.spawn(|| open_heads((identity, Arc::clone(&damage))));
            let log = CommitLog::open(Arc::clone(&files), &config, Arc::clone(&fatal), &mut |replayed| {
                long.extend(enter_replayed(&index, &rows, &replayed)?);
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
        let followed = Arc::clone(&log);
        rows.follow(move || followed.durable());
        let disk = Disk {
            rows,
            files: Arc::clone(&files),
            room,
            damage,
        };
        let checkpointer = Arc::new(Checkpointer::new(
            Arc::clone(&log),
            Arc::clone(&index),
            Arc::clone(&heads),
            Arc::clone(&images),
            (disk, Arc::clone(&fatal)),
            &config,
        )?);
        long.iter().for_each(|grain| checkpointer.chain_grew(grain));
        checkpointer.log_grew();
        let revisions = Revisions::new(Arc::clone(&heads), fatal);
        modules.sweep(|| revisions.records())?;
        let storage = SledStorage {
            identity,
            files,
            config,
            revisions,
            log,
            index,
            heads,
            images,
            modules,
            exempt: Mutex::default(),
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

    /// What a tape that the previous process has saved must name: that process, and the log's end.
    fn tape_key(&self) -> (u32, Lsn) {
        (self.incarnation().wrapping_sub(1), self.log.durable())
    }

    fn start(&self) -> io::Result<()> {
        let (checkpointer, room) = (Arc::clone(&self.checkpointer), Arc::clone(&self.checkpointer.disk.room));
        let mut threads = self.threads.lock().expect(UNPOISONED);
        threads.push(threads::start("checkpointer", move || checkpointer.run())?);
        threads.push(threads::start("disk-room", move || room.run())?);
        Ok(())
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

fn check_log(files: &dyn Files, identity: Identity) -> Result<(), StorageError> {
    if !identity.is_new() && register::read(files)?.is_none() && files.list(LOG_DIR)?.is_empty() {
        return Err(StorageError::Corrupt(format!(
            "the commit log directory `{LOG_DIR}` is missing or empty; restore it, or run `granary repair` to \
                 continue without the latest commits"
        )));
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
fn enter_replayed(index: &Index, rows: &LocalRows, replayed: &Replayed<'_>) -> Result<Option<GrainName>, StorageError> {
    let lsn = replayed.position.lsn.0;
    let summary = Commit::summary(replayed.body);
    let summary = summary.map_err(|error| {
        StorageError::Corrupt(format!(
            "log record {lsn} has a valid checksum but is not a commit: {error}"
        ))
    })?;
    rows.replayed(&summary.grain.kind, replayed.body, replayed.hash, replayed.position.lsn);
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
