//! Connections that others have dialled: finds out who the other side is, then passes its messages on as events.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use granary_base::threads;
use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::{Doubt, Life};
use quinn::{Connection, ConnectionError, Incoming, RecvStream, SendStream, TransportErrorCode, VarInt};

use super::events::RpcOutcome;
use super::incompatible::incompatible_release;
use super::known::{Met, OTHER_DATABASE};
use super::link::{Link, Path};
use super::message::{HEAD_BYTES, Writer, read_head};
use super::strangers::{Admission, Stranger};
use super::tls::{Protocol, host_of, life_of, protocol, welcome_peer, wire_version};
use super::{Quic, batch, join, message, replace};

/// How many connections of peers there may be; more are refused.
const PEERS_MOST: usize = 4096;
/// How long a handshake may take.
const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(5);
/// Pause between lines in the log about refusals, which strangers can cause.
const LOG_PAUSE: Duration = Duration::from_millis(100);
/// Pause between lines in the log about an incompatible host, which keeps dialling until it is upgraded.
const INCOMPATIBLE_LOG_PAUSE: Duration = Duration::from_secs(10);
/// Code of refused connections; the reason beside it is for the other side's log.
const STRANGER: VarInt = VarInt::from_u32(1);
/// quinn's reason for an Initial packet that fails its integrity check.
const UNDECRYPTABLE: &str = "authentication failed";

/// Takes connections until the endpoint is closed.
pub(super) async fn accept(quic: Arc<Quic>) {
    while let Some(incoming) = quic.endpoint().accept().await {
        let remote = incoming.remote_address();
        let is_proved = incoming.remote_address_validated();
        match quic.strangers().admit(remote.ip().to_canonical(), is_proved) {
            Admission::Greet(stranger) => drop(tokio::spawn(greet(quic.clone(), stranger, incoming))),
            // The other side begins anew with the proof.
            Admission::Prove => drop(incoming.retry()),
            Admission::Refuse => {
                quic.refused(&remote, "too many unauthenticated connections");
                incoming.refuse();
            }
        }
    }
}

async fn greet(quic: Arc<Quic>, stranger: Stranger, incoming: Incoming) {
    let remote = incoming.remote_address();
    // Whatever the peer sends on this connection, it sends after everything that was heard up to now.
    let heard = quic.lives();
    let handshake = async { incoming.accept()?.await };
    let connection = match tokio::time::timeout(HANDSHAKE_PATIENCE, handshake).await {
        Ok(Ok(connection)) => connection,
        // The peer gave up, as it does when it probes a one-way link or a relay was faster. Nothing was refused.
        Ok(Err(ConnectionError::ConnectionClosed(close)))
            if close.error_code == TransportErrorCode::APPLICATION_ERROR =>
        {
            return;
        }
        // A late packet of a handshake that has ended here, as from a host that was paused, looks like the first of a new one
        // and cannot be decrypted. That says nothing about certificates.
        Ok(Err(ConnectionError::TransportError(error))) if error.reason == UNDECRYPTABLE => {
            return tracing::debug!(%remote, "ignoring a handshake packet that cannot be decrypted");
        }
        Ok(Err(error)) if quic.is_incompatible(remote, &error) => return,
        Ok(Err(error)) => {
            quic.doubted();
            return quic.refused(&remote, &error.to_string());
        }
        Err(_) => return quic.refused(&remote, "the handshake timed out"),
    };
    let path = Path::Direct(remote);
    match protocol(&connection) {
        Some(Protocol::Join(supported)) => join::welcome(&quic, connection, supported).await,
        Some(Protocol::EarlierJoin) => join::refuse_earlier_release(&quic, connection).await,
        Some(Protocol::Peers(_)) => {
            let Some(link) = identify(&quic, path, connection).await else {
                return;
            };
            drop(stranger);
            serve_peer(&quic, link, &heard).await;
        }
        Some(Protocol::Hop) => {
            let Some(hop) = identify(&quic, path, connection).await else {
                return;
            };
            drop(stranger);
            Box::pin(serve_hop(&quic, hop, &heard)).await;
        }
        Some(Protocol::Replace) => replace::respond(&quic, connection).await,
        // The handshake is all that a probe of this host's release needs.
        None => connection.close(STRANGER, b"unknown protocol"),
    }
}

