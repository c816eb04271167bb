//! The cluster as the rest of the host sees it: requests are commands to the cluster task, answers come back.

mod durability;
mod fences;
mod freeze;
mod health;
mod seal;
mod slots;
mod stalls;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use granary_base::clock::Clock;
use granary_base::threads;
use granary_core::id::{Ballot, GrainId, GrainName, HostId, Lsn, Seq};
use granary_core::message::Token;
use granary_core::time::Time;
use granary_protocol::cluster::recovery::Recovery;
use granary_protocol::cluster::{self as machine, ClusterRecord, Input, Settings};
use granary_protocol::configuration::config::{ClusterId, Config, Member};
use granary_protocol::format_level::FormatLevel;
use granary_protocol::membership::MemberChange;
use granary_protocol::placement::{HealthReports, LoadReport, Policy};
use granary_protocol::replication::messages::CommitHash;
use granary_protocol::routing::{self, ForwardState, RouteRequest};
use granary_protocol::shared::SharedCluster;
use granary_storage::{DurableSink, Storage, StorageError};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::fences::StoredFences;
pub use self::freeze::Frozen;
use self::stalls::Stalls;
use super::backend::{Backend, Replicated};
use super::commands::{
    ActivationListener, ClusterCommand, Counts, Edit, Edited, OpenError, Opened, Route, StoreEvent, TaskStatus,
};
use super::config::ClusterConfig;
use super::persistence::copies::stored_of;
use super::persistence::files;
use super::persistence::files::Files;
use super::persistence::journal;
use super::persistence::journal::Journal;
use super::persistence::reader::Reader;
use super::shared::backend::Shared;
use super::shared::link::Link;
use super::task::{self, ClusterTask, Codec};
use super::transport::quic::Held;
use super::transport::{self, CallError, Transport};
use super::wakeups::Wakeups;

/// How many frames from peers may wait for the cluster task. Further ones are dropped, and a sender that wants an
/// answer sends again.
const FRAMES_MOST: usize = 4096;
/// How many bytes of records may wait for the journal's disk. Beyond that frames are dropped, since most records come
/// of frames.
const JOURNAL_BYTES_MOST: u64 = 64 << 20;
/// The folder for all that is kept besides commits.
pub(crate) const FOLDER: &str = "cluster";
/// Settings and parts of the cluster task.
pub(crate) struct Start<'a> {
    pub(crate) data: &'a Path,
    pub(crate) cluster: ClusterId,
    /// This host as a member, when it founds the cluster; `None` when it joins, or is a member already.
    pub(crate) founds: Option<Member>,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) transport: Arc<dyn Transport>,
    /// The runtimes of the network's thread and of the workers.
    pub(crate) wakeups: Arc<Wakeups>,
    pub(crate) clock: Clock,
    pub(crate) seed: u64,
    /// The address and times that an operator sets.
    pub(crate) config: &'a ClusterConfig,
}

/// The commands on their way to a cluster task that isn't open yet.
pub struct Inbox(UnboundedReceiver<ClusterCommand>);

/// Sends commands to the cluster task. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    commands: UnboundedSender<ClusterCommand>,
    /// The driver, for a look into its routes between two rounds.
    driver: Arc<OnceLock<Weak<Mutex<ClusterTask>>>>,
    counts: Arc<Counts>,
    /// The last token that was drawn for a route.
    tokens: Arc<AtomicU64>,
    config: Arc<Mutex<Option<Arc<Config>>>>,
    others: Arc<Mutex<Arc<BTreeSet<HostId>>>>,
    health: Arc<Mutex<HealthReports>>,
    stalls: Arc<Mutex<Stalls>>,
    format_level: Arc<AtomicU8>,
    fences: Arc<OnceLock<StoredFences>>,
    transport: Arc<OnceLock<Arc<dyn Transport>>>,
    /// The network's runtime, which may have other threads than the cluster task.
    net: Arc<OnceLock<tokio::runtime::Handle>>,
    link: Option<Arc<Link>>,
}

/// Returns a handle whose commands wait until the cluster task is opened.
pub fn channel_to_task() -> (Handle, Inbox) {
    let (commands, inbox) = unbounded_channel();
    let handle = Handle {
        commands,
        driver: Arc::default(),
        counts: Arc::default(),
        tokens: Arc::default(),
        config: Arc::default(),
        others: Arc::default(),
        health: Arc::default(),
        stalls: Arc::default(),
        format_level: Arc::new(AtomicU8::new(FormatLevel::BASELINE.0)),
        fences: Arc::default(),
        transport: Arc::default(),
        net: Arc::default(),
        link: None,
    };
    (handle, Inbox(inbox))
}

