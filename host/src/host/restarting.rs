//! A planned restart, from both sides: comes to rest and leaves grains' memories, or takes them over.
//!
//! A host that is in a cluster gives the grains to others that were called lately, while it serves. It keeps the memories
//! of the rest.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use granary_core::id::{GrainId, HostId, ModuleHash};
use granary_core::time::Time;
use granary_http::{AppConfig, OwnerSocket, Sockets};
use granary_protocol::stopping::RESTART_TURN_NANOS;
use granary_runtime::activation::{Catalog, Driver, GrainRecord, HandedOver, Recorded};
use granary_runtime::restart::{Handover, Manifest, ParkedRecords, Successor};
use granary_storage::read_module;
use granary_wasm::{Engine, EngineError, KeptMemory, WasmConfig};
use tokio::net::{TcpListener, TcpStream};

use super::addresses::{Addresses, app_failure};
use super::{Ended, StartError, check, check_formats};
use crate::config::HostConfig;

/// How long the last commits may take once all requests have ended. What isn't durable then is lost, as in a crash.
const SETTLING: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(2);

/// A host whose program is to be replaced: [`Restart::run`] does it.
pub struct Restart {
    next: Successor,
    handover: Handover,
    /// Grains' instances would give their memories back if they were dropped.
    _catalog: Arc<Catalog>,
}

impl Restart {
    /// Replaces the program. Returns only if neither the new one nor this one can be run. `config_text` is the
    /// configuration file as this host read it, which it gets back if the new binary fails to start.
    pub fn run(&self, config_text: &str) -> io::Error {
        self.handover.pass_to(&self.next.checked.program, config_text)
    }
}

impl fmt::Debug for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Restart({})", self.next.checked.program.display())
    }
}

