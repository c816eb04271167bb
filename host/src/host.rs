//! Builds a host's parts, starts them in order, stops them in reverse.
//!
//! **Not here:** what any part does.

mod addresses;
mod archive;
mod background;
mod blobs;
mod database;
mod earlier;
mod error;
mod figures;
mod health;
mod hung_disk;
mod lag;
mod load;
mod membership;
mod processors;
mod restarting;
mod revisions;
mod running;
mod stopping;
#[cfg(test)]
mod upgrade_tests;

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use granary_base::audit::{self, Audit};
use granary_base::clock::Clock;
use granary_base::log_output;
use granary_base::spans::Spans;
use granary_base::telemetry::Metrics;
use granary_base::threads::Background;
use granary_cluster::{ClusterMember, Handle, channel_to_task};
pub use granary_cluster::{ask_to_replace, certified_host};
use granary_core::id::ModuleHash;
use granary_http::{self as http, Ending, HostFacts, HttpParts, OwnerSocket, Reloader, Server, Sockets};
pub use granary_runtime::activation::machine_memory;
use granary_runtime::activation::{
    Backlog, BacklogLimits, Budget, BudgetLimits, Catalog, CommitWaiters, GrowthGate, MemoryMonitor, Meter, Parts,
    PartsConfig, ResidentLimit, effective_budget,
};
use granary_runtime::calls::Calls;
use granary_runtime::modules::Modules;
use granary_runtime::restart::{self, Handover, Manifest, Restarter, Restarts};
use granary_runtime::type_config::TypeConfigs;
use granary_services::Services;
use granary_storage::{DATA_LOSS_MARKER, SledStorage, Storage, StorageError};
use granary_wasm::snapshot::{Method, Tracking};
use granary_wasm::{CheckedModule, Engine};
use tokio::sync::Notify;

use self::addresses::Addresses;
pub use self::error::StartError;
use self::figures::{BACKLOG_FIGURES, DUE_FIGURES, LOG_FIGURES, STORAGE_FIGURES, UPGRADE_FIGURES};
use self::hung_disk::HungDiskGuard;
use self::membership::Membership;
use self::restarting::EarlierRecords;
pub use self::restarting::{Restart, prepare};
use self::running::Running;
use crate::config::{BUDGET_LEAST, ClusterConfig, HostConfig};

/// How long the token holds that a host prints when it starts.
const INVITATION: Duration = Duration::from_secs(60 * 60);

/// A future that a host's program awaits. Boxed here, so that all behind it is compiled with this crate, and not anew
/// with each program.
pub type HostFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How a host has ended.
#[derive(Debug)]
pub enum Ended {
    /// The host has stopped.
    Stopped,
    /// Another program is to go on.
    Restart(Restart),
}

/// A running host.
pub struct Host {
    address: SocketAddr,
    cluster: Option<ClusterConfig>,
    data: PathBuf,
    stop_grace: Duration,
    sockets: Sockets,
    server: Server,
    modules: Modules,
    reloader: Reloader,
    restarter: Restarter,
    restarts: Restarts,
    running: Running,
}

impl Host {
    /// Opens storage, prepares guests and takes the address. Requests are served by [`Host::run_until`]. `before` is
    /// what the program before has left, in a planned restart.
    pub fn start(config: HostConfig, before: Option<Arc<Handover>>) -> HostFuture<Result<Host, StartError>> {
        Box::pin(Host::open(config, before))
    }