/// Starts the cluster task.
pub(crate) fn open(start: Start<'_>, handle: &Handle, inbox: Inbox) -> Result<JoinHandle<()>, StorageError> {
    let (now, fences) = (start.clock.time(), StoredFences::open(start.data.join(FOLDER))?);
    let (backend, founds): (Box<dyn Backend>, _) = match handle.link() {
        Some(link) => {
            let shared = Shared {
                machine: SharedCluster::new(start.storage.host(), start.seed),
                link: link.clone(),
                local: start.storage.clone(),
                commands: handle.commands.clone(),
                runtime: start.wakeups.cluster().clone(),
                proposals: Vec::new(),
                gathers_until: None,
            };
            (Box::new(shared), None)
        }
        None => recover(&start, handle, now)?,
    };
    let Start {
        storage,
        transport,
        wakeups,
        clock,
        ..
    } = start;
    let reader = Reader::start(storage.clone(), handle.commands.clone())?;
    let codec = Codec::start(&transport, handle.commands.clone())?;
    handle.transport.get_or_init(|| transport.clone());
    handle.net.get_or_init(|| wakeups.net().clone());
    let (agreed, counts) = (handle.config.clone(), handle.counts.clone());
    let fences = handle.fences.get_or_init(|| fences).get().clone();
    let mut cluster_task = ClusterTask::new(backend, (storage, reader, codec), transport, clock, agreed, counts);
    cluster_task.step(now, Input::Start { founds });
    cluster_task.step(now, Input::RowFences(fences));
    let driver = Arc::new(Mutex::new(cluster_task));
    handle.driver.get_or_init(|| Arc::downgrade(&driver));
    let run = ClusterTask::run(driver, inbox.0, wakeups.clone());
    Ok(wakeups.cluster().spawn(threads::task("cluster", run)))
}

/// Replays what the host has on its disk. Also returns the host as a member, if it is still to found its cluster.
fn recover(start: &Start<'_>, handle: &Handle, now: Time) -> Result<(Box<dyn Backend>, Option<Member>), StorageError> {
    let (storage, config) = (start.storage.clone(), start.config);
    let mut settings = Settings::new(storage.host(), storage.incarnation(), start.cluster, start.seed);
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    settings.chain.down_nanos = nanos(config.remove_after);
    settings.chain.join_nanos = nanos(config.join_after);
    settings.share = config.share();
    let mut recovery = Recovery::new(settings, storage.durable());
    let last_seal = handle.counts.last_seal.clone();
    let journal = open_journal(start.data, handle, &mut |record| {
        files::note_seal(&last_seal, &record);
        recovery.journal(now, record);
    })?;
    storage.each(&mut |name, head| recovery.stored(&name, files::accepted(&head)))?;
    let founds = start.founds.clone().filter(|_| !recovery.is_member());
    let mut files = Files {
        storage,
        journal,
        journal_steps: handle.counts.journal_steps.clone(),
        last_seal,
    };
    let cluster = recovery.finish(now, founds.is_some(), &mut files);
    let cluster = cluster.map_err(|missing| StorageError::Corrupt(missing.to_string()))?;
    let commands = handle.commands.clone();
    files.storage.damage().listen(move |grain, is_damaged| {
        // The cluster task may have closed.
        let _ = commands.send(ClusterCommand::Tell(Input::Damaged {
            grain: grain.id(),
            is_damaged,
        }));
    });
    Ok((Box::new(Replicated { cluster, files }), founds))
}

/// Opens the journal and hands each of its records to `visit`.
fn open_journal(data: &Path, handle: &Handle, visit: &mut dyn FnMut(ClusterRecord)) -> Result<Journal, StorageError> {
    let (told, steps) = (handle.commands.clone(), handle.counts.journal_steps.clone());
    let dir = data.join(FOLDER);
    Journal::open(
        &dir,
        &mut |record| journal::decode(&dir, record).map(&mut *visit),
        move |marks| {
            steps.fetch_add(1, Ordering::Relaxed);
            // The cluster task may have closed.
            let _ = told.send(ClusterCommand::Tell(Input::Journaled(marks.to_vec())));
        },
        |why| {
            tracing::error!(why, "cluster journal failed; exiting");
            threads::exit_on_fault();
        },
    )
    .map_err(|error| in_journal(data, error))
}

