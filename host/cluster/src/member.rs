//! This host in its cluster: starts and stops network, membership thread and cluster task in order.
//!
//! **Not here:** the parts' own work, and answers to peers about grains (`calls`, by [`RpcHandler`]).

mod forming;
mod parting;
mod sharing;
mod status;
mod upkeep;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_base::clock::Clock;
use granary_base::threads;
use granary_core::id::HostId;
use granary_protocol::configuration::config::{ClusterId, Config, Member};
use granary_protocol::format_level::FormatLevel;
use granary_protocol::membership;
use granary_protocol::placement::LoadReport;
use granary_storage::{Storage, StorageError};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub use self::status::{ClusterView, HostView, MemberCounts};
use super::addresses;
use super::config::ClusterConfig;
use super::dispatch::Dispatch;
use super::entry::{Entered, enter, random, was_cluster_member};
use super::error::MemberError;
use super::format::Format;
use super::handle::{self, FOLDER, Handle, Inbox, Start};
use super::keys::Keys;
use super::membership_thread::{self, MembershipHandle, keep_book, read_book};
use super::rpc::Router;
use super::shared::{self, heartbeat::Heart};
use super::startup::Startup;
use super::transport::RpcHandler;
use super::transport::quic::{Authority, Origin, Quic, QuicSettings};

/// How long a starting host waits to be in a configuration before it takes calls all the same.
const READY_PATIENCE: Duration = Duration::from_secs(15);
/// How long the cluster task may take to tell its status.
const VIEW_PATIENCE: Duration = Duration::from_secs(2);

/// Settings of a host's part in its cluster.
pub struct MemberSettings {
    pub data: PathBuf,
    pub config: ClusterConfig,
    pub storage: Arc<dyn Storage>,
    pub clock: Clock,
    /// How many bytes of others' frames may be held; the same for questions and for answers.
    pub memory: u64,
    /// Measures this host's load.
    pub load_report: Box<dyn Fn() -> LoadReport + Send>,
}

/// This host's part in its cluster: starts, shows and stops the network and the threads for it.
pub struct ClusterMember {
    me: HostId,
    cluster: ClusterId,
    quic: Arc<Quic>,
    handle: Handle,
    format: Arc<Format>,
    /// This host as a member, if the cluster has no other so far.
    founds: Option<Member>,
    /// Whether no host has ever joined: until one does, this host can be alone.
    is_unknown: bool,
    /// The expected size, if this host has just entered by the cluster secret.
    forming: Option<u32>,
    startup: Startup,
    folder: PathBuf,
    /// Whether this process has told the others that the host leaves for good.
    has_left: AtomicBool,
    /// Parts for taking part in the cluster; `None` once it does.
    rest: Mutex<Option<Rest>>,
    /// The membership thread, once the host takes part.
    members: Arc<OnceLock<MembershipHandle>>,
    /// The membership in a shared store.
    heart: OnceLock<Heart>,
    /// The cluster task and the membership thread, until they are stopped.
    running: Mutex<Option<(tokio::task::JoinHandle<()>, JoinHandle<()>)>>,
    tasks: Mutex<JoinSet<()>>,
    /// Held while this host moves the cluster to a new authority.
    rotation: Arc<tokio::sync::Mutex<()>>,
}

/// Parts for taking part in the cluster.
struct Rest {
    settings: MemberSettings,
    inbox: Inbox,
}

/// The format level that a host can assume before it has asked its peers.
async fn least_level(handle: &Handle, supported: FormatLevel, founds: bool) -> Result<FormatLevel, MemberError> {
    match handle.link() {
        Some(link) => shared::entry::format_level(&**link.store(), supported).await,
        None => Ok(if founds { supported } else { FormatLevel::BASELINE }),
    }
}

