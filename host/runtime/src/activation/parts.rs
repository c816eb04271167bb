//! The parts of a host that every driver needs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use granary_base::clock::Clock;
use granary_base::spans::Spans;
use granary_base::telemetry::Metrics;
use granary_cluster as cluster;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainName};
use granary_core::message::Token;
use granary_core::reply_table::absent::{self, AbsentTables};
use granary_core::waits::WaitGraph;
use granary_grain::activation::Limits;
use granary_grain::blobs::store::{Store, no_store};
use granary_grain::rows::finder::RowFinder;
use granary_storage::{Storage, Stored, StoredGrains};
use granary_wasm::snapshot::Tracking;
use granary_wasm::{Engine, Pool};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::hold_warnings::HoldWarnings;
use super::{
    Backlog, Budget, CallRouter, CommitWaiters, GrainStore, HandedOver, Holdups, Hub, Records, ResidentLimit, Stalls,
    WriteStall,
};
use crate::modules::Modules;
use crate::type_config::TypeConfigs;

/// The parts of a host that activations work with.
///
/// A field is public only for the code that assembles a host. Services get the single parts that they use.
pub struct Parts {
    pub(crate) storage: Arc<dyn Storage>,
    pub store: GrainStore,
    pub engine: Arc<Engine>,
    pub tracking: Arc<Tracking>,
    /// The instances that small grains share.
    pub(crate) pool: Arc<Pool>,
    pub(crate) resident_limit: ResidentLimit,
    pub modules: Modules,
    /// The types' configuration values, secrets and allowed origins.
    pub configs: Arc<TypeConfigs>,
    /// Sends guests' HTTP requests.
    pub outgoing: Arc<granary_outgoing::Client>,
    pub release: Arc<CommitWaiters>,
    /// How much memory the host may take.
    pub budget: Arc<Budget>,
    /// All requests that wait for replies.
    pub(crate) backlog: Arc<Backlog>,
    /// Turns that wait for room in the commit log.
    pub(crate) stall: WriteStall,
    /// How many grains may come into memory at a time.
    pub(crate) restores: Semaphore,
    /// The same for queries. Their threads may have to wait for long, and calls mustn't wait for them.
    pub(crate) query_restores: Semaphore,
    /// How many states may go from one revision's code to another's at a time.
    pub(crate) upgrades: Semaphore,
    /// The threads on which calls run.
    pub runtime: Handle,
    pub(crate) waits: Arc<Mutex<WaitGraph>>,
    pub clock: Clock,
    pub(crate) limits: Limits,
    pub(crate) upgrade_timeout: Duration,
    /// Whether the state is saved around each read, to find reads that change it.
    pub(crate) checks_reads: bool,
    /// The cluster, once this host is in one.
    pub cluster: Arc<OnceLock<cluster::Handle>>,
    /// Takes turns' calls to other grains, once the host has begun.
    pub(crate) call_router: OnceLock<Weak<dyn CallRouter>>,
    /// Takes turns' lookups, once the host has begun.
    pub(crate) row_finder: OnceLock<Weak<dyn RowFinder>>,
    /// Set if the host has one, with whether other hosts can share it.
    blob_store: OnceLock<(Arc<dyn Store>, bool)>,
    /// Set when this host takes no new grains, because it's to go.
    pub draining: Arc<AtomicBool>,
    /// Stored replies of grains that have left memory.
    pub absent: Arc<Mutex<AbsentTables>>,
    /// Grains whose memories the program before has left.
    pub handed_over: Arc<HandedOver>,
    /// The last log records of guests.
    pub records: Arc<Records>,
    /// The hosts that follow grains for their clients' streams.
    pub hub: Arc<Hub>,
    /// Messages that have been waiting for long.
    pub stalls: Stalls,
    /// Grains that are paused, or are retrying a schedule or callback.
    pub holdups: Holdups,
    pub(super) hold_warnings: HoldWarnings,
    /// What traced requests have led to here.
    pub spans: Arc<Spans>,
    pub metrics: Arc<Metrics>,
    tokens: AtomicU64,
}

/// What a host opens and configures for its [`Parts`], whose fields of the same names have the details.
pub struct PartsConfig {
    pub storage: Arc<dyn Storage>,
    pub engine: Arc<Engine>,
    pub tracking: Arc<Tracking>,
    pub modules: Modules,
    pub configs: TypeConfigs,
    pub outgoing: granary_outgoing::Client,
    pub release: Arc<CommitWaiters>,
    pub budget: Arc<Budget>,
    pub backlog: Arc<Backlog>,
    pub cluster: Arc<OnceLock<cluster::Handle>>,
    pub handed_over: HandedOver,
    pub spans: Arc<Spans>,
    pub metrics: Arc<Metrics>,
    pub clock: Clock,
    pub resident_limit: ResidentLimit,
    pub restores: usize,
    pub query_restores: usize,
    pub upgrades: usize,
    pub limits: Limits,
    pub upgrade_timeout: Duration,
    pub checks_reads: bool,
}