/// Adds the journal's path to a bare error of the system.
fn in_journal(data: &Path, error: StorageError) -> StorageError {
    let path = data.join(FOLDER).join(journal::NAME);
    match error {
        StorageError::Io(error) if !error.to_string().contains(&*path.to_string_lossy()) => {
            StorageError::Io(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
        }
        other => other,
    }
}

impl Handle {
    pub(crate) fn store_event(&self, event: StoreEvent) {
        self.send(ClusterCommand::Store(event));
    }

    /// Hands a peer's frame on, or drops it when too much waits.
    pub(super) fn frame(&self, from: HostId, frame: Bytes, held: Held) {
        if self.is_withdrawn() {
            return;
        }
        let counts = &self.counts;
        let is_behind = counts.journal_bytes.load(Ordering::Relaxed) > JOURNAL_BYTES_MOST;
        let waiting = counts.frames.fetch_add(1, Ordering::Relaxed);
        if waiting < FRAMES_MOST && !is_behind {
            self.send(task::receive(from, frame, held, waiting));
        } else {
            counts.frames.fetch_sub(1, Ordering::Relaxed);
            counts.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the counters of the cluster task's backlog.
    pub(super) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Counts this host's activations. A closed one counts until a quorum has accepted its last commits.
    pub(crate) fn activations(&self) -> usize {
        self.counts.activations.load(Ordering::Acquire)
    }

    /// Notes that membership sees a host otherwise.
    pub(crate) fn seen(&self, change: MemberChange) {
        {
            let mut others = self.others.lock().expect("no panic under this lock");
            let (host, others) = (change.now.host, Arc::make_mut(&mut others));
            if change.now.status.is_active() {
                others.insert(host);
            } else {
                others.remove(&host);
            }
        }
        self.tell(Input::Seen(change));
    }

    /// Returns other hosts that seem to be there.
    pub fn others(&self) -> Arc<BTreeSet<HostId>> {
        self.others.lock().expect("no panic under this lock").clone()
    }

    /// Returns the members of the configuration, alive or not.
    pub fn members(&self) -> BTreeSet<HostId> {
        let config = self.config();
        let members = config.iter().flat_map(|config| &config.members);
        members.map(|member| member.host).collect()
    }

    /// Gives the cluster task this host's load report.
    pub(crate) fn report_load(&self, load_report: LoadReport) {
        self.tell(Input::Load(load_report));
    }

    /// Opens an activation of the grain on this host, as [`Input::Open`] describes.
    pub async fn open(
        &self,
        name: &GrainName,
        may_speculate: bool,
        listener: Arc<dyn ActivationListener>,
    ) -> Result<Opened, OpenError> {
        let (reply, answer) = oneshot::channel();
        let (grain, name) = (name.id(), name.clone());
        self.send(ClusterCommand::Open {
            name,
            may_speculate,
            listener,
            reply,
        });
        let machine::Opened {
            ballot,
            head,
            state,
            is_speculative,
        } = answer.await.unwrap_or(Err(OpenError::Over))?;
        // Decoded by the caller, because a large state would stall the network thread.
        let Ok(state) = state.as_ref().map(stored_of).transpose() else {
            self.close(grain, None);
            return Err(OpenError::Unreadable);
        };
        Ok(Opened {
            ballot,
            head,
            state,
            is_speculative,
        })
    }

    /// See [`Input::Verify`].
    pub fn verify(&self, grain: GrainId) {
        self.tell(Input::Verify(grain));
    }

    /// Returns whether loading `grain` gives the state after the commit `last`, which may still have been in flight.
    pub async fn has(&self, grain: GrainId, last: CommitHash) -> bool {
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Reload { grain, last, reply });
        answer.await.unwrap_or(false)
    }

    /// Waits until a quorum has said that there is no commit after `sees`. Returns false when the activation that has
    /// served the read, under the ballot `by`, is over.
    pub async fn read(&self, grain: GrainId, by: Ballot, sees: Seq) -> bool {
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Read { grain, by, sees, reply });
        answer.await.unwrap_or(false)
    }

    /// Ends an activation of this host. If `to` names a host, that one takes the grain over.
    pub fn close(&self, grain: GrainId, to: Option<HostId>) {
        self.tell(Input::Close { grain, to });
    }

    /// Returns where a request goes; dropping the future withdraws the question.
    pub async fn route(
        &self,
        grain: GrainId,
        policy: Policy,
        from: Option<HostId>,
        mut forward_state: ForwardState,
    ) -> Route {
        // If only the direct link broke, the grain is still there. Telling the directory otherwise would send calls
        // to a host that cannot take the grain, until its grant expires.
        let is_relayed = |host: &mut HostId| self.transport().is_ok_and(|transport| transport.is_relayed(*host));
        forward_state.tried.take_if(is_relayed);
        let is_new = from.is_none() && forward_state == ForwardState::default();
        if is_new && let Some(route) = self.forward_cached(grain) {
            return route;
        }
        let token = Token(self.tokens.fetch_add(1, Ordering::Relaxed) + 1);
        let (reply, answer) = oneshot::channel();
        let request = RouteRequest {
            token,
            grain,
            policy,
            from,
            forward_state,
        };
        self.send(ClusterCommand::Route { request, reply });
        let mut waits = Waits(Some((self, grain, token)));
        let route = answer.await;
        waits.0 = None;
        route.unwrap_or(Route::Closed)
    }

    /// Looks into routing's cache without waking the cluster task. In the middle of a round the task is awake anyway,
    /// and is asked by a command.
    fn forward_cached(&self, grain: GrainId) -> Option<Route> {
        self.driver.get()?.upgrade()?.try_lock().ok()?.forward_cached(grain)
    }

    /// Tells routing under which ballot a grain has answered.
    pub fn learned(&self, grain: GrainId, ballot: Ballot) {
        self.tell(Input::Route(routing::Input::Learned { grain, ballot }));
    }

    /// Tells routing that a grain of this host is now active elsewhere. Requests that still come here go there, and
    /// their senders are told.
    pub fn record_handover(&self, grain: GrainId, to: Ballot) {
        self.tell(Input::Route(routing::Input::Handed { grain, to }));
    }

    /// Changes a table by agreement of its replicas. On [`Edited::Again`] the caller asks again.
    pub async fn edit(&self, table: GrainId, edit: Edit) -> Edited {
        if let Some(link) = self.link() {
            return link.edit(table, edit).await;
        }
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Edit { table, edit, reply });
        answer.await.unwrap_or(Edited::Again)
    }

    /// Sends a request that must not run twice to another host, once.
    pub async fn call(&self, to: HostId, request: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        self.transport()?.call(to, request, timeout).await
    }

    /// Asks another host a question that may be answered twice.
    pub async fn request_bytes(&self, to: HostId, question: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        transport::ask(self.transport()?, to, question, timeout).await
    }

    /// Returns whether this host has an open connection to `host`.
    pub(crate) fn is_connected(&self, host: HostId) -> bool {
        self.transport
            .get()
            .is_some_and(|transport| transport.is_connected(host))
    }

    fn transport(&self) -> Result<&dyn Transport, CallError> {
        let transport = self.transport.get().map(|transport| &**transport);
        transport.ok_or_else(|| CallError::NotSent("this host has not joined its cluster yet".to_owned()))
    }

    /// Returns the configuration that is in force here.
    pub fn config(&self) -> Option<Arc<Config>> {
        self.config.lock().expect("no panic under this lock").clone()
    }

    /// Returns the cluster's format level. It never falls, but another host may know of a raise slightly earlier.
    pub fn format_level(&self) -> FormatLevel {
        FormatLevel(self.format_level.load(Ordering::Acquire))
    }

    pub(crate) fn set_format_level(&self, level: FormatLevel) {
        self.format_level.store(level.0, Ordering::Release);
    }

    /// Returns whether the cluster task takes a command within `timeout`, and the network runs a task.
    pub async fn is_responsive(&self, timeout: Duration) -> bool {
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Ping(reply));
        let both = async {
            answer.await.ok()?;
            self.net.get()?.spawn(async {}).await.ok()
        };
        tokio::time::timeout(timeout, both).await.is_ok_and(|it| it.is_some())
    }

    /// Returns the cluster task's status, unless the task doesn't answer in time.
    pub(crate) async fn view(&self, timeout: Duration) -> Option<TaskStatus> {
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Look(reply));
        tokio::time::timeout(timeout, answer).await.ok()?.ok()
    }

    /// Returns the members' fresh load reports; none when the cluster task doesn't answer in time.
    pub async fn load_reports(&self, timeout: Duration) -> Vec<(HostId, LoadReport)> {
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Loads(reply));
        let answer = tokio::time::timeout(timeout, answer).await;
        answer.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Stops the cluster task, when all else has stopped.
    pub(crate) fn stop(&self) {
        self.send(ClusterCommand::Stop);
    }

    fn tell(&self, input: Input) {
        self.send(ClusterCommand::Tell(input));
    }

    fn send(&self, command: ClusterCommand) {
        // A stopped cluster task answers nobody, and waiting callers see that.
        let _ = self.commands.send(command);
    }
}

/// A request that waits for its route.
struct Waits<'a>(Option<(&'a Handle, GrainId, Token)>);

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        if let Some((handle, grain, token)) = self.0 {
            handle.send(ClusterCommand::Withdraw { grain, token });
        }
    }
}

impl DurableSink for Handle {
    fn durable(&self, _: Lsn) {
        self.send(ClusterCommand::Durable);
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_host_whose_network_thread_is_stuck_is_not_responsive() {
        let stuck = tokio::runtime::Builder::new_current_thread().build().unwrap();
        for (net, is_responsive) in [(&tokio::runtime::Handle::current(), true), (stuck.handle(), false)] {
            let (handle, Inbox(mut inbox)) = channel_to_task();
            handle.net.get_or_init(|| net.clone());
            tokio::spawn(async move {
                while let Some(ClusterCommand::Ping(reply)) = inbox.recv().await {
                    reply.send(()).unwrap();
                }
            });
            assert_eq!(handle.is_responsive(Duration::from_secs(1)).await, is_responsive);
        }
        stuck.shutdown_background();
    }
}
