//! The parts of a host that every driver needs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use granary_base::boxed;
use granary_base::clock::Clock;
use granary_base::spans::Spans;
use granary_base::telemetry::Metrics;
use granary_cluster as cluster;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainName};
use granary_core::message::Token;
use granary_core::reply_table::absent::AbsentTables;
use granary_core::waits::WaitGraph;
use granary_grain::activation::Limits;
use granary_grain::rows::finder::RowFinder;
use granary_protocol::format_level::FormatLevel;
use granary_storage::{LocalGrains, SharedStore, Storage, StorageError, Stored, StoredGrains};
use granary_wasm::snapshot::Tracking;
use granary_wasm::{Engine, Pool};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::{
    Backlog, Budget, CallRouter, CommitWaiters, Damage, HandedOver, Holdups, Hub, Records, ResidentLimit, Stalls,
    WriteStall,
};
use crate::modules::Modules;
use crate::type_config::TypeConfigs;

/// The parts of a host that activations work with.
pub struct Parts {
    pub storage: Arc<dyn Storage>,
    pub engine: Arc<Engine>,
    pub tracking: Arc<Tracking>,
    /// The instances that small grains share.
    pub pool: Arc<Pool>,
    pub resident_limit: ResidentLimit,
    pub modules: Modules,
    /// The types' configuration values, secrets and allowed origins.
    pub configs: Arc<TypeConfigs>,
    /// Sends guests' HTTP requests.
    pub outgoing: granary_outgoing::Client,
    pub release: Arc<CommitWaiters>,
    /// How much memory the host may take.
    pub budget: Arc<Budget>,
    /// All requests that wait for replies.
    pub backlog: Arc<Backlog>,
    /// Turns that wait for room in the commit log.
    pub stall: WriteStall,
    /// How many grains may come into memory at a time.
    pub restores: Semaphore,
    /// The same for queries. Their threads may have to wait for long, and calls mustn't wait for them.
    pub query_restores: Semaphore,
    /// How many states may go from one revision's code to another's at a time.
    pub upgrades: Semaphore,
    /// The threads on which calls run.
    pub runtime: Handle,
    pub waits: Arc<Mutex<WaitGraph>>,
    pub clock: Clock,
    pub limits: Limits,
    pub upgrade_timeout: Duration,
    /// The cluster, once this host is in one.
    pub cluster: Arc<OnceLock<cluster::Handle>>,
    /// Takes turns' calls to other grains, once the host has begun.
    pub call_router: OnceLock<Weak<dyn CallRouter>>,
    /// Takes turns' lookups, once the host has begun.
    pub row_finder: OnceLock<Weak<dyn RowFinder>>,
    /// Set when this host takes no new grains, because it's to go.
    pub draining: AtomicBool,
    /// Stored replies of grains that have left memory.
    pub absent: Mutex<AbsentTables>,
    /// Grains whose memories the program before has left.
    pub handed_over: Arc<HandedOver>,
    /// The last log records of guests.
    pub records: Arc<Records>,
    /// The hosts that follow grains for their clients' streams.
    pub hub: Hub,
    /// Messages that have been waiting for long.
    pub stalls: Stalls,
    /// Grains that are paused, or are retrying a schedule or callback.
    pub holdups: Holdups,
    /// What traced requests have led to here.
    pub spans: Arc<Spans>,
    pub metrics: Arc<Metrics>,
    pub tokens: AtomicU64,
}

impl Parts {
    /// Reads storage, where waiting for the disk stops nobody else.
    pub async fn read<T: Send + 'static>(&self, read: impl FnOnce(&dyn Storage) -> T + Send + 'static) -> T {
        let storage = self.storage.clone();
        let reading = tokio::task::spawn_blocking(move || read(&*storage));
        reading.await.expect("storage catches its panics")
    }

    /// Reads grains from wherever this host keeps them, without stopping anybody else.
    pub async fn read_grains<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn StoredGrains) -> T + Send + 'static,
    ) -> T {
        let shared = self.shared_store().cloned();
        self.read(move |storage| match shared {
            Some(shared) => read(&*shared),
            None => read(&LocalGrains(storage)),
        })
        .await
    }

    /// The store that holds the grains instead of `storage`.
    pub fn shared_store(&self) -> Option<&Arc<dyn SharedStore>> {
        self.cluster()?.shared_store()
    }

    /// Fails while no grain can be served here; see [`cluster::Handle::check_available`].
    pub fn check_available(&self) -> Result<(), CallFailure> {
        self.cluster().map_or(Ok(()), cluster::Handle::check_available)
    }

    /// A grain's stored state. When it can't be read the log says why.
    pub async fn load(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        let name = grain.clone();
        self.read_grains(move |grains| grains.load(&name))
            .await
            .map_err(|error| {
                if self.storage.damage().has(grain) {
                    return self.damaged(grain);
                }
                tracing::error!(%grain, %error, "cannot load a grain");
                unavailable(&error).unwrap_or_else(unreadable)
            })
    }

    /// Whether other hosts, or a shared store, may have what this host has.
    pub fn has_replicas(&self) -> bool {
        let has_others = |cluster: &cluster::Handle| cluster.config().is_none_or(|config| config.holders().len() > 1);
        self.shared_store().is_some() || self.cluster().is_some_and(has_others)
    }

    /// Whether no other host can have the grain: there is none, or its slot is being handed over from this one alone.
    pub fn has_only_copy(&self, grain: &GrainName) -> bool {
        !self.has_replicas()
            || self
                .cluster()
                .is_some_and(|cluster| cluster.is_only_source(self.storage.host(), grain.id()))
    }

    /// Waits a few seconds for storage to take a state in the place of a damaged one, and returns whether it has.
    #[boxed]
    pub async fn wait_for_repair(&self, grain: &GrainName) -> bool {
        for _ in 0..400 {
            if !self.storage.damage().has(grain) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        false
    }

    /// The failure of a request that needs a grain's damaged state. The log has named the damage.
    pub fn damaged(&self, grain: &GrainName) -> CallFailure {
        self.damage_of(grain).failure(grain)
    }

    /// What it means if the grain's state is damaged on this host.
    pub(crate) fn damage_of(&self, grain: &GrainName) -> Damage {
        match self.has_only_copy(grain) {
            true => Damage::OnlyCopy,
            false => Damage::Replica,
        }
    }

    /// The stored state of a grain that comes into memory. Few states are read at a time, since the budget isn't
    /// charged for them before.
    pub(super) async fn stored_state(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        if self.shared_store().is_none() && !self.storage.may_have(grain) {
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

    /// The cluster, unless this host is alone.
    pub fn cluster(&self) -> Option<&cluster::Handle> {
        self.cluster.get()
    }

    /// The format level that new commits may use; see [`Modules::format_level`].
    pub fn format_level(&self) -> FormatLevel {
        self.cluster()
            .map_or(FormatLevel::NEWEST, cluster::Handle::format_level)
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

/// The failure of a call when the grain's state can't be read. The log has said why.
pub(super) fn unreadable() -> CallFailure {
    let detail = "cannot read the grain's stored state; see the host's log";
    CallFailure::before(Code::Internal, detail)
}

/// The failure of a read that a shared store has not answered, which is worth a retry.
pub fn unavailable(error: &StorageError) -> Option<CallFailure> {
    matches!(error, StorageError::Unavailable(_)).then(cluster::Link::unavailable)
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}
