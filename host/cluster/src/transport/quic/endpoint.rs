//! This host's UDP socket, and what goes out by it.

use std::fmt;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use granary_base::clock::{wall, wall_millis};
use granary_base::threads;
use granary_core::id::{HostId, Lsn};
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::format_level::FormatLevel;
use quinn::udp::UdpSocketState;
use quinn::{Connecting, Connection, Endpoint, EndpointConfig, VarInt};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::allowance::Allowance;
use super::authority::Authority;
use super::batch;
use super::certificates::renew;
use super::desk::Desk;
use super::events::Events;
use super::files::AuthorityError;
use super::identity::Identity;
use super::incoming::{Refusals, accept};
use super::incompatible::incompatible_release;
use super::known::Known;
use super::lane::Lane;
use super::message::ANSWERED;
use super::names::{cluster_name, host_name};
use super::peer_connection::PeerConnection;
use super::peers::Peers;
use super::relay::{Relay, report_links};
use super::runtime::{BatchingRuntime, start_threads};
use super::send_budget::Outgoing;
use super::strangers::Strangers;
use super::tls::{Credentials, host_of};
use super::token::JoinToken;
use super::token_book::TokenBook;
use super::traffic;
use super::traffic::Traffic;
use super::watchdog::Watchdog;
use super::{HeldBytes, Quic, Shown};
use crate::transport::{CallError, PayloadId, RpcFuture, Transport};
use crate::wakeups::Wakeups;
use crate::wire::WireVersion;

/// Requested size of the socket's receive buffer; the kernel caps it at `net.core.rmem_max`. A large transfer overflows
/// the default of about 200 KiB, and probes are then dropped with it.
const RECEIVE_BUFFER: usize = 4 << 20;
/// How long it may take to find out which host is at an address.
const SEED_PATIENCE: Duration = Duration::from_secs(3);
/// How long it may take at most to tell all peers that this host stops.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// How long it may take to tell those behind relays, before the hops are closed.
const LAST_WORDS_RELAYED: Duration = Duration::from_millis(250);
/// Pause between looks at whether they are told.
const LAST_WORDS_LOOK: Duration = Duration::from_micros(200);

/// Settings with which the network starts.
pub(crate) struct QuicSettings {
    /// The address to listen at; port 0 takes a free one.
    pub(crate) listen: SocketAddr,
    /// The address that others dial, if it isn't `listen`.
    pub(crate) advertise: Option<SocketAddr>,
    pub(crate) me: HostId,
    /// Number of this start of the host.
    pub(crate) incarnation: u32,
    /// Random number, drawn for this start.
    pub(crate) draw: u64,
    /// Returns up to where this host's log is durable.
    pub(crate) durable: Box<dyn Fn() -> Lsn + Send + Sync>,
    pub(crate) identity: Identity,
    /// The cluster's authority, on hosts that let others in.
    pub(crate) authority: Option<Authority>,
    /// The cluster's folder.
    pub(crate) folder: PathBuf,
    /// How many bytes of frames may be held; the same for questions and for answers.
    pub(crate) memory: u64,
    /// The newest form of messages that is spoken.
    pub(crate) wire: WireVersion,
    /// For the network and the cluster task together.
    pub(crate) threads: usize,
}

/// Why the network doesn't start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// This host's certificate can't be made.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// The address can't be listened on.
    #[error(
        "cannot listen for other hosts on UDP {0}: {1}; choose another address with --cluster-listen (the default is \
         the HTTP port plus one)"
    )]
    Listen(SocketAddr, io::Error),
    /// Other hosts can't reach this one at the address that they would be told.
    #[error("other hosts cannot reach this host at {0}: set a reachable address with --cluster-advertise IP:PORT")]
    Advertise(SocketAddr),
    /// The file of join tokens can't be read.
    #[error("cannot read the issued join tokens from cluster/tokens: {0}")]
    Tokens(io::Error),
    /// The network's thread can't be started.
    #[error("cannot start the network thread: {0}")]
    Thread(io::Error),
}