    async fn open(config: HostConfig, before: Option<Arc<Handover>>) -> Result<Host, StartError> {
        let _guard = HungDiskGuard::for_start(config.data.clone());
        let memory_bytes = check(&config)?;
        let mut config = config.fitted(memory_bytes);
        let before = before.as_deref();
        let mut manifest = before.and_then(restarting::manifest);
        let unread = manifest.as_mut().map(|manifest| std::mem::take(&mut manifest.unread));
        let parts = open_parts(&config, memory_bytes, before.zip(manifest)).await?;
        // Storage has the folder for itself now.
        let at = |name: &str, error| StartError::Folder(config.data.join(name), error);
        let audit = Arc::new(Audit::open(&config.data).map_err(|error| at(audit::NAME, error))?);
        let owner = restarting::owner_socket(&config.data, before);
        let owner = owner.map_err(|error| at(OwnerSocket::NAME, error))?;
        let catalog = Catalog::new(parts.clone());
        catalog.register_metrics();
        parts.engine.set_gate(Arc::new(GrowthGate::new(&catalog)));
        let monitor = MemoryMonitor::start(&catalog).map_err(StartError::Threads)?;
        let threads = tokio::runtime::Handle::current().metrics().num_workers();
        let calls = Calls::new(catalog.clone(), config.http.admission(threads));
        let (member, handle) = open_member(&config, &parts, &owner, before).await?.unzip();
        let (restarter, restarts) = restart::restarter();
        let binary = (restarter.clone(), before.is_some_and(Handover::is_back));
        let background = Background::start().map_err(StartError::Threads)?;
        let stores = (config.archive.clone(), config.blobs.clone());
        let services = Services::new(calls, member.clone(), binary, stores, background);
        services.cluster.set_direct_url(config.direct_url());
        let mut tasks = background::start(&config, &services).map_err(StartError::Storage)?;
        let membership = match (&member, handle) {
            (Some(member), Some(handle)) => Some(take_part(&services, member, handle, &audit).await?),
            _ => None,
        };
        // Only now is a shared store known, which keeps the rows in place of this host's storage.
        tasks.spawn(granary_base::threads::task("rows", services.rows.clone().run()));
        services.scheduler.settle_restored_intents(before.is_some()).await;

        let listening = restarting::listen(config.listen, before.map(Handover::port).transpose()).await;
        let (address, port) = listening.map_err(|error| StartError::Listen(config.listen, error))?;
        let app = restarting::listen_for_app(&mut config.http.app, before).await?;
        let facts = Arc::new(facts(&parts, address));
        let (reloader, reloads) = http::reloader();
        let http = HttpParts {
            services: services.clone(),
            facts: facts.clone(),
            metrics: parts.metrics.registry().clone(),
            config: config.http,
            audit,
            reloads,
        };
        let server = Server::new(address, &owner, http).map_err(StartError::Http)?;
        let data = std::path::absolute(&config.data).unwrap_or(config.data);
        tracing::info!(%address, host = %facts.host, data = %data.display(), dirty_tracking = facts.dirty_tracking, "started");
        Ok(Host {
            address,
            stop_grace: config.stop_grace,
            cluster: config.cluster,
            data,
            sockets: Sockets {
                port,
                app,
                owner,
                connections: before.map_or_else(Vec::new, |before| {
                    restarting::connections(before, address, unread.unwrap_or_default())
                }),
            },
            server,
            modules: parts.modules.clone(),
            reloader,
            restarter,
            restarts,
            running: Running::new(services, tasks, monitor, member, membership),
        })
    }

    /// Returns the host's URL.
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// Returns the URL of the application's listener, if there is one.
    pub fn app_url(&self) -> Option<String> {
        self.server.app_url()
    }

    /// Returns the host's id in hex digits.
    pub fn id(&self) -> String {
        self.running.storage.host().to_string()
    }

    /// Returns the spans of traced requests, for whoever sends them to a collector.
    pub fn spans(&self) -> Arc<Spans> {
        self.running.services.spans.clone()
    }

