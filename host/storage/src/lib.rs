//! The storage of grains' states: the trait, and the types that pass through it.
//!
//! A storage speaks of grains, ballots and commits, never of keys and values. Commits have one prefix-durable order:
//! [`Storage::append`] puts a commit there and returns its place at once. A [`DurableSink`] hears up to which place
//! everything is on the disk. Replies wait for the sink, not for the append.
//!
//! **Not here:** which commits there are (the activation machine), how a delta gets into a memory (`wasm`).

mod checkpoint;
pub mod config;
mod damage;
mod due;
mod earlier;
mod fatal;
mod files;
mod folder;
mod formats;
pub mod fuzzing;
mod grains;
mod heads;
mod images;
mod index;
mod listing;
mod log;
mod memory;
mod repair;
mod rows;
mod scrub;
mod shared;
mod store;
mod tape;
#[cfg(test)]
mod tests;
mod version;

use std::path::PathBuf;
use std::sync::Arc;

use granary_core::commit::{Commit, CommitChange, Delta, Head, NOTHING};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId, Lsn, ModuleHash, Revision};
use granary_core::system::{Agenda, Intent, SystemState};
use granary_protocol::replication::body::Body;
use granary_protocol::stall::Pending;

pub use self::config::StorageConfig;
pub use self::damage::Damage;
pub use self::due::{DueGrains, Muted};
pub use self::earlier::is_earlier_directory;
pub use self::files::SECTOR;
pub use self::folder::modules::read_module;
pub use self::folder::type_config;
pub use self::formats::check_formats;
pub use self::memory::MemoryStorage;
pub use self::repair::DATA_LOSS_MARKER;
pub use self::repair::set_aside::{Rejoin, pending_rejoin, rejoined, set_aside};
pub use self::repair::{LostGrain, LostRevision, Repair, RepairReport, Whose};
pub use self::rows::source::{
    DELETION_KEPT_MS, DELETIONS_KEPT, Held, IndexState, LACKING_KEYS, RESPONSE_BYTES, RowSource, Scan, Scanned,
    TableStatus,
};
pub use self::rows::{LocalRows, Unsettled};
pub use self::shared::{
    DueGrain, Enrolled, Heartbeat, LocalGrains, Roster, SharedStore, Snapshot, StoreFuture, StoreIdentity, StoredGrains,
};
pub use self::store::SledStorage;
pub use self::tape::{Tape, TapeRecord};
pub use self::version::NewerFormat;

/// The snapshot store's folder.
const SNAPSHOT_DIR: &str = "snapshots";

/// The file that marks a data directory as written by a restore.
pub const RESTORED: &str = "restored";

/// A grain as it is stored.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The grain's last commit.
    pub head: Head,
    /// Whether the last commit deleted the grain. Then `parts` and `system` are empty, and only the numbering goes on.
    pub deleted: bool,
    /// The state, to apply in order over the module's base image: the image first, then later deltas. A
    /// [vacancy](Delta::vacancy) is alone.
    pub parts: Vec<Delta>,
    /// The replies kept for repeated calls, and the grain's effects.
    pub system: SystemState,
    /// The last commit's place; [`Lsn`] 0 when the commit is in the snapshot store and so durable.
    pub lsn: Lsn,
}

impl Stored {
    /// Whether the grain has state: neither deleted nor vacant.
    pub fn exists(&self) -> bool {
        !self.deleted && !self.is_vacant()
    }

    /// Whether the grain has no state, only a [`SystemState`].
    pub fn is_vacant(&self) -> bool {
        matches!(self.parts.as_slice(), [only] if only.is_vacancy())
    }

    /// The changes that the grain has prepared for a transaction. They are not in `parts`.
    pub fn intent(&self) -> Option<&Intent> {
        self.system.effects.as_ref()?.intent.as_deref()
    }

    /// Whether the state is or lies over a [placeholder](Delta::placeholder), which must never be served.
    pub fn is_placeholder(&self) -> bool {
        matches!(self.parts.as_slice(), [first, ..] if first.patches.is_empty() && *first == Delta::placeholder())
    }

    /// Applies the next commit, whose stored form hashes to `hash`. The caller has checked that it follows.
    /// Returns the state from before if the commit upgraded the grain.
    pub fn apply(state: &mut Option<Stored>, commit: Commit, hash: [u8; 16]) -> Option<Before> {
        grains::apply(state, commit, hash)
    }

