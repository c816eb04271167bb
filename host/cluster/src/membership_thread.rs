//! The thread that probes the other hosts, and reports this host's load twice a second.
//!
//! Membership has a thread of its own. On a host whose processors are all busy, a prober that waits for its turn would
//! call healthy hosts dead. For the same reason the thread never waits for a disk.
//!
//! **Not here:** which host is called dead, and when (`granary_protocol::membership`).

mod book;
mod seeds;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use granary_base::clock::Clock;
use granary_base::threads;
use granary_core::id::HostId;
use granary_core::time::Time;
use granary_protocol::configuration::config::{ClusterId, ConfigNumber};
use granary_protocol::membership::{
    Identity, Input, MemberChange, MemberStatus, Membership, MembershipView, Output, Settings,
};
use granary_protocol::placement::LoadReport;

use self::book::Book;
pub(super) use self::book::{keep_book, read_book};
use self::seeds::Seeds;
use super::error::disowned;
use super::handle::{FOLDER, Handle};
use super::transport::Transport;

/// Time between two load reports.
const BEAT: Duration = Duration::from_nanos(granary_protocol::fanout::ROUND_NANOS);
/// A round of the cluster task that lasts longer counts as a failure of this host.
const BLOCKED_NANOS: u64 = 1_000_000_000;
/// How many datagrams may wait for the thread; further ones are lost, as on any network.
const WAITING_MOST: usize = 4096;
/// How many addresses from the previous run serve as seeds. Stops a long address book from causing a storm of dials.
const FORMER_ADDRESSES_MOST: usize = 64;

/// Commands that the membership thread takes.
enum MembershipCommand {
    Datagram { from: HostId, datagram: Bytes },
    Introduced { host: HostId, address: SocketAddr },
    PortClosed(HostId),
    Withdrawn(HostId),
    Load,
    Leave,
    Part,
    Stop,
}

/// Settings of the membership thread.
pub(crate) struct MembershipSettings {
    pub(crate) data: PathBuf,
    pub(crate) me: HostId,
    pub(crate) incarnation: u32,
    pub(crate) address: SocketAddr,
    pub(crate) cluster: ClusterId,
    pub(crate) seeds: Vec<String>,
    pub(crate) seed: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) cluster_task: Handle,
    pub(crate) clock: Clock,
    /// Measures this host's load.
    pub(crate) load_report: Box<dyn Fn() -> LoadReport + Send>,
}

/// Sends commands to the membership thread. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MembershipHandle {
    told: Sender<MembershipCommand>,
    waiting: Arc<AtomicUsize>,
    view: Arc<Mutex<MembershipView>>,
    has_parted: Arc<AtomicBool>,
}

impl MembershipHandle {
    /// Starts the membership thread. Its file is written by threads of the runtime in which this is called.
    pub(crate) fn start(start: MembershipSettings) -> std::io::Result<(MembershipHandle, JoinHandle<()>)> {
        let (told, orders) = channel();
        let members = MembershipHandle {
            told,
            waiting: Arc::default(),
            view: Arc::default(),
            has_parted: Arc::default(),
        };
        let (shared, runtime) = (members.clone(), tokio::runtime::Handle::current());
        let thread = threads::start("members", move || {
            let seeds = Seeds::new(start.transport.clone(), runtime.clone());
            let book = Book::open(start.data.join(FOLDER), runtime);
            MembershipThread::new(start, book, seeds, shared).run(&orders);
        })?;
        Ok((members, thread))
    }

