//! The interfaces of a store that all hosts of a cluster share, and of reading grains from either kind of storage.
//!
//! With a shared store, a host's own [`Storage`] holds no grains. It keeps the host's identity, a cache of modules and
//! the due index.
//!
//! **Not here:** the rules that a shared store must keep (`granary_protocol::shared`).

use std::net::SocketAddr;
use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::{GrainId, GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision};
use granary_core::system::Agenda;
use granary_protocol::configuration::config::Member;
use granary_protocol::replication::messages::CommitHash;
use granary_protocol::shared::{Request, Response};

use crate::{Before, Listing, RowSource, Storage, StorageError, Stored, StoredHead};

/// Reads grains without owning them. Every method may block.
pub trait StoredGrains: Send + Sync {
    /// See [`Storage::load`].
    fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError>;

    /// See [`Storage::load_before`].
    fn load_before(&self, grain: &GrainName) -> Result<Option<Before>, StorageError>;

    /// The last commit of each grain; see [`Storage::head`].
    fn heads(&self, grains: &[GrainName]) -> Result<Vec<Option<StoredHead>>, StorageError>;

    /// See [`Storage::list`].
    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<Listing, StorageError>;

    /// Up to `limit` vacancies, with the hashes of their last commits.
    fn vacancies(&self, limit: usize) -> Result<Vec<(GrainName, CommitHash)>, StorageError>;

    /// The first `limit` grains from `from` on that have dead letters.
    fn with_dead_letters(&self, from: Option<&GrainName>, limit: usize) -> Result<Vec<GrainName>, StorageError>;

    /// The last commit of one grain.
    fn head(&self, grain: &GrainName) -> Result<Option<StoredHead>, StorageError> {
        Ok(self.heads(std::slice::from_ref(grain))?.pop().flatten())
    }
}

/// The grains in a host's own storage.
pub struct LocalGrains<'a>(pub &'a dyn Storage);

/// A request to a shared store. It takes bounded time, and after an error it may or may not have taken effect.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = Result<T, StorageError>> + Send>>;

/// What tells a shared store from a copy of it, beside its location.
#[derive(Clone, Debug)]
pub struct StoreIdentity {
    /// The same in its standbys and physical backups, and different in a dump.
    pub origin: String,
    /// When its server started.
    pub started: String,
}

/// Holds all durable state of a cluster, and decides which host may commit.
pub trait SharedStore: StoredGrains {
    /// The store's location, without credentials.
    fn location(&self) -> String;

    /// A `name:port` of the store, if it is reached over the network.
    fn server(&self) -> Option<String>;

    /// What tells the store from a copy of it.
    fn identity(&self) -> StoreFuture<StoreIdentity>;

    /// Whether a grain's writes should wait, because its commits pile up faster than the store merges them.
    fn is_behind(&self, grain: GrainId) -> bool;

    /// Executes a request of this start of a host.
    fn execute(&self, host: HostId, incarnation: u32, request: Arc<Request>) -> StoreFuture<Response>;

    /// Renews a host's membership, and returns the members.
    fn heartbeat(&self, heartbeat: Heartbeat) -> StoreFuture<Roster>;

    /// A table's version and bytes; version 0 if it was never written.
    fn table(&self, table: GrainId) -> StoreFuture<(u64, Option<Vec<u8>>)>;

    /// Writes the version after `version`. Returns false if the table has another one.
    fn replace_table(&self, table: GrainId, version: u64, bytes: Vec<u8>) -> StoreFuture<bool>;

    /// Stores a module under its hash.
    fn put_module(&self, bytes: Vec<u8>) -> StoreFuture<()>;

    /// A module's bytes.
    fn module(&self, module: ModuleHash) -> StoreFuture<Option<Vec<u8>>>;

    /// Deletes all modules but `named`, provided that `table` still has this version. Modules that were stored lately
    /// stay, because a deploy stores its module before it changes the table.
    fn retain_modules(&self, table: GrainId, version: u64, named: Vec<ModuleHash>) -> StoreFuture<()>;

    /// The revisions that grains of a type are on.
    fn revisions_in_use(&self, kind: GrainType) -> StoreFuture<Vec<Revision>>;

    /// A page of the grains that are due by `by_ms` and that none of `owners` has, in the order of their positions.
    fn due(&self, by_ms: u64, owners: Vec<HostId>, after: Option<(u64, GrainId)>) -> StoreFuture<Vec<DueGrain>>;

    /// The rows and indexes of all grains.
    fn rows(&self) -> &dyn RowSource;

    /// A view of all grains at this moment, which lasts until it is dropped.
    fn snapshot(&self) -> StoreFuture<Arc<dyn Snapshot>>;
}

/// All grains of a shared store at one moment.
pub trait Snapshot: Send + Sync + std::fmt::Debug {
    /// The next grains in the order of their names, each as an encoded [`Stored::to_commit`]. None after the last one.
    fn images(&self, after: Option<GrainName>) -> StoreFuture<Vec<(GrainName, Vec<u8>)>>;
}

/// A grain that has work to do.
#[derive(Clone, Debug)]
pub struct DueGrain {
    /// The grain.
    pub name: GrainName,
    /// Where the next page begins.
    pub position: (u64, GrainId),
    /// The hash of its last commit.
    pub hash: CommitHash,
    /// Its work as of that commit.
    pub agenda: Agenda,
}

/// A host as the store lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enrolled {
    /// Its ID, weight and zone.
    pub member: Member,
    /// Its start.
    pub incarnation: u32,
    /// Where other hosts reach it.
    pub address: SocketAddr,
}

/// What a host regularly tells the store.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    /// The host.
    pub host: Enrolled,
    /// False removes it.
    pub is_member: bool,
    /// Whether it has just started, and so replaces any other host at its address.
    pub is_first: bool,
    /// Removes the hosts that have been silent for this long.
    pub expires: Option<Duration>,
    /// The highest [`Roster::version`] that it knows. A store that has lost writes continues above it.
    pub version: u64,
}

/// The response to a [`Heartbeat`].
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// Rises whenever `hosts` changes.
    pub version: u64,
    /// The members, ordered by ID.
    pub hosts: Vec<Enrolled>,
    /// Changes whenever the asking host may have lost grains to another one.
    pub epoch: Option<u64>,
    /// Changes whenever a table does.
    pub tables: u64,
}

impl StoredGrains for LocalGrains<'_> {
    fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError> {
        self.0.load(grain)
    }

    fn load_before(&self, grain: &GrainName) -> Result<Option<Before>, StorageError> {
        self.0.load_before(grain)
    }

    fn heads(&self, grains: &[GrainName]) -> Result<Vec<Option<StoredHead>>, StorageError> {
        grains.iter().map(|grain| self.0.head(grain)).collect()
    }

    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<Listing, StorageError> {
        self.0.list(kind, prefix, after, limit)
    }

    fn vacancies(&self, limit: usize) -> Result<Vec<(GrainName, CommitHash)>, StorageError> {
        let mut found = Vec::new();
        self.0.each(&mut |grain, head| {
            if head.vacant && found.len() < limit {
                found.push((grain, head.head.hash));
            }
        })?;
        Ok(found)
    }

    fn with_dead_letters(&self, from: Option<&GrainName>, limit: usize) -> Result<Vec<GrainName>, StorageError> {
        let index = self.0.due().lock();
        let grains = index.dead_letters(from.map_or(Bound::Unbounded, Bound::Included));
        Ok(grains.take(limit).cloned().collect())
    }
}