    /// Returns a handle that makes the host read its files again.
    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
    }

    /// Returns a handle that has another program take the host over.
    pub fn restarter(&self) -> Restarter {
        self.restarter.clone()
    }

    /// Returns a token with which one more host may join, or why none can.
    pub fn invitation(&self) -> HostFuture<Result<String, String>> {
        let member = self.running.member.clone();
        Box::pin(async move {
            let member = member.ok_or(
                "a standalone host cannot issue join tokens: start it without --alone (and with --cluster-advertise \
                 if it listens on all addresses)",
            )?;
            member.token(INVITATION).await
        })
    }

    /// Serves until `shutdown`, then stops: takes no new requests and lets running turns end. Grains go to other hosts
    /// if there are any, and all state into storage. Or serves until another program is to go on.
    pub fn run_until(self, shutdown: HostFuture<()>) -> HostFuture<Ended> {
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, mut shutdown: HostFuture<()>) -> Ended {
        let (mut running, mut restarts, modules) = (self.running, self.restarts, self.modules);
        let (services, member) = (running.services.clone(), running.member.clone());
        running.start_timed_work(&self.data);
        let catalog = services.calls.catalog.clone();
        let is_alone = || catalog.parts.cluster().is_none();
        let advertised = member.as_deref().map(ClusterMember::address);
        let app = self.sockets.app.as_ref().and_then(|app| app.local_addr().ok());
        let for_peers = self.cluster.iter().map(|it| it.listen).chain(advertised);
        let addresses = Addresses::lines((self.address, app), for_peers);
        // The next program, and grains' records for it.
        let (stops, next) = (Notify::new(), OnceLock::new());
        let guard = OnceLock::new();
        let watch = || _ = guard.get_or_init(|| HungDiskGuard::for_stop(Arc::downgrade(&services)));
        // The order to restart, once there is little left to stop.
        let restart = async {
            let inventory = || [modules.in_use(), addresses.clone()].concat();
            let accepted = restarts.next(inventory, || modules.format_level()).await;
            services.scheduler.finish_requests(self.stop_grace).await;
            services.upgrade.stop_bulk_upgrades().await;
            let records = match member.filter(|_| !is_alone()) {
                Some(member) => {
                    stopping::vacate(&services, &member, accepted.keeps_memories()).await;
                    restarting::record_left(&catalog).await;
                    EarlierRecords::new()
                }
                None => restarting::record(&catalog).await,
            };
            (accepted, records)
        };
        let end = async {
            tokio::select! {
                () = &mut shutdown => {
                    services.scheduler.finish_requests(self.stop_grace).await;
                    if self.cluster.as_ref().is_some_and(|cluster| cluster.drains_on_stop) {
                        services.balance.drain_before_stop().await;
                    }
                    watch();
                    stops.notify_one();
                    Ending::Stop
                }
                (accepted, records) = restart => {
                    watch();
                    next.get_or_init(|| (accepted.ready(), records));
                    Ending::Restart
                }
            }
        };
        let mut serving = self.server.serve(self.sockets, Box::pin(end));
        // A stop hands grains over while requests drain. A restart keeps everything running until HTTP has paused.
        let sockets = tokio::select! {
            sockets = &mut serving => sockets,
            () = stops.notified() => {
                running.exit(async { _ = serving.await }).await;
                return Ended::Stopped;
            }
        };
        drop(serving);
        let Some((sockets, (next, records))) = sockets.zip(next.into_inner()) else {
            running.exit(async {}).await;
            return Ended::Stopped;
        };
        let grains = running.restart(next.checked.keeps_memories, records).await;
        let ended = restarting::ended(&catalog, next, sockets, grains);
        tokio::select! {
            biased;
            // A host that was told to stop meanwhile has nobody to go on for.
            () = shutdown, if matches!(ended, Ended::Restart(_)) => Ended::Stopped,
            () = std::future::ready(()) => ended,
        }
    }
}

/// Returns whether a data folder is of a host that is in a cluster.
pub fn is_member(data: &Path) -> bool {
    granary_cluster::was_cluster_member(data)
}

/// Fails if a newer release wrote any part of a data directory. Writes nothing.
pub fn check_formats(data: &Path) -> Result<(), StorageError> {
    granary_storage::check_formats(data)?;
    granary_cluster::check_journal_format(data)
}

/// Refuses settings with which no host may start here. Returns the bytes of the memory budget.
fn check(config: &HostConfig) -> Result<u64, StartError> {
    config
        .http
        .check(config.listen)
        .map_err(|error| StartError::Refused(error.to_string()))?;
    let memory_bytes = effective_budget(config.memory.budget);
    if memory_bytes < BUDGET_LEAST {
        let detail = format!(
            "a memory budget of {memory_bytes} bytes is too small: set --memory-budget to at least {BUDGET_LEAST} \
             bytes"
        );
        return Err(StartError::Refused(detail));
    }
    granary_outgoing::Client::new(&config.outgoing).map_err(StartError::Refused)?;
    database::check(config).map_err(StartError::Refused)?;
    archive::check(config).map_err(StartError::Refused)?;
    blobs::check(config).map_err(StartError::Refused)?;
    check_member(config)?;
    Ok(memory_bytes)
}

/// Refuses to start a cluster's host alone: its grains would change without the other hosts' knowledge. Also refuses
/// when a repair has given up a part of what the host acknowledged: others count on its vote.
fn check_member(config: &HostConfig) -> Result<(), StartError> {
    if !is_member(&config.data) {
        return Ok(());
    }
    let data = config.data.display();
    let has_lost_data = config.data.join(DATA_LOSS_MARKER).exists();
    let detail = if has_lost_data {
        format!(
            "a repair of {data} discarded data that this host had acknowledged to its cluster (see the file \
             `{DATA_LOSS_MARKER}`), so its vote could make other hosts lose that data too. If other hosts have \
             replicas, start a new host on an empty directory (`granary token`, then `granary up --data NEW --join \
             TOKEN`). Otherwise, `granary repair --as-new` turns the remaining data into a new standalone host"
        )
    } else if config.cluster.is_none() {
        format!(
            "{data} belongs to a cluster member: start it without --alone (and with --cluster-advertise if it listens \
             on all addresses)"
        )
    } else {
        return Ok(());
    };
    // This release's advice does not apply to the directory of a newer one.
    check_formats(&config.data).map_err(StartError::Storage)?;
    Err(if has_lost_data {
        StartError::Incomplete(detail)
    } else {
        StartError::Cluster(detail)
    })
}