impl ClusterMember {
    /// Gets the identity for a cluster (the one that a token names, the host's own, or a new one) and the network's
    /// address. The host takes part in nothing yet.
    #[boxed]
    pub async fn open(settings: MemberSettings, handle: Handle, inbox: Inbox) -> Result<ClusterMember, MemberError> {
        let (data, config, storage) = (&settings.data, &settings.config, &settings.storage);
        let (folder, me) = (data.join(FOLDER), storage.host());
        let supported = config.wire.format_level();
        let in_folder = |error| MemberError::File(folder.clone(), error);
        std::fs::create_dir_all(&folder).map_err(in_folder)?;
        let Entered { identity, met } = match handle.link() {
            Some(link) => shared::entry::enter(data, &**storage, &**link.store(), supported).await?,
            None => enter(data, config, &**storage).await?,
        };
        let authority = Authority::open(&folder)?;
        if read_book(&folder).is_empty() && !identity.hosts.is_empty() {
            keep_book(&folder, identity.hosts.iter().copied()).map_err(in_folder)?;
        }
        // Only the first host of a cluster begins a configuration, and only until it knows others.
        let is_first = identity.origin == Origin::Founded && read_book(&folder).is_empty();
        let founds = is_first.then(|| Member {
            host: me,
            weight: config.weight,
            zone: config.zone.clone(),
        });
        // An elected founder takes part at once: its journal records that it must not stand for election again.
        let is_unknown = founds.is_some() && met.is_none() && !was_cluster_member(data);
        let (forming, startup) = (config.size.filter(|_| met.is_some()), config.startup.clone());
        let peers = read_book(&folder).into_iter().map(|(_, address)| address);
        let advertise = addresses::advertised(config, peers.chain(met.unwrap_or_default()).collect()).await;
        let cluster = identity.cluster;
        let (draw, log) = (u64::from_le_bytes(random()?), storage.clone());
        let quic = Quic::bind(QuicSettings {
            listen: config.listen,
            advertise,
            me,
            incarnation: storage.incarnation(),
            draw,
            durable: Box::new(move || log.durable()),
            identity,
            authority,
            folder: folder.clone(),
            memory: settings.memory,
            wire: config.wire,
            threads: config.threads,
        })?;
        if handle.link().is_none() {
            quic.recall_lives();
        }
        if let Some(secret) = &config.secret {
            quic.accept_secret(secret.clone());
        }
        let least = least_level(&handle, supported, founds.is_some() && !was_cluster_member(data)).await?;
        let format = Format::open(data, (quic.clone(), handle.clone()), supported, least)?;
        Ok(ClusterMember {
            me,
            cluster,
            quic,
            handle,
            format,
            founds,
            is_unknown,
            forming,
            startup,
            folder,
            has_left: AtomicBool::new(false),
            rest: Mutex::new(Some(Rest { settings, inbox })),
            members: Arc::default(),
            heart: OnceLock::new(),
            running: Mutex::default(),
            tasks: Mutex::default(),
            rotation: Arc::default(),
        })
    }

    /// Sets the handler of other hosts' requests. Call it before [`Self::participate`], which dials them.
    pub fn set_handler(&self, answerer: Arc<dyn RpcHandler>) {
        let dispatch = Dispatch {
            me: self.me,
            quic: Arc::downgrade(&self.quic),
            handle: self.handle.clone(),
            members: self.members.clone(),
            answerer,
            runtime: tokio::runtime::Handle::current(),
        };
        self.quic.set_events(Arc::new(dispatch));
    }

    /// Accepts connections of other hosts from now on. Call it once.
    pub fn serve(&self) {
        self.quic.serve();
    }

    /// Returns whether no host has ever joined, so that this host may be alone until one does.
    pub fn is_unknown(&self) -> bool {
        self.is_unknown
    }

    /// Takes part in the cluster from now on, with the state in storage; once.
    pub fn participate(&self) -> Result<(), MemberError> {
        let rest = self.rest.lock().expect("no panic under this lock").take();
        let Some(Rest { settings, inbox }) = rest else {
            return Ok(());
        };
        let MemberSettings {
            data,
            config,
            storage,
            clock,
            load_report,
            memory: _,
        } = settings;
        let seed = u64::from_le_bytes(random()?);
        let start = Start {
            data: &data,
            cluster: self.cluster,
            founds: self.founds.clone(),
            storage: storage.clone(),
            transport: self.quic.clone(),
            wakeups: self.quic.wakeups().clone(),
            clock,
            seed,
            config: &config,
        };
        let cluster_task = handle::open(start, &self.handle, inbox).map_err(|error| match error {
            // The error's text names the file or the thread, and the disk needn't be at fault.
            StorageError::Io(error) => MemberError::System("cannot start this host as a cluster member", error),
            other => MemberError::Storage(other),
        })?;
        let (members, prober) = MembershipHandle::start(membership_thread::MembershipSettings {
            data,
            me: self.me,
            incarnation: storage.incarnation(),
            address: self.quic.advertised(),
            cluster: self.cluster,
            seeds: config.seeds.clone(),
            seed,
            transport: self.quic.clone(),
            cluster_task: self.handle.clone(),
            clock,
            load_report,
        })
        .map_err(|error| MemberError::System("cannot start the membership thread", error))?;
        self.start_heartbeat(&config, storage.incarnation(), self.members.get_or_init(|| members));
        self.spawn("keys", self.keys().keep_up(self.me));
        self.spawn("lives", self.keep_lives());
        self.spawn("format-level", self.format.clone().run());
        *self.running.lock().expect("no panic under this lock") = Some((cluster_task, prober));
        Ok(())
    }

