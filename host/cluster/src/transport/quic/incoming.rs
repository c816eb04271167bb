//! Connections that others have dialled: finds out who the other side is, then passes its messages on as events.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use granary_core::id::{HostId, Lsn};
use quinn::{Connection, ConnectionError, Incoming, RecvStream, VarInt};

use super::allowance::Allowance;
use super::events::{Events, RpcOutcome};
use super::known::Met;
use super::message::{FRAME_MOST, HEAD_BYTES, read_head};
use super::strangers::{Admission, Stranger};
use super::tls::{Protocol, host_of, protocol, welcome_peer, wire_version};
use super::{Quic, join, message};
use crate::wire::from_peer;

/// How many connections of peers there may be; more are refused.
const PEERS_MOST: usize = 4096;
/// How long a handshake may take.
const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(5);
/// Pause between lines in the log about refusals, which strangers can cause.
const LOG_PAUSE: Duration = Duration::from_millis(100);
/// Code of refused connections; the reason beside it is for the other side's log.
const STRANGER: VarInt = VarInt::from_u32(1);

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
    let handshake = async { incoming.accept()?.await };
    let connection = match tokio::time::timeout(HANDSHAKE_PATIENCE, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => {
            quic.doubted();
            return quic.refused(&remote, &error.to_string());
        }
        Err(_) => return quic.refused(&remote, "the handshake timed out"),
    };
    match protocol(&connection) {
        Some(Protocol::Join) => join::welcome(&quic, connection).await,
        Some(Protocol::Peers(_)) => match host_of(&connection, quic.cluster()) {
            Some(host) if host != quic.me() => {
                if quic.traffic().open() >= PEERS_MOST {
                    quic.refused(&remote, "too many connections");
                    return connection.close(STRANGER, b"too many connections");
                }
                let Ok(met) = quic.meet(host, remote, &connection) else {
                    return;
                };
                drop(stranger);
                welcome_peer(&connection);
                quic.traffic().begin(&connection);
                let end = listen(&quic, host, Arc::new(met), &connection).await;
                quic.traffic().end(&connection);
                quic.judged(host, &end);
            }
            Some(_) => {
                quic.refused(
                    &remote,
                    "the peer has this host's identity; its data directory may be a copy",
                );
                connection.close(
                    STRANGER,
                    b"both hosts have the same identity; one data directory may be a copy",
                );
            }
            None => {
                quic.refused(&remote, "the peer presented no certificate from this cluster");
                connection.close(STRANGER, b"no certificate from this cluster: join with a token");
            }
        },
        None => connection.close(STRANGER, b"unknown protocol"),
    }
}

/// Passes a peer's messages on until its connection ends.
async fn listen(quic: &Quic, from: HostId, met: Arc<Met>, connection: &Connection) -> ConnectionError {
    quic.peers().meet(from, connection.remote_address());
    let events = quic.events();
    loop {
        tokio::select! {
            datagram = connection.read_datagram() => match datagram {
                Ok(datagram) => {
                    if hear(&met, Lsn(0), connection) {
                        events.datagram(from, datagram);
                    }
                }
                Err(error) => return error,
            },
            stream = connection.accept_uni() => match stream {
                Ok(stream) => {
                    let frames = quic.held().frames.clone();
                    let heard = hear_frames(events.clone(), from, met.clone(), connection.clone(), stream, frames);
                    tokio::spawn(heard);
                }
                Err(error) => return error,
            },
            streams = connection.accept_bi() => match streams {
                Ok((mut send, mut receive)) if hear(&met, Lsn(0), connection) => {
                    let events = events.clone();
                    let (questions, desk) = (quic.held().questions.clone(), quic.desk().clone());
                    tokio::spawn(async move {
                        // The share is held until the answer: until then the question's bytes are there.
                        let Some((question, held)) = message::read(&mut receive, &questions).await else { return };
                        let taken = desk.take();
                        let answer = match taken {
                            Some(_) => events.ask(from, question).await,
                            None => RpcOutcome::NotTaken,
                        };
                        drop(held);
                        // The asker may have gone.
                        if message::write(&mut send, answer.written()).await.is_ok() {
                            // A connection that closes earlier loses the answer.
                            let _ = send.stopped().await;
                        }
                        drop(taken);
                    });
                }
                Ok(_) => {}
                Err(error) => return error,
            },
        }
    }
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

async fn hear_frames(
    events: Arc<dyn Events>,
    from: HostId,
    met: Arc<Met>,
    connection: Connection,
    mut stream: RecvStream,
    frames: Allowance,
) {
    let wire = wire_version(&connection);
    loop {
        let mut head = [0; HEAD_BYTES];
        if stream.read_exact(&mut head).await.is_err() {
            return;
        }
        let (len, durable) = read_head(head);
        if len > FRAME_MOST {
            tracing::warn!(%from, len, "frame exceeds the size limit");
            connection.close(STRANGER, b"frame exceeds the size limit");
            return;
        }
        let held = frames.take(len).await;
        let mut frame = vec![0; len];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        if !hear(&met, durable, &connection) {
            return;
        }
        events.frame(from, from_peer(wire, frame.into()), held);
    }
}

/// Counts refused connections and logs them, not more often than a reader can read.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    count: AtomicU64,
    logged: Mutex<Option<Instant>>,
}

impl Refusals {
    pub(super) fn note(&self, remote: &std::net::SocketAddr, why: &str) {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let mut logged = self.logged.lock().expect("no panic under this lock");
        if logged.is_none_or(|at| at.elapsed() >= LOG_PAUSE) {
            *logged = Some(Instant::now());
            tracing::warn!(%remote, why, count, "refused a connection");
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}