    /// The whole state as one commit, which replaces whatever a storage has of the grain.
    pub fn to_commit(&self, grain: &GrainName) -> Commit {
        let state = (!self.deleted).then(|| grains::merged(&self.parts).into_owned());
        Commit {
            grain: grain.clone(),
            ballot: self.head.ballot,
            seq: self.head.seq,
            prev_hash: NOTHING,
            module: self.head.module,
            revision: self.head.revision,
            change: CommitChange::Whole {
                hash: self.head.hash,
                state,
            },
            system: self.system.to_change(),
        }
    }

    /// The last commit without the state.
    pub(crate) fn stored_head(&self) -> StoredHead {
        StoredHead {
            head: self.head.clone(),
            deleted: self.deleted,
            vacant: self.is_vacant(),
            agenda: self.system.agenda(),
        }
    }
}

/// A grain's last commit, without the state that it led to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredHead {
    /// The commit.
    pub head: Head,
    /// Whether the commit left neither state nor replies.
    pub deleted: bool,
    /// Whether the commit left only a [`SystemState`].
    pub vacant: bool,
    /// What the grain still has to do, if it has effects.
    pub agenda: Option<Agenda>,
}

impl StoredHead {
    /// Whether the grain has state.
    pub fn exists(&self) -> bool {
        !self.deleted && !self.vacant
    }

    /// Whether this is a vacancy that may have an intent, and in that the memory of a new grain.
    pub(crate) fn is_busy_vacancy(&self) -> bool {
        self.vacant && self.agenda.is_some_and(|agenda| agenda.is_sending)
    }

    pub(crate) fn needs_module(&self) -> bool {
        self.exists() || self.is_busy_vacancy()
    }
}

/// The state from before a grain was upgraded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Before {
    /// The module that wrote the memory.
    pub module: ModuleHash,
    /// The module's revision of the grain's type.
    pub revision: Revision,
    /// The state: apply in order over the module's base image.
    pub parts: Vec<Delta>,
}

/// One module of a grain type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleRecord {
    /// The type.
    pub kind: GrainType,
    /// The revision's number, counted from 1 for each type.
    pub revision: Revision,
    /// The name of the module's bytes, see [`Storage::put_module`].
    pub module: ModuleHash,
    /// The time of the deploy, in milliseconds since 1970.
    pub at_ms: u64,
    /// The revision that was current before, where a rollback leads; 0 for a type's first.
    pub follows: Revision,
}

/// Why storage can't do what was asked. Nothing changed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The free space of the disk is below the reserve: no commits, reads go on. Free some space.
    #[error(
        "the disk has {free} bytes free, less than the reserve of {reserve}: writes are refused until space is freed"
    )]
    DiskReserve {
        /// Bytes free now.
        free: u64,
        /// Bytes that must stay free.
        reserve: u64,
    },
    /// Commits come faster than the disk or the checkpoints can take. Try again later.
    #[error("the commit log is full until the next checkpoint completes; try again later")]
    Overloaded,
    /// Too many commits are on their way to a shared store. Try again later.
    #[error("the database cannot keep up with the commits; try again later")]
    Backlogged,
    /// A revision names a module that isn't stored. Store it first.
    #[error("module {0} must be stored before a revision can refer to it")]
    NoModule(ModuleHash),
    /// A type has no such revision. See [`Storage::revisions`].
    #[error("`{}` has no revision {}", .0, .1.0)]
    NoRevision(GrainType, Revision),
    /// Another host has the data folder.
    #[error("the data directory {} is in use by another host: stop that host, or choose another directory with --data", .0.display())]
    InUse(PathBuf),
    /// Stored bytes are damaged: the text says what, where, and what an operator can do.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
    /// A file has a format that only a newer release reads; the text names the file. This is not damage.
    #[error(
        "the data directory was written by a newer release of Granary: {0}. Nothing was changed; use that release or a \
         later one"
    )]
    NewerRelease(String),
    /// A shared store has failed or not responded. Unlike with the other errors, a write may have taken effect.
    #[error("{0}")]
    Unavailable(String),
    /// The operating system failed.
    #[error("storage I/O error: {0}")]
    Io(#[from] std::io::Error),
}

/// Hears that commits became durable. Called on a thread of the storage after each group; must be quick and not block.
pub trait DurableSink: Send + Sync {
    /// Every commit up to and including `upto` is durable. Rises from call to call. May come before the append has
    /// returned.
    fn durable(&self, upto: Lsn);