/// Takes the network's address and gets ready for other hosts; `None` for a host that is to be alone.
async fn open_member(
    config: &HostConfig,
    parts: &Arc<Parts>,
    owner: &OwnerSocket,
    before: Option<&Handover>,
) -> Result<Option<(Arc<ClusterMember>, Handle)>, StartError> {
    let Some(cluster) = &config.cluster else {
        tracing::info!("running standalone (--alone, or no address to advertise); other hosts cannot join");
        return Ok(None);
    };
    // A planned restart has checked its addresses, and inherits the HTTP listener.
    if before.is_none() {
        addresses::check_http_first(config.listen, cluster.listen).map_err(StartError::Refused)?;
    }
    let connected = database::connect(config, cluster, parts, before.is_some()).await;
    let ((link, origin), (handle, inbox)) = (connected.map_err(StartError::Refused)?, channel_to_task());
    let handle = handle.with_link(link);
    let member = membership::open(config, cluster, parts, owner, (handle.clone(), inbox)).await?;
    origin.keep(&config.data).map_err(StartError::Refused)?;
    // A planned restart continues a process that the peers have accepted.
    if before.is_none() {
        member.present().await;
    }
    tracing::info!(address = %member.address(), "listening for other hosts");
    Ok(Some((Arc::new(member), handle)))
}

/// Gets into the cluster, or waits for the first host that joins.
async fn take_part(
    services: &Arc<Services>,
    member: &Arc<ClusterMember>,
    handle: Handle,
    audit: &Arc<Audit>,
) -> Result<Arc<Membership>, StartError> {
    let membership = Membership::new(services, member, handle, audit);
    membership.begin().await?;
    Ok(membership)
}

/// Opens storage, prepares guests, and measures memory.
async fn open_parts(
    config: &HostConfig,
    memory_bytes: u64,
    before: Option<(&Handover, Manifest)>,
) -> Result<Arc<Parts>, StartError> {
    earlier::check_upgrade(config).await.map_err(StartError::Refused)?;
    let (storage, checked) = open_storage(config).await?;
    let configs = open_configs(config)?;
    let metrics = Arc::new(Metrics::new());
    let backlog = open_backlog(config, memory_bytes, &metrics);
    let release = Arc::new(CommitWaiters::new(storage.durable(), backlog.clone()));
    let cluster = Arc::default();
    storage.set_sink(Arc::new(membership::Sinks {
        release: release.clone(),
        cluster: Arc::clone(&cluster),
    }));

    let clock = Clock::start();
    let (engine, handed_over) = restarting::engine(&config.guests(), storage.host(), before, clock.time())
        .map_err(|error| StartError::Wasm(error.to_string()))?;
    let tracking = Tracking::new(&config.snapshot, engine.slab().range())
        .map_err(|error| StartError::DirtyTracking(error.to_string()))?;
    engine.set_checked(checked);
    let modules = Modules::open(engine.clone(), storage.clone())
        .await
        .map_err(StartError::Storage)?;

    let watched = storage.clone();
    metrics.watch(&STORAGE_FIGURES, move || watched.stats());
    let watched = storage.clone();
    metrics.watch(&DUE_FIGURES, move || watched.clone());
    metrics.watch(&LOG_FIGURES, log_output::dropped);
    let watched = modules.clone();
    metrics.watch(&UPGRADE_FIGURES, move || watched.failed_upgrades());
    let budget = open_budget(config, memory_bytes, &engine, &metrics)?;
    let (restores, query_restores) = parallel_restores(config, memory_bytes);
    let parts = Parts::new(PartsConfig {
        storage: storage.clone(),
        engine,
        tracking,
        modules,
        configs,
        outgoing: granary_outgoing::Client::new(&config.outgoing).map_err(StartError::Refused)?,
        release,
        budget,
        backlog,
        cluster,
        handed_over,
        spans: Spans::new(config.sampling, &metrics),
        metrics,
        clock,
        resident_limit: ResidentLimit::new(config.memory.max_resident),
        restores,
        query_restores,
        // An upgrade is work for a processor; more at a time would only use up each other's limit.
        upgrades: std::thread::available_parallelism().map_or(1, usize::from),
        limits: config.limits,
        upgrade_timeout: config.upgrade_timeout,
        checks_reads: config.checks_reads,
    });
    let watched = (parts.stalls.clone(), parts.holdups.clone(), storage, clock);
    parts.metrics.watch(&BACKLOG_FIGURES, move || watched.clone());
    Ok(parts)
}