impl Quic {
    /// Binds the address. Nothing is heard before [`Quic::serve`].
    pub(crate) fn bind(settings: QuicSettings) -> Result<Arc<Quic>, BindError> {
        let known = Known::new(settings.incarnation, settings.draw, settings.durable);
        let credentials = Credentials::new(&settings.identity, known.mine, settings.wire)?;
        let tokens = TokenBook::open(&settings.folder).map_err(BindError::Tokens)?;
        let (wakeups, stop) = start_threads(settings.threads).map_err(BindError::Thread)?;
        let taken = |error| BindError::Listen(settings.listen, error);
        let socket = UdpSocket::bind(settings.listen).map_err(taken)?;
        let state = UdpSocketState::new((&socket).into());
        if let Err(error) = state.and_then(|state| state.set_recv_buffer_size((&socket).into(), RECEIVE_BUFFER)) {
            tracing::debug!(%error, "cannot enlarge the receive buffer of the cluster socket");
        }
        let endpoint = {
            let _inside = wakeups.net().enter();
            Endpoint::new(
                EndpointConfig::default(),
                Some(credentials.server.clone()),
                socket,
                Arc::new(BatchingRuntime(wakeups.clone())),
            )
            .map_err(taken)?
        };
        let bound = endpoint.local_addr().map_err(taken)?;
        let advertised = settings.advertise.unwrap_or(bound);
        if advertised.ip().is_unspecified() {
            return Err(BindError::Advertise(advertised));
        }
        Ok(Arc::new_cyclic(|this| Quic {
            endpoint,
            advertised,
            me: settings.me,
            cluster: settings.identity.cluster,
            known: Arc::new(known),
            wire: settings.wire,
            format_level: AtomicU8::new(FormatLevel::BASELINE.0),
            credentials: Mutex::new(Shown {
                identity: settings.identity,
                authority: settings.authority,
                credentials,
                made: wall(),
            }),
            changes: Mutex::default(),
            folder: settings.folder,
            peers: Mutex::default(),
            tokens,
            refusals: Refusals::default(),
            doubts: Notify::new(),
            strangers: Strangers::default(),
            held_bytes: HeldBytes {
                frames: Allowance::new(settings.memory),
                questions: Allowance::new(settings.memory),
                answers: Allowance::new(settings.memory),
            },
            desk: Arc::default(),
            outgoing: Arc::default(),
            traffic: Traffic::default(),
            watchdog: Watchdog::default(),
            relay: Relay::new(settings.me),
            events: OnceLock::new(),
            wakeups,
            this: this.clone(),
            stop,
        }))
    }

    /// Sets the handler of everything that other hosts send. Call it before any host is dialled: a handshake asks it too.
    pub(crate) fn set_events(&self, events: Arc<dyn Events>) {
        self.events.get_or_init(|| events);
    }

    /// Takes connections of other hosts from now on. Call it once, after [`Quic::set_events`].
    pub(crate) fn serve(self: &Arc<Self>) {
        self.spawn(threads::task("net-accept", accept(self.clone())));
        self.spawn(threads::task("net-renewal", renew(self.clone())));
        self.spawn(threads::task("net-links", report_links(self.clone())));
        self.spawn(threads::task("net-watchdog", self.watchdog.clone().run()));
    }

    /// Returns the runtime of the network's thread.
    pub(crate) fn runtime(&self) -> &Handle {
        self.wakeups.net()
    }

    pub(crate) fn wakeups(&self) -> &Arc<Wakeups> {
        &self.wakeups
    }

    /// Returns the address that others dial.
    pub(crate) fn advertised(&self) -> SocketAddr {
        self.advertised
    }

    /// Returns a token for one host, for a time; `None` when this host can let nobody in. Waits for the disk.
    pub(crate) fn token(&self, holds: Duration) -> io::Result<Option<JoinToken>> {
        let Some(authority) = self.authority() else {
            return Ok(None);
        };
        let mut secret = [0; 16];
        getrandom::fill(&mut secret).map_err(|error| io::Error::other(error.to_string()))?;
        let expires = wall_millis().saturating_add(u64::try_from(holds.as_millis()).unwrap_or(u64::MAX));
        self.tokens.add(&secret, expires)?;
        Ok(Some(JoinToken {
            address: self.advertised,
            cluster: self.cluster,
            fingerprint: authority.fingerprint(),
            secret,
            expires,
        }))
    }

    /// Refuses joins and connections of hosts that do not support `level` from now on.
    pub(crate) fn set_format_level(&self, level: FormatLevel) {
        self.format_level.store(level.0, Ordering::Relaxed);
    }

    pub(super) fn format_level(&self) -> FormatLevel {
        FormatLevel(self.format_level.load(Ordering::Relaxed))
    }