    /// Waits until this host is in a configuration, or has waited too long for one.
    #[boxed]
    pub async fn ready(&self) {
        let limit = Instant::now() + READY_PATIENCE;
        let mut said = Instant::now();
        while Instant::now() < limit {
            if self.startup.is_cancelled() {
                return;
            }
            if self
                .handle
                .config()
                .is_some_and(|config| config.member(self.me).is_some())
            {
                self.meet_members().await;
                return self.format.catch_up().await;
            }
            if said.elapsed() > Duration::from_secs(3) {
                said = Instant::now();
                tracing::info!("waiting to be added to the cluster configuration");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        tracing::warn!("this host is not in the cluster configuration yet; it will serve calls once it is added");
    }

    /// Returns the address that others dial.
    pub fn address(&self) -> SocketAddr {
        self.quic.advertised()
    }

    /// Returns a token with which one host may join for the time `holds`.
    #[boxed]
    pub async fn token(&self, holds: Duration) -> Result<String, String> {
        self.keys().token(holds).await
    }

    /// Moves the cluster to a new authority, to the end, also when the caller has gone. Returns how many hosts have it.
    #[boxed]
    pub async fn rotate(&self) -> Result<usize, String> {
        let one = self.rotation.clone().try_lock_owned();
        let one = one
            .map_err(|_| "a certificate authority rotation is already in progress; wait for it to finish".to_owned())?;
        let (keys, me) = (self.keys(), self.me);
        let (told, rotated) = oneshot::channel();
        self.spawn("rotation", async move {
            // The asker may have gone.
            let _ = told.send(keys.rotate(me).await);
            drop(one);
        });
        rotated
            .await
            .unwrap_or_else(|_| Err("the host is shutting down".to_owned()))
    }

    /// Serves the RPCs about the certificate authority and the format level.
    pub fn register(&self, router: &mut Router) {
        self.keys().register(router);
        self.format.register(router);
    }

    /// Runs a task until it ends or the host stops. A task that panics ends the host.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().expect("no panic under this lock");
        while tasks.try_join_next().is_some() {}
        tasks.spawn(threads::task(name, task));
    }

    fn keys(&self) -> Arc<Keys> {
        let (quic, cluster_task) = (self.quic.clone(), self.handle.clone());
        Arc::new(Keys { quic, cluster_task })
    }

    /// Asks the other hosts to go on without this one.
    pub fn leave(&self) {
        self.has_left.store(true, Ordering::Release);
        self.handle.leave();
        if let Some(members) = self.members.get() {
            members.leave();
        }
        self.resign();
    }

    /// Whether [`ClusterMember::leave`] was called. Only a restart undoes that.
    pub fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Acquire)
    }

    /// Calls a host down at once, because it has reported that it has cut itself off.
    pub fn note_withdrawal(&self, host: HostId) {
        self.members.get().inspect(|members| members.withdrawn(host));
    }

    /// Returns whether another host seems to be there.
    pub(crate) fn answers(&self, host: HostId) -> bool {
        self.seen().is_active(host)
    }

    /// Returns the other hosts as membership sees them.
    fn seen(&self) -> membership::MembershipView {
        self.members.get().map(MembershipHandle::view).unwrap_or_default()
    }

    pub fn config(&self) -> Option<Arc<Config>> {
        self.handle.config()
    }

    pub fn me(&self) -> HostId {
        self.me
    }

    /// Closes the network and ends the threads, after everything that writes. `is_answered`: all questions that this
    /// host took on have answers.
    pub fn stop(&self, is_answered: bool) {
        self.tasks.lock().expect("no panic under this lock").abort_all();
        if let Some(members) = self.members.get() {
            members.stop();
        }
        self.handle.stop();
        if let Some((cluster_task, prober)) = self.running.lock().expect("no panic under this lock").take() {
            // A panic of either has ended the host.
            let _ = self.quic.runtime().block_on(cluster_task);
            let _ = prober.join();
        }
        if let Some(heart) = self.heart.get() {
            self.quic.runtime().block_on(heart.stop());
        }
        self.quic.close(is_answered);
        self.keep_last_lives();
    }
}

impl fmt::Debug for ClusterMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterMember")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}