    /// How many calls are being worked on, those that wait for a commit included: so many commits may share a sync.
    /// Only a hint.
    fn in_flight(&self) -> usize {
        0
    }
}

/// One page of [`Storage::list`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// Keys in order.
    pub keys: Vec<GrainKey>,
    /// Whether more keys follow.
    pub more: bool,
    /// The page's vacancies that have messages to send or a transaction to settle, and perhaps those of later pages.
    pub busy_vacancies: Vec<GrainKey>,
}

/// Figures for `/metrics` and `/v1/cluster`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageStats {
    /// Bytes in log segments that aren't free.
    pub log_bytes: u64,
    /// Commits appended since the start.
    pub appends: u64,
    /// Bytes of records appended since the start.
    pub append_bytes: u64,
    /// Groups written since the start, one fdatasync each.
    pub groups: u64,
    /// Checkpoints since the start.
    pub checkpoints: u64,
    /// Grains with commits that are in the log only.
    pub dirty_grains: u64,
    /// Bytes of the snapshot store on disk.
    pub snapshot_bytes: u64,
    /// Bytes of image files on disk.
    pub image_bytes: u64,
    /// How often the snapshot store was copied into a shorter one since the start.
    pub snapshot_copies: u64,
    /// Grains whose image from before an upgrade is kept.
    pub before_images: u64,
    /// Real syncs that the snapshot store asked for.
    pub snapshot_syncs: u64,
    /// Bytes of log above which writes are refused.
    pub log_limit_bytes: u64,
    /// Free bytes on the disk.
    pub free_bytes: u64,
    /// Free bytes below which writes are refused.
    pub reserve_bytes: u64,
}

/// A host's storage. All methods may be called from any thread.
///
/// An I/O error of the log or of any sync ends the process, so no method reports one. After a failed sync the page
/// cache is in an unknown state, and a commit on one host cannot fail.
pub trait Storage: Send + Sync {
    /// This storage's identity: a host with a wiped folder is another host.
    fn host(&self) -> HostId;

    /// How many times this storage has been opened, counted from 1.
    fn incarnation(&self) -> u32;

    /// Whether a turn that may commit can start. Asked before each, so that its commit can't fail. Never blocks.
    fn admit(&self) -> Result<(), StorageError>;

    /// Puts a commit behind all earlier ones and returns its place. Its `seq` must be one more than the grain's last,
    /// unless the commit copies a whole state. Visible to [`Storage::load`] at once; durable when the sink says so.
    /// Never blocks on the disk.
    ///
    /// # Panics
    ///
    /// When the commit doesn't follow the grain's last one, before anything is written: the host has lost its way.
    fn append(&self, commit: &Commit) -> Appended;

    /// [`Storage::append`] for a commit whose stored form, and that form's [`Commit::hash`], are at hand.
    fn append_encoded(&self, commit: &Commit, _encoded: &[u8], _hash: [u8; 16]) -> Appended {
        self.append(commit)
    }

    /// Runs `appends` once, so that their commits share a sync. They must not wait for durability.
    fn batch(&self, appends: &mut dyn FnMut()) {
        appends();
    }

    /// Sets the sink that hears of durability. Called once, before the first append.
    fn set_sink(&self, sink: Arc<dyn DurableSink>);

    /// The due index. Every append updates it; grains from before the start are added with [`DueGrains::hint`].
    fn due(&self) -> &DueGrains;

    /// The rows and indexes of the grains here. Every append updates them.
    fn rows(&self) -> &LocalRows;

    /// The copy of recent appends that backups and the archive read.
    fn tape(&self) -> &Tape;

    /// The place up to which all is durable now.
    fn durable(&self) -> Lsn;

    /// Whether an appended commit isn't durable yet.
    fn is_writing(&self) -> bool;

    /// The writes that commits are waiting for.
    fn pending(&self) -> Vec<Pending> {
        Vec::new()
    }