/// Waits until no grain is at work, and has `volatile` grains written: only memories that storage knows go on.
///
/// Callers wait for this. Turns that still run have had their time while the host was serving, so they get only a moment.
pub(super) async fn settle(catalog: &Catalog) {
    let began = Instant::now();
    loop {
        let waited = began.elapsed();
        let (mut running, mut committing) = (0, 0);
        for driver in (0..catalog.shard_count()).flat_map(|shard| catalog.shard_activations(shard)) {
            if driver.has_unsaved_changes() {
                driver.evict();
            }
            if driver.idle_ms().is_none() || driver.has_unsaved_changes() {
                // A held grain waits for a running turn, or for a root that counts as committing.
                match driver.is_running() || driver.is_held() {
                    true => running += 1,
                    false => committing += 1,
                }
            }
        }
        let busy = running + committing;
        if busy == 0 {
            return;
        }
        if waited > SETTLING || (committing == 0 && waited > Duration::from_nanos(RESTART_TURN_NANOS)) {
            tracing::warn!(
                busy,
                "the restart is aborting running turns; their callers may not learn the outcome"
            );
            return;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Grains' records that were made while the host still served, by the catalog's shards. Most grains aren't called
/// between that and the restart, so their records hold, and nobody waits for them to be made.
pub(super) type EarlierRecords = Vec<HashMap<GrainId, Recorded>>;

/// The records of all grains in memory. May take seconds for a hundred thousand.
pub(super) async fn record(catalog: &Arc<Catalog>) -> EarlierRecords {
    record_left(catalog).await;
    let catalog = catalog.clone();
    let record = |driver: Arc<Driver>| {
        let recorded = driver.record()?;
        driver.unmap();
        Some((driver.id(), recorded))
    };
    let made = tokio::task::spawn_blocking(move || {
        let shards = (0..catalog.shard_count()).map(|shard| catalog.shard_activations(shard));
        shards
            .map(|shard| shard.into_iter().filter_map(record).collect())
            .collect()
    });
    // Without them they're made when the host has come to rest.
    made.await.unwrap_or_default()
}

/// Writes the records of parked grains that have no activation, while the host still serves.
pub(super) async fn record_left(catalog: &Catalog) {
    let parts = catalog.parts.clone();
    let record = move || parts.handed_over.record_ahead(parts.clock.time(), parts.budget.limit());
    // Without them they're made when the host has come to rest.
    let _ = tokio::task::spawn_blocking(record).await;
}

/// The records of all grains in memory. Nothing changes these grains any more. `earlier` are records that may still hold.
pub(super) fn hand_over(catalog: &Catalog, mut earlier: EarlierRecords) -> Vec<GrainRecord> {
    earlier.resize_with(catalog.shard_count(), HashMap::new);
    let mut shards: Vec<_> = earlier.into_iter().enumerate().collect();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let each = shards.len().div_ceil(threads);
    // Callers wait for this: all processors take part.
    let mut grains: Vec<_> = std::thread::scope(|scope| {
        let mut parts = Vec::new();
        while !shards.is_empty() {
            let part = shards.split_off(shards.len().saturating_sub(each));
            let hand_over = move |(shard, earlier)| hand_over_shard(catalog.shard_activations(shard), earlier);
            parts.push(scope.spawn(move || part.into_iter().flat_map(hand_over).collect::<Vec<_>>()));
        }
        let ended = parts
            .into_iter()
            .map(|part| part.join().expect("no panic between two turns"));
        ended.flatten().collect()
    });
    // Grains of the program before this one that nobody has called since.
    let parts = &catalog.parts;
    grains.extend(
        parts
            .handed_over
            .remaining_records(parts.clock.time(), parts.budget.limit()),
    );
    grains
}

fn hand_over_shard(drivers: Vec<Arc<Driver>>, mut earlier: HashMap<GrainId, Recorded>) -> Vec<GrainRecord> {
    let record = |driver: Arc<Driver>| {
        let earlier = earlier.remove(&driver.id());
        if driver.hand_over(earlier.as_ref()) {
            return Some(earlier?.grain);
        }
        let now = driver.record()?;
        driver.hand_over(Some(&now)).then_some(now.grain)
    };
    drivers.into_iter().filter_map(record).collect()
}

/// The end of a host that has come to rest: `next` goes on with its sockets and grains.
pub(super) fn ended(catalog: &Arc<Catalog>, next: Successor, sockets: Sockets, grains: Vec<GrainRecord>) -> Ended {
    match handover(catalog, sockets, grains) {
        Ok(handover) => Ended::Restart(Restart {
            next,
            handover,
            _catalog: catalog.clone(),
        }),
        Err(error) => {
            tracing::error!(%error, "cannot hand over to the new binary; shutting down");
            Ended::Stopped
        }
    }
}

/// Puts together what the next program gets.
fn handover(catalog: &Catalog, sockets: Sockets, records: Vec<GrainRecord>) -> io::Result<Handover> {
    let (mut grains, mut places) = (Vec::new(), Vec::new());
    for record in records {
        match record {
            GrainRecord::InSlot(grain) => grains.push(grain),
            GrainRecord::Parked(id, place) => places.push((id, place)),
        }
    }
    grains.sort_unstable_by_key(|grain| grain.slot);
    let (mut connections, mut unread) = (Vec::new(), Vec::new());
    for (stream, bytes) in sockets.connections {
        connections.push(OwnedFd::from(stream.into_std()?));
        unread.push(bytes);
    }
    let limits = catalog.parts.engine.config();
    let manifest = Manifest {
        host: catalog.parts.store.local().host(),
        memory_limit: limits.slot_bytes() as u64,
        instances: limits.max_instances as u64,
        unread,
        grains,
        parked: catalog.parts.handed_over.finish(places),
    };
    let owner = sockets.owner.as_fd().try_clone_to_owned()?;
    // The socket's file in the data folder is the next program's.
    std::mem::forget(sockets.owner);
    let app = sockets.app.map(TcpListener::into_std).transpose()?;
    let ports = (sockets.port.into_std()?.into(), app.map(OwnedFd::from));
    Handover::new(&manifest, catalog.parts.engine.slab().file(), ports, owner, connections)
}

/// What the program before says of grains' memories, if this one can read it.
pub(super) fn manifest(before: &Handover) -> Option<Manifest> {
    let manifest = before.manifest();
    manifest
        .inspect_err(|why| tracing::warn!(%why, "cannot read the restart manifest; grains will be restored from disk"))
        .ok()
}

/// The owner's socket of the program before, or a new one if there's none or its file is gone.
pub(super) fn owner_socket(data: &Path, before: Option<&Handover>) -> io::Result<OwnerSocket> {
    match before.filter(|_| data.join(OwnerSocket::NAME).exists()) {
        Some(before) => OwnerSocket::take_over(data, before.owner()?),
        None => OwnerSocket::open(data),
    }
}

/// The engine, with the grains whose memories the program before has left, if there are any that this host can use.
pub(super) fn engine(
    config: &WasmConfig,
    host: HostId,
    before: Option<(&Handover, Manifest)>,
    now: Time,
) -> Result<(Arc<Engine>, HandedOver), EngineError> {
    let Some((handover, manifest)) = before else {
        return Ok((Engine::new(config)?, HandedOver::default()));
    };
    match take_over(config, host, handover, &manifest) {
        Ok((engine, memories)) => {
            tracing::info!(
                grains = memories.len() + manifest.parked.as_ref().map_or(0, ParkedRecords::grains),
                "took over grain memories from the previous binary"
            );
            Ok((engine, HandedOver::new(manifest.grains, memories, manifest.parked, now)))
        }
        Err(why) => {
            tracing::warn!(
                why,
                "cannot take over grain memories; grains will be restored from disk"
            );
            Ok((Engine::new(config)?, HandedOver::default()))
        }
    }
}

fn take_over(
    config: &WasmConfig,
    host: HostId,
    handover: &Handover,
    manifest: &Manifest,
) -> Result<(Arc<Engine>, Vec<KeptMemory>), String> {
    if manifest.host != host {
        return Err(format!("the memories belong to host {}", manifest.host));
    }
    let limits = (config.slot_bytes() as u64, config.max_instances as u64);
    if (manifest.memory_limit, manifest.instances) != limits {
        return Err("--memory-limit, --max-resident or the layout of the memory file has changed".to_owned());
    }
    let slots: Result<Vec<(u32, usize)>, _> = manifest
        .grains
        .iter()
        .map(|grain| usize::try_from(grain.memory_len).map(|len| (grain.slot, len)))
        .collect();
    let slots = slots.map_err(|error| error.to_string())?;
    // From here on this program owns the memories, and gives them back to the system when it fails. The program before
    // must not believe in them then.
    handover.spoil().map_err(|error| error.to_string())?;
    let file = handover.memories().map_err(|error| error.to_string())?;
    Engine::take_over(config, file, &slots).map_err(|error| error.to_string())
}

/// Listens at `address`, with the socket of the program before if that fits. Returns the address with its port.
pub(super) async fn listen(
    address: SocketAddr,
    inherited: io::Result<Option<OwnedFd>>,
) -> io::Result<(SocketAddr, TcpListener)> {
    let port = match inherited?.map(std::net::TcpListener::from) {
        Some(port) if Addresses::satisfies(port.local_addr()?, address) => TcpListener::from_std(port)?,
        _ => TcpListener::bind(address).await?,
    };
    // New connections wait in the backlog during a restart or a burst, and the default holds only 128. Listening again
    // also resizes that of an inherited socket. The kernel caps the value at `net.core.somaxconn`.
    rustix::net::listen(&port, i32::MAX)?;
    Ok((port.local_addr()?, port))
}

/// Opens the application's listener, if there is to be one, and puts its port into `config`.
pub(super) async fn listen_for_app(
    config: &mut AppConfig,
    before: Option<&Handover>,
) -> Result<Option<TcpListener>, StartError> {
    let Some(wanted) = config.listen else { return Ok(None) };
    let listening = listen(wanted, before.map_or(Ok(None), Handover::app)).await;
    let (address, port) = listening.map_err(|error| StartError::Refused(app_failure(wanted, &error)))?;
    config.listen = Some(address);
    Ok(Some(port))
}

/// The connections of the program before. `unread` are the bytes that it has read from them and not used. Until this is
/// called they're still the program's before, and it gets them back if this one can't start. A host that listens at
/// another `address` now lets go of those who came by the old one.
pub(super) fn connections(before: &Handover, address: SocketAddr, unread: Vec<Vec<u8>>) -> Vec<(TcpStream, Vec<u8>)> {
    let listened = before.port().map(std::net::TcpListener::from);
    if !listened.is_ok_and(|port| port.local_addr().is_ok_and(|at| at == address)) {
        return Vec::new();
    }
    let connections = before.connections().into_iter().zip(unread);
    let stream = |(socket, unread)| {
        let stream = TcpStream::from_std(std::net::TcpStream::from(socket)).ok()?;
        Some((stream, unread))
    };
    connections.filter_map(stream).collect()
}

/// Whether this program could take a host with these settings over. Gets the modules ready that are in use: compiled
/// code of another release is of no use to it. `inventory` has the running host's module hashes and addresses.
pub async fn prepare(config: &HostConfig, inventory: Vec<String>) -> Result<(), StartError> {
    check(config)?;
    Addresses::from_lines(&inventory)
        .check(config)
        .map_err(StartError::Refused)?;
    check_formats(&config.data).map_err(StartError::Storage)?;
    let engine = Engine::new(&config.guests()).map_err(|error| StartError::Wasm(error.to_string()))?;
    let modules = inventory.iter().filter_map(|line| line.parse::<ModuleHash>().ok());
    for module in modules {
        if let Ok(Some(bytes)) = read_module(&config.data, &module)
            && let Err(error) = engine.prepare(module, bytes).await
        {
            tracing::warn!(%module, %error, "this release cannot load a module that is in use");
        }
    }
    Ok(())
}