fn open_configs(config: &HostConfig) -> Result<TypeConfigs, StartError> {
    let (key, previous_key) = (config.secret_key.as_ref(), config.previous_secret_key.as_ref());
    TypeConfigs::open_rotating(&config.data, key, previous_key).map_err(StartError::Storage)
}

/// Opens the budget of the host's memory.
fn open_budget(
    config: &HostConfig,
    bytes: u64,
    engine: &Engine,
    metrics: &Arc<Metrics>,
) -> Result<Arc<Budget>, StartError> {
    let meter = Meter::new(engine.slab().file())
        .map_err(|error| StartError::Wasm(format!("cannot measure the process's memory usage: {error}")))?;
    let limits = BudgetLimits {
        bytes,
        wait: config.memory.wait,
        waiters: config.memory.waiters,
        large: (bytes / 16).min(config.wasm.memory_limit as u64 / 4),
    };
    let budget = Budget::new(limits, meter, metrics.clone());
    tracing::info!(bytes, taken = budget.used(), "memory budget");
    Ok(budget)
}

fn open_backlog(config: &HostConfig, bytes: u64, metrics: &Arc<Metrics>) -> Arc<Backlog> {
    let limits = BacklogLimits {
        requests: config.memory.waiting_requests,
        bytes: config.memory.waiting_bytes.unwrap_or(bytes / 8),
    };
    Backlog::new(limits, metrics.clone())
}

/// Returns how many grains may come into memory at a time, for calls and for queries. A grain's state isn't charged
/// before it's read, so all of them have to fit into the room above the high-water mark.
fn parallel_restores(config: &HostConfig, bytes: u64) -> (usize, usize) {
    let threads = std::thread::available_parallelism().map_or(2, usize::from).max(2);
    let fit = (bytes / 8) as usize / config.wasm.memory_limit;
    let for_calls = fit.clamp(2, threads);
    (for_calls, fit.saturating_sub(for_calls).clamp(1, threads))
}

/// Opens the data folder, on a thread that may wait for the disk. The types' modules are checked meanwhile.
async fn open_storage(
    config: &HostConfig,
) -> Result<(Arc<dyn Storage>, HashMap<ModuleHash, CheckedModule>), StartError> {
    let (data, storage, guests) = (config.data.clone(), config.storage.clone(), config.guests());
    let open = tokio::task::spawn_blocking(move || {
        // Opening storage writes to the directory, after checking only storage's own formats.
        granary_cluster::check_journal_format(&data)?;
        let mut checked = HashMap::new();
        let storage = SledStorage::open_with_module_visitor(&data, storage, &mut |hash, bytes| {
            // A module that fails is checked again when its type is loaded, which says why.
            if let Ok(Ok(module)) = catch_unwind(|| CheckedModule::new(bytes, &guests)) {
                checked.insert(hash, module);
            }
        })?;
        // In a cluster a deletion is forgotten when all replicas know of it.
        if !granary_cluster::was_cluster_member(&data) {
            storage.forget_deleted()?;
        }
        Ok((storage as Arc<dyn Storage>, checked))
    });
    let opened = open.await.expect("storage catches its panics");
    opened.map_err(|error| in_folder(&config.data, error))
}

/// Returns why storage doesn't open, with the folder's path if the system's error is bare.
fn in_folder(data: &Path, error: StorageError) -> StartError {
    match error {
        StorageError::Io(error) if error.to_string().contains(&*data.to_string_lossy()) => {
            StartError::Refused(error.to_string())
        }
        StorageError::Io(error) => StartError::Folder(data.to_owned(), error),
        other => StartError::Storage(other),
    }
}

/// Returns what the host tells about itself.
fn facts(parts: &Parts, address: SocketAddr) -> HostFacts {
    HostFacts {
        host: parts.store.local().host(),
        address,
        dirty_tracking: match parts.tracking.method() {
            Method::Userfaultfd => "userfaultfd",
            Method::Compare => "compare",
        },
        dirty_tracking_reason: parts.tracking.reason().map(str::to_owned),
        started: Instant::now(),
        processors: processors::processors(),
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