    /// Writes and syncs a sector beside the log, to see how long that takes.
    fn probe(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Waits until all commits are durable. False when the disk failed.
    fn settle(&self) -> bool;

    /// Waits until the commit at `lsn` is durable. False when the disk failed.
    fn wait_for(&self, _lsn: Lsn) -> bool {
        self.settle()
    }

    /// Returns false only when [`Storage::load`] would find nothing. Never waits for the disk.
    fn may_have(&self, grain: &GrainName) -> bool;

    /// The grain's state with all commits, durable or not. `None` when the grain has never committed. May read the
    /// disk.
    fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError>;

    /// The grain's last commit, durable or not; `None` when the grain has never committed. Cheap: no state is read.
    fn head(&self, grain: &GrainName) -> Result<Option<StoredHead>, StorageError>;

    /// The state from before the *last* commit that changed the grain's memory, if that was an upgrade. A rollback
    /// restores this state. `None` otherwise. May read the disk.
    fn load_before(&self, grain: &GrainName) -> Result<Option<Before>, StorageError>;

    /// Keys of existing grains of a type that start with `prefix` and come after `after`, at most `limit`, in order.
    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<Listing, StorageError>;

    /// Like [`Storage::list`] without a prefix, but with tombstones and vacancies, and possibly keys of which nothing is
    /// left. It misses no grain that is stored throughout the call.
    fn list_stored(&self, kind: &GrainType, after: Option<&GrainKey>, limit: usize) -> Result<Listing, StorageError>;

    /// Visits all grains that have committed, deleted ones too, in no order, with their last commits. For a start: the
    /// visit may miss commits that are appended meanwhile.
    fn each(&self, visit: &mut dyn FnMut(GrainName, StoredHead)) -> Result<(), StorageError>;

    /// Forgets deleted grains without commits in the log: their numbers may begin anew. For a host alone, at its start.
    /// In a cluster, a host that has forgotten a deletion might vote for the state from before.
    fn forget_deleted(&self) -> Result<(), StorageError>;

    /// Keeps a module's bytes, durably, under their blake3. Repeatable.
    fn put_module(&self, bytes: &[u8]) -> Result<ModuleHash, StorageError>;

    /// A module's bytes, checked against their hash.
    fn module(&self, module: &ModuleHash) -> Result<Option<Vec<u8>>, StorageError>;

    /// Makes a type's next revision durable and current, both or neither. The module's bytes must be stored. Returns
    /// when the revision is on the disk.
    fn put_revision(&self, record: &ModuleRecord) -> Result<(), StorageError> {
        self.put_revisions(std::slice::from_ref(record))
    }

    /// Like [`Storage::put_revision`] for several revisions, which a crash leaves all or none of. Of one type's, the last
    /// becomes current. Revisions that are stored already need no free space, so that a rollback works on a full disk.
    fn put_revisions(&self, records: &[ModuleRecord]) -> Result<(), StorageError>;

    /// Makes one of a type's revisions the current one, durably on return.
    fn switch(&self, kind: &GrainType, revision: Revision) -> Result<(), StorageError>;

    /// All revisions of all types, ordered by type and revision.
    fn revisions(&self) -> Result<Vec<ModuleRecord>, StorageError>;

    /// Each type's current revision, ordered by type.
    fn currents(&self) -> Result<Vec<(GrainType, Revision)>, StorageError>;

    /// The grains and modules that are known to be damaged.
    fn damage(&self) -> &Damage;

    /// Offers another replica's state of a damaged grain, as an encoded [`Stored::to_commit`]. It is written in the
    /// background if it belongs to the history stored here; [`Storage::damage`] shows the outcome. Never blocks.
    fn repair(&self, _grain: &GrainName, _state: Body) {}

    /// Reads and verifies everything that is stored. Files that have a good source on this host are written again, and
    /// other findings go to [`Storage::damage`]. Calls `pace` between steps, and ends early if that returns false.
    fn scrub(&self, _pace: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        Ok(())
    }

    /// Settles, and keeps the archive's part of the tape for the next start. Call it after the last append.
    fn save_tape(&self) {
        self.settle();
    }

    /// Lets a tiny module and its revisions use the disk's reserve.
    fn exempt_from_reserve(&self, _module: ModuleHash) {}

    /// Forgets a type's revisions below `first` that no grain here has, and removes their modules.
    fn forget_revisions(&self, _kind: &GrainType, _first: Revision) -> Result<(), StorageError> {
        Ok(())
    }

    /// Figures for metrics.
    fn stats(&self) -> StorageStats;

    /// Makes all commits durable, writes what makes the next start quick, and stops the threads. Repeatable.
    fn close(&self);
}

/// The outcome of [`Storage::append`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// The commit's place.
    pub lsn: Lsn,
    /// The commit's hash: `prev_hash` of the grain's next commit.
    pub hash: [u8; 16],
    /// The commit's bytes in the log.
    pub bytes: usize,
}