/// Accepts a connection from another host of this cluster, and closes any other.
async fn identify(quic: &Quic, path: Path, connection: Connection) -> Option<Link> {
    let (logged, sent) = match host_of(&connection, quic.cluster()) {
        None => (
            "the peer presented no certificate from this cluster",
            "no certificate from this cluster: join with a token",
        ),
        // A seed name may lead to this very process, at an address that it does not advertise.
        Some(host) if host == quic.me() && life_of(&connection, quic.cluster()) == Some(quic.known().mine) => {
            return None;
        }
        Some(host) if host == quic.me() => (
            "the peer has this host's identity; its data directory may be a copy",
            "both hosts have the same identity; one data directory may be a copy",
        ),
        Some(_) if !quic.format_level().admits(wire_version(&connection).format_level()) => (
            "the peer's release is too old for the cluster's format level; upgrade it",
            "this release is too old for the cluster's format level: upgrade it",
        ),
        Some(_) if quic.traffic().open() >= PEERS_MOST => ("too many connections", "too many connections"),
        Some(host) if quic.admits(host, &connection).await => return Link::new(quic, host, path, connection).ok(),
        Some(_) => (OTHER_DATABASE, OTHER_DATABASE),
    };
    match path {
        Path::Direct(remote) => quic.refused(&remote, logged),
        Path::Relayed(via) => quic.refused(&format!("behind relay {via}"), logged),
    }
    connection.close(STRANGER, sent.as_bytes());
    None
}

/// Relays a circuit, or serves the peer that connects through it.
async fn serve_hop(quic: &Arc<Quic>, hop: Link, heard: &[(HostId, Life, Lsn)]) {
    let from = hop.peer;
    match quic.accept_hop(hop).await {
        Ok(Some(connection)) if matches!(protocol(&connection), Some(Protocol::Peers(_))) => {
            if let Some(link) = identify(quic, Path::Relayed(from), connection).await {
                serve_peer(quic, link, heard).await;
            }
        }
        Ok(Some(connection)) => connection.close(STRANGER, b"only peer connections may be relayed"),
        Ok(None) => {}
        Err(why) => tracing::debug!(%from, why, "cannot set up a relayed circuit"),
    }
}

/// `heard` is what this host knew of the others' logs before the handshake.
async fn serve_peer(quic: &Arc<Quic>, link: Link, heard: &[(HostId, Life, Lsn)]) {
    let known = heard
        .iter()
        .find(|(host, life, _)| (*host, *life) == (link.peer, link.met.life));
    let floor = known.map_or(Lsn(0), |(.., durable)| *durable);
    let link = Arc::new(link);
    welcome_peer(&link.connection);
    quic.peers().meet(link.peer, link.path.address());
    let end = listen(quic, &link, floor).await;
    quic.judged(link.peer, &end);
}

/// Passes a peer's messages on until its connection ends.
async fn listen(quic: &Arc<Quic>, link: &Arc<Link>, floor: Lsn) -> ConnectionError {
    let (events, from, connection) = (quic.events(), link.peer, &link.connection);
    loop {
        tokio::select! {
            datagram = connection.read_datagram() => match datagram {
                // It only asks for an acknowledgement.
                Ok(datagram) if datagram.is_empty() => {}
                Ok(datagram) => {
                    if hear(&link.met, Lsn(0), connection) && !quic.take_link_message(from, &datagram) {
                        events.datagram(from, datagram);
                    }
                }
                Err(error) => return error,
            },
            stream = connection.accept_uni() => match stream {
                Ok(stream) => {
                    tokio::spawn(threads::task("net-frames", hear_frames(quic.clone(), link.clone(), stream, floor)));
                }
                Err(error) => return error,
            },
            streams = connection.accept_bi() => match streams {
                Ok((send, receive)) if hear(&link.met, Lsn(0), connection) => {
                    // Not the link itself: while that is held, a restarted peer looks like a rival.
                    tokio::spawn(serve_request(quic.clone(), from, link.writer.clone(), (send, receive)));
                }
                Ok(_) => {}
                Err(error) => return error,
            },
        }
    }
}

