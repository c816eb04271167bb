//! All settings of a host. Each part documents its own: default, unit, limit, what it stops.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use granary_base::spans::Sampling;
pub use granary_cluster::{ClusterConfig, Secret, Startup, WireVersion};
use granary_grain::activation::Limits;
use granary_http::HttpConfig;
pub use granary_outgoing::ClientConfig as OutgoingConfig;
pub use granary_postgres::Config as DatabaseConfig;
pub use granary_services::backup::ArchiveConfig;
pub use granary_services::blobs::BlobConfig;
use granary_storage::StorageConfig;
use granary_wasm::WasmConfig;
use granary_wasm::snapshot::SnapshotConfig;
use rustix::process::{Resource, getrlimit};

/// A host's settings.
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// The folder for everything that lasts. Made when it isn't there.
    pub data: PathBuf,
    /// Where HTTP listens; port 0 takes a free one.
    pub listen: SocketAddr,
    /// A grain that nobody has called for this long leaves memory.
    pub idle_timeout: Duration,
    /// How long a planned stop or restart waits for the outgoing requests that are under way.
    pub stop_grace: Duration,
    /// The time between the starts of two passes of the scrub.
    pub scrub_interval: Duration,
    /// The CPU time of each `save`, `load` and `check`, for every 4 MiB of the grain's memory. Stops an endless loop from
    /// keeping the grain's callers waiting.
    pub upgrade_timeout: Duration,
    /// Whether a read fails if it changes the saved state. Each such read then copies and saves its grain twice.
    pub checks_reads: bool,
    /// How changed pages are found.
    pub snapshot: SnapshotConfig,
    /// Mailboxes and pipelines.
    pub limits: Limits,
    /// HTTP: limits, tokens, allowed names.
    pub http: HttpConfig,
    /// Guests: memory, stack, processor time.
    pub wasm: WasmConfig,
    /// The commit log and the snapshot store.
    pub storage: StorageConfig,
    /// How much memory the host takes, and what may wait in it.
    pub memory: MemoryConfig,
    /// Guests' outgoing HTTP requests.
    pub outgoing: OutgoingConfig,
    /// The key that encrypts the types' secrets.
    pub secret_key: Option<Secret>,
    /// The key before a rotation, which only decrypts.
    pub previous_secret_key: Option<Secret>,
    /// The PostgreSQL database that holds all state, in place of the data folder.
    pub database: Option<DatabaseConfig>,
    /// The continuous archive.
    pub archive: Option<ArchiveConfig>,
    /// The blob store. Without one, a type that uses blobs cannot be deployed.
    pub blobs: Option<BlobConfig>,
    /// The cluster that the host takes part in; `None` for a host that is alone.
    pub cluster: Option<ClusterConfig>,
    /// Which requests are traced. `None` records no spans, not even of requests that their callers trace.
    pub sampling: Option<Sampling>,
}

/// How much memory the host takes, and what may wait in it.
#[derive(Clone, Debug)]
pub struct MemoryConfig {
    /// Bytes that the process takes at most: heap, stacks, grains' memories, page tables. Stops an out-of-memory kill.
    /// By default 60 percent of the smaller of the machine's memory and the cgroup's limit, at least 128 MiB.
    pub budget: Option<u64>,
    /// The most grains in memory. By default only the budget bounds them.
    pub max_resident: Option<usize>,
    /// How long a grain waits for room in memory before its callers get `overloaded`. 1 s: shorter than common
    /// deadlines, so that callers learn why.
    pub wait: Duration,
    /// The most grains that wait for room; further ones are `overloaded` at once. 1,024.
    pub waiters: usize,
    /// The most requests that wait or are worked on, over all grains: 100,000. Stops many mailboxes from doing what one
    /// may not.
    pub waiting_requests: u64,
    /// The most bytes of all requests that wait or are worked on. An eighth of the budget by default.
    pub waiting_bytes: Option<u64>,
}

/// Bytes of memory that a grain takes while it has commits in the log.
const LOG_GRAIN_BYTES: u64 = 512;

/// The least budget that a host starts with: below it there's no room for its own caches.
pub const BUDGET_LEAST: u64 = 64 << 20;

impl Default for MemoryConfig {
    fn default() -> MemoryConfig {
        MemoryConfig {
            budget: None,
            max_resident: None,
            wait: Duration::from_secs(1),
            waiters: 1024,
            waiting_requests: 100_000,
            waiting_bytes: None,
        }
    }
}

impl HostConfig {
    /// The defaults, with everything that lasts in `data`.
    pub fn new(data: impl Into<PathBuf>) -> HostConfig {
        HostConfig {
            data: data.into(),
            listen: SocketAddr::from(([127, 0, 0, 1], 7777)),
            idle_timeout: Duration::from_secs(300),
            stop_grace: Duration::from_secs(10),
            scrub_interval: Duration::from_secs(24 * 60 * 60),
            upgrade_timeout: WasmConfig::default().turn_cpu,
            checks_reads: false,
            snapshot: SnapshotConfig::default(),
            limits: Limits::default(),
            http: HttpConfig::default(),
            wasm: WasmConfig::default(),
            storage: StorageConfig::default(),
            memory: MemoryConfig::default(),
            outgoing: OutgoingConfig::default(),
            secret_key: None,
            previous_secret_key: None,
            database: None,
            archive: None,
            blobs: None,
            cluster: None,
            sampling: None,
        }
    }

    /// The guests' settings, with compiled modules kept in the data folder.
    pub(crate) fn guests(&self) -> WasmConfig {
        WasmConfig {
            cache: Some(self.data.join("compiled")),
            ..self.wasm.clone()
        }
    }

    /// Where backend clients may call this host directly.
    pub fn direct_url(&self) -> Option<String> {
        self.cluster.as_ref()?.direct_url.clone()
    }

    /// The same settings, with the parts' limits cut down to shares of a memory budget. The parts' memory counts in the
    /// budget, and there has to be room for grains.
    pub(crate) fn fitted(mut self, budget: u64) -> HostConfig {
        let share = |bytes: usize, share: u64| bytes.min(usize::try_from(budget / share).unwrap_or(usize::MAX));
        self.snapshot.hot_bytes = share(self.snapshot.hot_bytes, 8);
        self.http.body_memory_limit = share(self.http.body_memory_limit, 8);
        self.storage.pending_limit_bytes = share(self.storage.pending_limit_bytes, 8);
        self.storage.log_grains = self.storage.log_grains.min(budget / 8 / LOG_GRAIN_BYTES);
        // sled counts its cache in bytes on disk and evicts late, so it takes much more memory than this.
        self.storage.cache_bytes = self.storage.cache_bytes.min(budget / 32);
        self.memory.waiting_bytes.get_or_insert(budget / 8);
        if self.database.is_some() {
            // The log stays empty, and the folder holds only caches.
            self.storage.segment_bytes = 1 << 20;
            (
                self.storage.ballast_bytes,
                self.storage.reserve_bytes,
                self.storage.reserve_percent,
            ) = (0, 0, 0);
        }
        self.outgoing.memory_budget = share(usize::MAX, 1);
        self.outgoing.requests = self.outgoing.requests.min(self.spare_descriptors());
        self
    }

    /// File descriptors that outgoing requests can take without starving storage, whose failure would end the host.
    fn spare_descriptors(&self) -> usize {
        // The HTTP server raises the soft limit to this, and leaves 512 descriptors to the rest of the host.
        let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        limit
            .saturating_sub(self.http.connection_limit)
            .saturating_sub(512)
            .max(64)
    }
}
