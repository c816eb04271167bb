//! The parts of a host that every driver needs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use granary_core::activation::Limits;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainName};
use granary_core::message::Token;
use granary_core::reply_table::absent::AbsentTables;
use granary_core::waits::WaitGraph;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::{Backlog, Budget, CallRouter, HandedOver, Records, Release, Stall};
use crate::clock::Clock;
use crate::cluster;
use crate::modules::Modules;
use crate::snapshot::Tracking;
use crate::spans::Spans;
use crate::storage::{Storage, Stored};
use crate::telemetry::Metrics;
use crate::wasm::Engine;

/// The parts of a host that activations work with.
pub(crate) struct Parts {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) tracking: Arc<Tracking>,
    pub(crate) modules: Modules,
    pub(crate) release: Arc<Release>,
    /// How much memory the host may take.
    pub(crate) budget: Arc<Budget>,
    /// All requests that wait for replies.
    pub(crate) backlog: Arc<Backlog>,
    /// Turns that wait for room in the commit log.
    pub(crate) stall: Stall,
    /// How many grains may come into memory at a time.
    pub(crate) restores: Semaphore,
    /// The same for queries. Their threads may have to wait for long, and calls mustn't wait for them.
    pub(crate) query_restores: Semaphore,
    /// How many states may go from one revision's code to another's at a time.
    pub(crate) upgrades: Semaphore,
    /// The threads on which calls run.
    pub(crate) runtime: Handle,
    pub(crate) waits: Arc<Mutex<WaitGraph>>,
    pub(crate) clock: Clock,
    pub(crate) limits: Limits,
    pub(crate) upgrade_timeout: Duration,
    /// The cluster, once this host is in one.
    pub(crate) cluster: Arc<OnceLock<cluster::Handle>>,
    /// Takes turns' calls to other grains, once the host has begun.
    pub(crate) call_router: OnceLock<Weak<dyn CallRouter>>,
    /// Set when this host takes no new grains, because it's to go.
    pub(crate) draining: AtomicBool,
    /// Stored replies of grains that have left memory.
    pub(crate) absent: Mutex<AbsentTables>,
    /// Grains whose memories the program before has left.
    pub(crate) handed_over: Arc<HandedOver>,
    /// The last log records of guests.
    pub(crate) records: Arc<Records>,
    /// What traced requests have led to here.
    pub(crate) spans: Arc<Spans>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) tokens: AtomicU64,
}

impl Parts {
    /// Reads storage, where waiting for the disk stops nobody else.
    pub(crate) async fn read<T: Send + 'static>(&self, read: impl FnOnce(&dyn Storage) -> T + Send + 'static) -> T {
        let storage = self.storage.clone();
        let reading = tokio::task::spawn_blocking(move || read(&*storage));
        reading.await.expect("storage catches its panics")
    }

    /// A grain's stored state. When it can't be read the log says why.
    pub(crate) async fn load(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        let name = grain.clone();
        self.read(move |storage| storage.load(&name)).await.map_err(|error| {
            tracing::error!(%grain, %error, "a grain can't be loaded");
            unreadable()
        })
    }

    /// The stored state of a grain that comes into memory. Few states are read at a time, since the budget isn't
    /// charged for them before.
    pub(super) async fn stored_state(&self, grain: &GrainName) -> Result<Option<Stored>, CallFailure> {
        if !self.storage.may_have(grain) {
            return Ok(None);
        }
        let _one_of_few = self.restores.acquire().await;
        self.load(grain).await
    }

    /// Takes turns' calls, unless the host stops.
    pub(super) fn call_router(&self) -> Option<Arc<dyn CallRouter>> {
        self.call_router.get()?.upgrade()
    }

    /// The cluster, unless this host is alone.
    pub(crate) fn cluster(&self) -> Option<&cluster::Handle> {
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

/// The failure of a call when the grain's state can't be read. The log has said why.
pub(super) fn unreadable() -> CallFailure {
    let detail = "the grain's stored state can't be read; the host's log says why";
    CallFailure::before(Code::Internal, detail)
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}