impl Parts {
    /// Calls will run on the current tokio runtime.
    pub fn new(config: PartsConfig) -> Arc<Parts> {
        Arc::new(Parts {
            store: GrainStore::new(config.storage.clone(), config.cluster.clone()),
            storage: config.storage,
            pool: Arc::new(Pool::new(&config.engine, &config.tracking)),
            engine: config.engine,
            tracking: config.tracking,
            resident_limit: config.resident_limit,
            modules: config.modules,
            configs: Arc::new(config.configs),
            outgoing: Arc::new(config.outgoing),
            release: config.release,
            budget: config.budget,
            backlog: config.backlog,
            stall: WriteStall::default(),
            restores: Semaphore::new(config.restores),
            query_restores: Semaphore::new(config.query_restores),
            upgrades: Semaphore::new(config.upgrades),
            runtime: Handle::current(),
            waits: Arc::new(Mutex::new(WaitGraph::new())),
            clock: config.clock,
            limits: config.limits,
            upgrade_timeout: config.upgrade_timeout,
            checks_reads: config.checks_reads,
            cluster: config.cluster,
            call_router: OnceLock::new(),
            row_finder: OnceLock::new(),
            blob_store: OnceLock::new(),
            draining: Arc::default(),
            absent: Arc::new(Mutex::new(AbsentTables::new(absent::LIMIT))),
            handed_over: Arc::new(config.handed_over),
            records: Arc::new(Records::new()),
            hub: Arc::default(),
            stalls: Stalls::default(),
            holdups: Holdups::default(),
            hold_warnings: HoldWarnings::default(),
            spans: config.spans,
            metrics: config.metrics,
            tokens: AtomicU64::new(1),
        })
    }

    /// Sends turns' lookups to `finder` from now on.
    pub fn set_row_finder(&self, finder: Weak<dyn RowFinder>) {
        self.row_finder.get_or_init(|| finder);
    }

    /// See [`GrainStore::read_grains`].
    pub(crate) async fn read_grains<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn StoredGrains) -> T + Send + 'static,
    ) -> T {
        self.store.read_grains(read).await
    }

    /// See [`GrainStore::load`].
    pub(crate) async fn load(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        self.store.load(grain).await
    }

    /// The stored state of a grain that comes into memory. Few states are read at a time, since the budget isn't
    /// charged for them before.
    pub(super) async fn stored_state(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        if self.store.shared_store().is_none() && !self.storage.may_have(grain) {
            return Ok(None);
        }
        let _one_of_few = self.restores.acquire().await;
        self.load(grain).await
    }

    /// Takes turns' calls, unless the host stops.
    pub(super) fn call_router(&self) -> Option<Arc<dyn CallRouter>> {
        self.call_router.get()?.upgrade()
    }

    pub(super) fn row_finder(&self) -> Result<Arc<dyn RowFinder>, CallFailure> {
        let finder = self.row_finder.get().and_then(Weak::upgrade);
        finder.ok_or_else(|| CallFailure::before(Code::Overloaded, "the host is starting or shutting down"))
    }

    /// `is_shared` unless the store is in the data directory.
    pub fn set_blob_store(&self, store: Arc<dyn Store>, is_shared: bool) {
        self.blob_store.get_or_init(|| (store, is_shared));
    }

    /// The blob store, if this host can use one. It may be unreachable.
    pub fn blob_store(&self) -> Result<Arc<dyn Store>, CallFailure> {
        match self.blob_store.get() {
            Some((store, is_shared)) if *is_shared || self.cluster().is_none() => Ok(store.clone()),
            _ => Err(no_store()),
        }
    }

    /// The cluster, unless this host is alone.
    pub fn cluster(&self) -> Option<&cluster::Handle> {
        self.cluster.get()
    }

    pub(crate) fn token(&self) -> Token {
        Token(self.tokens.fetch_add(1, Ordering::Relaxed))
    }

    /// The ballot of a grain's next activation here, above the one with the counter `last`; 0 for none.
    pub(crate) fn ballot(&self, last: u64) -> Ballot {
        Ballot {
            counter: last + 1,
            host: self.storage.host(),
            incarnation: self.storage.incarnation(),
        }
    }
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}