    /// Hands a datagram on, or drops it when too many wait.
    pub(crate) fn datagram(&self, from: HostId, datagram: Bytes) {
        if self.waiting.fetch_add(1, Ordering::Relaxed) < WAITING_MOST {
            self.tell(MembershipCommand::Datagram { from, datagram });
        } else {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Notes that a host was found at an address.
    pub(crate) fn introduced(&self, host: HostId, address: SocketAddr) {
        self.tell(MembershipCommand::Introduced { host, address });
    }

    /// Notes that nothing listens at a host's address.
    pub(crate) fn port_closed(&self, host: HostId) {
        self.tell(MembershipCommand::PortClosed(host));
    }

    /// Notes that a host has cut itself off.
    pub(crate) fn withdrawn(&self, host: HostId) {
        self.tell(MembershipCommand::Withdrawn(host));
    }

    /// Sends this host's load report to the others at once.
    pub(crate) fn report_load(&self) {
        self.tell(MembershipCommand::Load);
    }

    /// Tells the others that this host leaves for good.
    pub(crate) fn leave(&self) {
        self.tell(MembershipCommand::Leave);
    }

    /// Tells the others that this process ends.
    pub(crate) fn part(&self) {
        self.tell(MembershipCommand::Part);
    }

    /// Returns whether the others know that this host, or its process, goes.
    pub(crate) fn has_parted(&self) -> bool {
        self.has_parted.load(Ordering::Acquire)
    }

    /// Returns the other hosts as membership sees them.
    pub(crate) fn view(&self) -> MembershipView {
        self.view.lock().expect("no panic under this lock").clone()
    }

    /// Stops the membership thread.
    pub(crate) fn stop(&self) {
        self.tell(MembershipCommand::Stop);
    }

    fn tell(&self, told: MembershipCommand) {
        // A thread that has ended hears nothing, and nobody waits for it.
        let _ = self.told.send(told);
    }
}

/// State of the membership thread.
struct MembershipThread {
    machine: Membership,
    shared: MembershipHandle,
    transport: Arc<dyn Transport>,
    cluster_task: Handle,
    clock: Clock,
    load_report: Box<dyn Fn() -> LoadReport + Send>,
    load_report_at: Time,
    /// The cluster task's count of rounds, and since when it has been that.
    round: (u64, Time),
    configured: ConfigNumber,
    book: Book,
    seeds: Seeds,
}

impl MembershipThread {
    fn new(start: MembershipSettings, book: Book, seeds: Seeds, shared: MembershipHandle) -> MembershipThread {
        let identity = Identity::new(start.me, start.incarnation, start.address);
        // A peer is dialled by its ID, which fails if another host has taken its address. A seed accepts any member, so
        // hosts that have swapped addresses meet there. That is why the book also has this host's own former address.
        let former = book.hosts().into_iter().map(|(_, address)| address.to_string());
        let mut names: Vec<String> = former.take(FORMER_ADDRESSES_MOST).chain(start.seeds).collect();
        names.sort_unstable();
        names.dedup();
        let settings = Settings {
            seeds: names,
            ..Settings::default()
        };
        let now = start.clock.time();
        let machine = Membership::new(now, identity, &start.cluster.0, settings, start.seed);
        let mut prober = MembershipThread {
            machine,
            shared,
            transport: start.transport,
            cluster_task: start.cluster_task,
            clock: start.clock,
            load_report: start.load_report,
            load_report_at: now,
            round: (0, now),
            configured: ConfigNumber(0),
            book,
            seeds,
        };
        for (host, address) in prober.book.hosts() {
            if host != start.me {
                prober.transport.learn(host, address);
                prober.step(Input::Introduced { host, address });
            }
        }
        prober
    }

    fn run(mut self, orders: &Receiver<MembershipCommand>) {
        loop {
            let now = self.clock.time();
            let due = self
                .machine
                .deadline()
                .map_or(self.load_report_at, |at| at.min(self.load_report_at));
            match orders.recv_timeout(Duration::from_nanos(due.nanos_since(now))) {
                Ok(MembershipCommand::Datagram { from, datagram }) => {
                    self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
                    let datagram = datagram.to_vec();
                    self.step(Input::Received { from, datagram });
                }
                Ok(MembershipCommand::Introduced { host, address }) => self.step(Input::Introduced { host, address }),
                Ok(MembershipCommand::PortClosed(host)) => self.port_closed(host),
                Ok(MembershipCommand::Withdrawn(host)) => self.withdrawn(host),
                Ok(MembershipCommand::Load) => self.load_report_at = self.clock.time(),
                Ok(MembershipCommand::Leave) => self.step(Input::Leave),
                Ok(MembershipCommand::Part) => self.step(Input::Stop),
                Ok(MembershipCommand::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = self.clock.time();
            if self.machine.deadline().is_some_and(|at| at <= now) {
                self.step(Input::Wake);
            }
            if self.load_report_at <= now {
                self.load_report_at = now.plus_nanos(BEAT.as_nanos() as u64);
                self.cluster_task.report_load((self.load_report)());
                self.configure();
                self.write_book();
            }
        }
    }

    fn port_closed(&mut self, host: HostId) {
        tracing::info!(%host, "a silent host's cluster port is closed, so its process has ended");
        self.step(Input::PortClosed(host));
        // This host may have heard of the death without the suspicion.
        if self.machine.view().status(host) == Some(MemberStatus::Down) {
            self.transport.abandon(host);
        }
    }

    fn withdrawn(&mut self, host: HostId) {
        if self.machine.view().is_active(host) {
            tracing::warn!(%host, "a stalled host has withdrawn from the cluster");
            self.step(Input::Withdrawn(host));
            // The calls that wait there would only time out.
            self.transport.abandon(host);
        }
    }

    /// While this host `is_blocked`, it ignores responses and so suspects everybody.
    fn changed(&mut self, change: MemberChange, is_blocked: bool) {
        let (host, address, was) = (change.now.host, change.now.address, change.was.map(|was| was.status));
        tracing::info!(%host, %address, standing = ?change.now.status, "host status changed");
        *self.shared.view.lock().expect("no panic under this lock") = self.machine.view().clone();
        self.cluster_task.seen(change);
        if change.now.status.is_active() {
            self.note_peer(host, address);
        } else if !is_blocked && (was, change.now.status) == (Some(MemberStatus::Suspect), MemberStatus::Down) {
            // It has responded to nobody, so its RPCs would only keep their callers from its successors.
            self.transport.abandon(host);
        } else {
            // A host that stops gracefully is also down, but still completes its RPCs.
            self.transport.declared_dead(host);
        }
        let was_active = was.is_some_and(MemberStatus::is_active);
        if was_active && matches!(change.now.status, MemberStatus::Suspect | MemberStatus::Down) {
            self.transport.check_port(host);
        }
    }

    /// Tells membership which hosts have to be there, by the configuration.
    fn configure(&mut self) {
        if let Some(config) = self.cluster_task.config().filter(|config| config.n > self.configured) {
            self.configured = config.n;
            let members = config.members.iter().map(|member| member.host).collect();
            self.step(Input::Configured(members));
        }
    }

    /// On a thread of its own, a blocked cluster task leaves the network running. The host must fall silent nonetheless,
    /// or its peers would not take its grains over.
    fn is_cluster_task_blocked(&mut self) -> bool {
        let (now, edges) = (self.clock.time(), &self.cluster_task.counts().round_edges);
        let edges = edges.load(Ordering::Relaxed);
        if edges != self.round.0 {
            self.round = (edges, now);
        }
        edges % 2 == 1 && now.nanos_since(self.round.1) > BLOCKED_NANOS
    }

    fn step(&mut self, input: Input) {
        let mut out = Vec::new();
        let is_blocked = self.is_cluster_task_blocked() || self.cluster_task.is_withdrawn();
        if is_blocked && matches!(input, Input::Received { .. }) {
            return;
        }
        self.machine.handle(self.clock.time(), input, &mut out);
        for output in out {
            match output {
                Output::Send { .. } if is_blocked => {}
                Output::Send { to, address, datagram } => {
                    self.transport.learn(to, address);
                    self.transport.datagram(to, datagram.into());
                }
                Output::Dial { seed } => {
                    let peers = self.machine.view().active().map(|peer| peer.address);
                    let known = peers.chain([self.machine.identity().address]).collect();
                    self.seeds.dial(seed, known);
                }
                Output::Changed(change) => self.changed(change, is_blocked),
                Output::Renewed { renewal } => {
                    tracing::warn!(renewal, "other hosts had declared this host dead");
                }
                Output::Superseded { by } => disowned(
                    &format!(
                        "a later incarnation ({by}) of this host exists, so its data directory was copied; use the newest \
                     directory, or wipe this one and rejoin with --join"
                    ),
                    true,
                ),
                Output::Refused { from, reason } => tracing::warn!(%from, %reason, "dropped a datagram"),
                Output::Gone => {
                    tracing::info!("notified the other hosts that this host is leaving");
                    self.shared.has_parted.store(true, Ordering::Release);
                }
            }
        }
    }

    fn note_peer(&mut self, host: HostId, address: SocketAddr) {
        // This host's former address is kept until it has found a peer. A book without peers stays empty, which marks a
        // founder that nobody has joined.
        let me = self.machine.identity();
        self.book.note(me.host, me.address);
        if self.book.note(host, address) {
            self.transport.learn(host, address);
        }
        self.write_book();
    }

    fn write_book(&mut self) {
        let me = self.machine.identity().host;
        self.book.write(|host| host == me || self.machine.needs(host));
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::OnceLock;
    use std::time::Instant;

    use super::*;
    use crate::handle::channel_to_task;
    use crate::transport::{CallError, RpcFuture};

    const PATIENCE: Duration = Duration::from_secs(30);

    fn host(n: u8) -> HostId {
        HostId([n; 16])
    }

    fn address(n: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, n], 7778))
    }

    /// Carries one host's datagrams to the only other one.
    struct Wire {
        from: HostId,
        to: Arc<Route>,
    }

    /// The way to a host.
    #[derive(Default)]
    struct Route {
        host: OnceLock<MembershipHandle>,
        is_abandoned: AtomicBool,
    }

    impl Transport for Wire {
        fn send(&self, _: HostId, _: Bytes) {}

        fn send_bulk(&self, _: HostId, _: Bytes) {}

        fn datagram(&self, _: HostId, datagram: Bytes) {
            if let Some(to) = self.to.host.get() {
                to.datagram(self.from, datagram);
            }
        }

        fn learn(&self, _: HostId, _: SocketAddr) {}

        fn dial(&self, _: SocketAddr) {}

        fn abandon(&self, _: HostId) {
            self.to.is_abandoned.store(true, Ordering::Relaxed);
        }

        fn call(&self, _: HostId, _: Bytes, _: Duration) -> RpcFuture {
            Box::pin(async { Err(CallError::NotSent("no calls here".to_owned())) })
        }
    }

    /// The directory of a host that finds the other one in its book.
    fn data(n: u8) -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join(FOLDER);
        std::fs::create_dir(&folder).unwrap();
        keep_book(&folder, [(host(3 - n), address(9))].into_iter()).unwrap();
        data
    }

    fn start(n: u8, data: &std::path::Path, other: &Arc<Route>, cluster_task: Handle) -> MembershipHandle {
        let started = MembershipHandle::start(MembershipSettings {
            data: data.to_owned(),
            me: host(n),
            incarnation: 1,
            address: address(n),
            cluster: ClusterId([7; 16]),
            seeds: Vec::new(),
            seed: n.into(),
            transport: Arc::new(Wire {
                from: host(n),
                to: other.clone(),
            }),
            cluster_task,
            clock: Clock::start(),
            load_report: Box::new(LoadReport::default),
        });
        started.unwrap().0
    }

    async fn until(what: &str, holds: impl Fn() -> bool) {
        let begun = Instant::now();
        while !holds() {
            assert!(begun.elapsed() < PATIENCE, "{what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn a_disk_that_stands_still_does_not_hold_up_the_prober() {
        let folders = [1, 2].map(data);
        for folder in &folders {
            // The thread that rewrites the file blocks until somebody reads this pipe.
            let pipe = folder.path().join(FOLDER).join("hosts.new");
            assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
        }
        let routes: [Arc<Route>; 2] = Default::default();
        let (a, b) = (
            start(1, folders[0].path(), &routes[1], channel_to_task().0),
            start(2, folders[1].path(), &routes[0], channel_to_task().0),
        );
        assert!(routes[0].host.set(a.clone()).is_ok() && routes[1].host.set(b.clone()).is_ok());
        // The other host's address isn't the one in the book, so the book is written.
        until("they see each other", || {
            a.view().is_active(host(2)) && b.view().is_active(host(1))
        })
        .await;
        a.part();
        until("it says good-bye", || a.has_parted()).await;
        [a, b].iter().for_each(MembershipHandle::stop);
        for folder in &folders {
            let written = std::fs::read_to_string(folder.path().join(FOLDER).join("hosts.new"));
            assert!(written.unwrap().contains("7778"));
        }
    }

    #[tokio::test]
    async fn a_host_counts_as_dead_while_its_cluster_task_is_blocked() {
        let folders = [1, 2].map(data);
        let (routes, cluster_task): ([Arc<Route>; 2], _) = (Default::default(), channel_to_task().0);
        let a = start(1, folders[0].path(), &routes[1], cluster_task.clone());
        let b = start(2, folders[1].path(), &routes[0], channel_to_task().0);
        assert!(routes[0].host.set(a.clone()).is_ok() && routes[1].host.set(b.clone()).is_ok());
        until("it is seen", || b.view().is_active(host(1))).await;
        cluster_task.counts().round_edges.fetch_add(1, Ordering::Relaxed);
        until("it is declared dead", || !b.view().is_active(host(1))).await;
        until("the RPCs to it end", || routes[0].is_abandoned.load(Ordering::Relaxed)).await;
        until("it has heard nobody", || !a.view().is_active(host(2))).await;
        assert!(!routes[1].is_abandoned.load(Ordering::Relaxed), "its own RPCs go on");
        cluster_task.counts().round_edges.fetch_add(1, Ordering::Relaxed);
        until("it is back", || b.view().is_active(host(1))).await;
        [a, b].iter().for_each(MembershipHandle::stop);
    }
}