    /// Counts the connections that were refused so far.
    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.count()
    }

    /// Counts the connections whose other side isn't known yet.
    pub(crate) fn half_open(&self) -> usize {
        self.strangers.count()
    }

    /// Returns held bytes of others' messages, bytes that wait to be sent, and frames dropped because too many waited.
    pub(crate) fn memory(&self) -> (u64, u64, u64) {
        let HeldBytes {
            frames,
            questions,
            answers,
        } = &self.held_bytes;
        (
            frames.used() + questions.used() + answers.used(),
            self.outgoing.bytes.load(Ordering::Relaxed) as u64,
            self.outgoing.dropped.load(Ordering::Relaxed),
        )
    }

    /// Counts the bytes on the wire so far.
    pub(crate) fn bytes(&self) -> traffic::Bytes {
        self.traffic.total()
    }

    /// Refuses questions of other hosts from now on.
    pub(crate) fn refuse(&self) {
        self.desk.refuse();
    }

    /// Counts others' questions that this host works on.
    pub(crate) fn questions(&self) -> usize {
        self.desk.count()
    }

    /// Closes all connections, tells the peers, and ends the thread. `is_answered`: questions without an answer were
    /// never taken on, and may be asked elsewhere.
    pub(crate) fn close(&self, is_answered: bool) {
        let code = if is_answered { ANSWERED } else { VarInt::from_u32(0) };
        for tunnelled in self.traffic.tunnelled() {
            tunnelled.close(code, b"the host is shutting down");
        }
        wait_until(LAST_WORDS_RELAYED, || !self.relay.has_tunnels());
        let mut open = self.traffic.connections();
        open.retain(|connection| connection.close_reason().is_none());
        self.endpoint.close(code, b"the host is shutting down");
        // The next program may take this one's place as soon as this returns. A peer that hasn't heard of the end would
        // wait for answers until the connection's time is up.
        wait_until(LAST_WORDS, || open.iter().all(is_close_confirmed));
        self.stop.notify_one();
    }

    /// Closes the connections with hosts for which `is_one` is true. Hosts that are still believed connect again.
    pub(crate) fn part_from(&self, is_one: impl Fn(HostId) -> bool) {
        let is_theirs = |connection: &Connection| host_of(connection, self.cluster).is_some_and(&is_one);
        self.traffic
            .close(is_theirs, b"the cluster's certificate authority was rotated");
    }

    pub(super) fn connect(&self, to: HostId, address: SocketAddr) -> Result<Connecting, String> {
        self.connect_as(&host_name(to, self.cluster()), address)
    }

    fn connect_as(&self, name: &str, address: SocketAddr) -> Result<Connecting, String> {
        let config = self.credentials().client;
        let connecting = self.endpoint.connect_with(config, address, name);
        connecting.map_err(|error| error.to_string())
    }

    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub(super) fn held(&self) -> &HeldBytes {
        &self.held_bytes
    }

    pub(super) fn desk(&self) -> &Arc<Desk> {
        &self.desk
    }

    pub(super) fn outgoing(&self) -> &Arc<Outgoing> {
        &self.outgoing
    }

    pub(super) fn strangers(&self) -> &Strangers {
        &self.strangers
    }

    pub(super) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub(crate) fn me(&self) -> HostId {
        self.me
    }

    pub(super) fn known(&self) -> &Arc<Known> {
        &self.known
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub(super) fn tokens(&self) -> &TokenBook {
        &self.tokens
    }

    pub(super) fn events(&self) -> Arc<dyn Events> {
        self.events
            .get()
            .expect("`set_events` precedes all connections")
            .clone()
    }

    pub(super) fn address(&self, host: HostId) -> Option<SocketAddr> {
        self.peers().address(host)
    }

    pub(super) fn refused(&self, remote: &dyn fmt::Display, why: &str) {
        self.refusals.note(remote, why);
    }

    /// Has this host's certificate checked, after a failed handshake.
    pub(super) fn doubted(&self) {
        self.doubts.notify_one();
    }

    pub(super) fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().expect("no panic under this lock")
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime().spawn(task);
    }

    fn peer_connection(&self, to: HostId, lane: Lane) -> Option<Arc<PeerConnection>> {
        let this = self.this.upgrade()?;
        Some(
            self.peers()
                .peer_connection(to, lane, || PeerConnection::open(&this, to, lane)),
        )
    }
}

impl Transport for Quic {
    fn send(&self, to: HostId, frame: Bytes) {
        self.send_payloads(to, frame, false, &[]);
    }