/// Serves the request or the batch on a stream.
async fn serve_request(
    quic: Arc<Quic>,
    from: HostId,
    writer: Writer,
    (mut send, mut receive): (SendStream, RecvStream),
) {
    // The share is held until the answer: until then the question's bytes are there.
    let Ok((question, held)) = message::read(&mut receive, &quic.held().questions).await else {
        return;
    };
    let (events, taken) = (quic.events(), quic.desk().take());
    let is_taken = taken.is_some();
    let ask = move |question| match is_taken {
        true => events.ask(from, question),
        false => Box::pin(std::future::ready(RpcOutcome::NotTaken)),
    };
    if let Some(requests) = batch::requests(&question) {
        // One wake-up of a worker moves all these calls off this thread.
        quic.wakeups().workers().spawn(async move {
            batch::respond(requests.into_iter().map(ask).collect(), &writer, &mut send).await;
            drop((held, taken, receive));
        });
        return;
    }
    drop(quic);
    let answer = ask(question).await;
    drop(held);
    // The asker may have gone.
    if writer.write(&mut send, answer.written()).await.is_ok() {
        // A connection that closes earlier loses the answer.
        let _ = send.stopped().await;
    }
    drop(taken);
}

/// Returns whether a message on a connection counts. When its host has started again since, it doesn't, and the
/// connection is closed.
fn hear(met: &Met, durable: Lsn, connection: &Connection) -> bool {
    let counts = met.hear(durable);
    if !counts {
        connection.close(STRANGER, b"superseded by a later incarnation of the host");
    }
    counts
}

/// Passes a stream's frames on. The peer has called its log durable up to `floor` before.
async fn hear_frames(quic: Arc<Quic>, link: Arc<Link>, mut stream: RecvStream, floor: Lsn) {
    let (events, allowance) = (quic.events(), quic.held().frames.clone());
    let from = link.peer;
    loop {
        let mut head = [0; HEAD_BYTES];
        if stream.read_exact(&mut head).await.is_err() {
            return;
        }
        let (len, durable) = read_head(head);
        if durable < floor {
            let life = link.met.life;
            quic.warn(from, life, floor);
            quic.reject(
                (from, life),
                link.path.address(),
                &link.connection,
                Doubt::Rewound(floor, durable),
            );
            // The connection stays open until the other hosts are warned.
            link.connection.closed().await;
            return;
        }
        let Some((frame, held)) = message::read_body(&mut stream, len, &allowance).await else {
            return;
        };
        if !hear(&link.met, durable, &link.connection) {
            return;
        }
        events.frame(from, frame, held);
    }
}

/// Counts refused connections and logs them, not more often than a reader can read.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    count: AtomicU64,
    logged: Mutex<Option<Instant>>,
    logged_incompatible: Mutex<Option<Instant>>,
}

impl Refusals {
    pub(super) fn note(&self, remote: &dyn std::fmt::Display, why: &str) {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        if is_due(&self.logged, LOG_PAUSE) {
            tracing::warn!(%remote, why, count, "refused a connection");
        }
    }

    /// Notes a handshake, in either direction, with a host that shares no protocol with this one.
    pub(super) fn note_incompatible(&self, remote: SocketAddr) {
        self.count.fetch_add(1, Ordering::Relaxed);
        if is_due(&self.logged_incompatible, INCOMPATIBLE_LOG_PAUSE) {
            tracing::error!(%remote, "{}", incompatible_release());
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

/// Returns whether `pause` has passed since the `last` line, and if so begins the next pause.
fn is_due(last: &Mutex<Option<Instant>>, pause: Duration) -> bool {
    let mut last = last.lock().expect("no panic under this lock");
    let is_due = last.is_none_or(|at| at.elapsed() >= pause);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}