    fn send_bulk(&self, to: HostId, frame: Bytes) {
        self.send_payloads(to, frame, true, &[]);
    }

    fn send_payloads(&self, to: HostId, frame: Bytes, is_bulk: bool, payloads: &[PayloadId]) {
        let least = if is_bulk { Lane::Long } else { Lane::Short };
        if let Some(peer_connection) = self.peer_connection(to, Lane::of(frame.len()).max(least)) {
            peer_connection.send(frame, payloads);
        }
    }

    fn is_unsent(&self, to: HostId, payload: PayloadId) -> bool {
        self.peers().is_unsent(to, payload)
    }

    fn datagram(&self, to: HostId, datagram: Bytes) {
        if let Some(peer_connection) = self.peer_connection(to, Lane::Short) {
            peer_connection.datagram(datagram);
        }
    }

    fn is_relayed(&self, host: HostId) -> bool {
        self.relay.links().is_relayed(host)
    }

    fn learn(&self, host: HostId, address: SocketAddr) {
        self.peers().learn(host, address);
    }

    fn dial(&self, seed: SocketAddr) {
        let Some(this) = self.this.upgrade() else { return };
        self.spawn(async move {
            let found = tokio::time::timeout(SEED_PATIENCE, this.look(seed)).await;
            let Err(why) = found.unwrap_or_else(|_| Err("timed out".to_owned())) else {
                return;
            };
            // A host that has peers dials the addresses of dead hosts routinely.
            if this.events().hosts().is_empty() {
                tracing::info!(%seed, why, "cannot connect to a seed");
            } else {
                tracing::debug!(%seed, why, "cannot connect to a seed");
            }
        });
    }

    fn declared_dead(&self, host: HostId) {
        self.peers().declared_dead(host);
    }

    fn abandon(&self, host: HostId) {
        self.peers().abandon(host);
    }

    fn check_port(&self, host: HostId) {
        self.watchdog.probe(host);
        self.start_port_check(host);
    }

    fn is_connected(&self, host: HostId) -> bool {
        self.peers.lock().expect("no panic under this lock").is_connected(host)
    }

    fn call(&self, to: HostId, question: Bytes, patience: Duration) -> RpcFuture {
        let peer_connection = self.peer_connection(to, Lane::of(question.len()));
        let wakeups = (self.wakeups.is_loaded() && batch::fits(&question)).then(|| self.wakeups.clone());
        Box::pin(async move {
            let Some(peer_connection) = peer_connection else {
                return Err(CallError::NotSent("this host is shutting down".to_owned()));
            };
            let response = async {
                match wakeups {
                    Some(wakeups) => {
                        peer_connection
                            .ask_in_batch(question, patience, wakeups.workers())
                            .await
                    }
                    // Boxed, to keep the future of a call under load small.
                    None => Box::pin(peer_connection.ask(question)).await,
                }
            };
            let response = tokio::time::timeout(patience, response).await;
            response.unwrap_or_else(|_| Err(CallError::timed_out()))
        })
    }
}

impl Quic {
    /// Finds out which host is at an address.
    async fn look(&self, address: SocketAddr) -> Result<(), String> {
        let connecting = self.connect_as(&cluster_name(self.cluster()), address)?;
        let connection = connecting.await.map_err(|error| {
            if self.is_incompatible(address, &error) {
                return incompatible_release();
            }
            self.doubted();
            error.to_string()
        })?;
        let host = host_of(&connection, self.cluster());
        connection.close(VarInt::from_u32(0), b"");
        if let Some(host) = host.filter(|host| *host != self.me) {
            self.events().introduced(host, address);
        }
        Ok(())
    }
}

/// Blocks until `holds` is true or the timeout has passed.
fn wait_until(timeout: Duration, holds: impl Fn() -> bool) {
    let limit = Instant::now() + timeout;
    while Instant::now() < limit && !holds() {
        std::thread::sleep(LAST_WORDS_LOOK);
    }
}

/// Returns whether the peer has responded to the close with its own. A close can be lost, or held back by congestion
/// control. Such a peer learns of it from a stateless reset, which only this endpoint has the key for.
fn is_close_confirmed(connection: &Connection) -> bool {
    connection.stats().frame_rx.connection_close > 0
}

impl fmt::Debug for Quic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quic")
            .field("advertised", &self.advertised)
            .finish_non_exhaustive()
    }
}
