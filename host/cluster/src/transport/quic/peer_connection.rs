//! One connection to one peer, dialled when somebody wants to send and again when it has ended.
//!
//! Frames wait in a bounded queue during a dial. When the dial fails they are dropped, and a sender that wants an
//! answer sends again.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use granary_base::threads;
use granary_core::id::HostId;
use quinn::{Connection, ConnectionError, SendStream, VarInt};
use tokio::sync::{mpsc, watch};

use super::Quic;
use super::allowance::Allowance;
use super::events::RpcOutcome;
use super::known::Met;
use super::message::{self, ANSWERED, FRAME_MOST, head_of};
use super::redial::Redial;
use super::tls::wire_version;
use crate::transport::CallError;
use crate::wire::to_peer;

/// How many frames may wait for a peer.
const FRAMES_MOST: usize = 4096;
/// How many bytes of frames may wait for a peer.
const BYTES_MOST: usize = 64 << 20;
/// How many datagrams may wait for a connection; further ones push out the oldest.
const DATAGRAMS_MOST: usize = 16;
/// How long a dial may take.
const DIAL_PATIENCE: Duration = Duration::from_secs(3);

/// A host's connection to one peer, dialled when it's needed and closed when this is dropped.
pub(super) struct PeerConnection {
    queue: mpsc::Sender<Bytes>,
    /// Signals that somebody wants the connection; one signal is enough.
    wishes: mpsc::Sender<()>,
    shared: Arc<ConnectionShared>,
    /// Limits the bytes of answers that are held.
    answers: Allowance,
}

/// Shared by a [`PeerConnection`] and the task that keeps the QUIC connection.
struct ConnectionShared {
    /// Bytes of frames that wait for this peer.
    queued: AtomicUsize,
    datagrams: Mutex<VecDeque<Bytes>>,
    state: watch::Sender<ConnectionState>,
    redial: Redial,
    /// Counters of frames to all peers.
    outgoing: Arc<Outgoing>,
}

/// Bytes of frames that wait for all peers, and dropped frames.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    pub(super) bytes: AtomicUsize,
    pub(super) dropped: AtomicU64,
}

/// State of the connection to a peer.
#[derive(Clone, Debug)]
enum ConnectionState {
    /// Nobody has wanted the connection yet, or it has ended.
    Idle,
    Up(Connection),
    /// The last dial has just failed, for this reason.
    Failed(String),
}

impl PeerConnection {
    /// Opens the connection to a host. Its task ends with the last clone of this, or with the endpoint.
    pub(super) fn open(quic: &Arc<Quic>, to: HostId) -> Arc<PeerConnection> {
        let (queue, frames) = mpsc::channel(FRAMES_MOST);
        let (wishes, wished) = mpsc::channel(1);
        let shared = Arc::new(ConnectionShared {
            queued: AtomicUsize::new(0),
            datagrams: Mutex::default(),
            state: watch::Sender::new(ConnectionState::Idle),
            redial: Redial::default(),
            outgoing: quic.outgoing().clone(),
        });
        let keep = shared.clone().keep(quic.clone(), to, wished, frames);
        quic.spawn(threads::task("net-peer", keep));
        Arc::new(PeerConnection {
            queue,
            wishes,
            shared,
            answers: quic.held().answers.clone(),
        })
    }

    /// Queues a frame; drops it when the queue is full.
    pub(super) fn send(&self, frame: Bytes) {
        let (len, shared) = (frame.len(), &self.shared);
        if len > FRAME_MOST || shared.queued.fetch_add(len, Ordering::Relaxed) + len > BYTES_MOST {
            shared.queued.fetch_sub(len, Ordering::Relaxed);
            shared.outgoing.dropped.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(bytes = len, "dropped a frame: the send queue is full");
            return;
        }
        shared.outgoing.bytes.fetch_add(len, Ordering::Relaxed);
        if self.queue.try_send(frame).is_err() {
            shared.outgoing.dropped.fetch_add(1, Ordering::Relaxed);
            shared.taken(len);
        }
        self.want();
    }

    /// Sends a datagram at once, or keeps it for the connection that is being made.
    pub(super) fn datagram(&self, datagram: Bytes) {
        let connection = match &*self.shared.state.borrow() {
            ConnectionState::Up(connection) => Some(connection.clone()),
            ConnectionState::Idle | ConnectionState::Failed(_) => None,
        };
        match connection {
            // Datagrams get lost anyway; one that is too long always would be.
            Some(connection) => {
                if let Err(error) = connection.send_datagram(datagram) {
                    tracing::debug!(%error, "cannot send a datagram");
                }
            }
            None => {
                let mut waiting = self.shared.datagrams.lock().expect("no panic under this lock");
                if waiting.len() >= DATAGRAMS_MOST {
                    waiting.pop_front();
                }
                waiting.push_back(datagram);
                self.want();
            }
        }
    }

    /// Asks the peer, and waits for the answer.
    pub(super) async fn ask(&self, question: Bytes) -> Result<Bytes, CallError> {
        let connection = self.connected().await.map_err(CallError::NotSent)?;
        let unsent = |error: String| CallError::NotSent(error);
        let (mut send, mut receive) = connection.open_bi().await.map_err(|error| unsent(error.to_string()))?;
        // The other side begins when it has the whole question.
        let written = message::write(&mut send, vec![question]).await;
        written.map_err(|error| unsent(error.to_string()))?;
        let answer = message::read(&mut receive, &self.answers).await;
        let (answer, _held) = answer.ok_or_else(|| unanswered(connection.close_reason()))?;
        match RpcOutcome::read(&answer) {
            RpcOutcome::With(answer) => Ok(answer),
            RpcOutcome::NotTaken => {
                let why = "the peer is not ready, or runs a release that cannot decode the request";
                Err(CallError::NotSent(why.to_owned()))
            }
            RpcOutcome::Lost => Err(CallError::Unknown(
                "the peer failed while handling the request".to_owned(),
            )),
        }
    }

    /// Notes that the host has dialled this one.
    pub(super) fn is_there(&self) {
        self.shared.redial.is_there();
    }

    async fn connected(&self) -> Result<Connection, String> {
        let mut state = self.shared.state.subscribe();
        loop {
            let now = state.borrow_and_update().clone();
            match now {
                ConnectionState::Up(connection) if connection.close_reason().is_none() => return Ok(connection),
                ConnectionState::Failed(why) => {
                    self.want();
                    return Err(why);
                }
                // The task that keeps the connection may learn of its end after this.
                ConnectionState::Up(_) | ConnectionState::Idle => {
                    self.want();
                    state
                        .changed()
                        .await
                        .map_err(|_| "this host is shutting down".to_owned())?;
                }
            }
        }
    }

    fn want(&self) {
        // A full channel has a wish in it already.
        let _ = self.wishes.try_send(());
    }
}

impl ConnectionShared {
    /// Dials the peer whenever the connection is wanted and isn't there, as long as somebody has a [`PeerConnection`].
    async fn keep(
        self: Arc<Self>,
        quic: Arc<Quic>,
        to: HostId,
        mut wished: mpsc::Receiver<()>,
        mut frames: mpsc::Receiver<Bytes>,
    ) {
        let mut pauses = 0;
        while wished.recv().await.is_some() {
            let dialled = match quic.address(to) {
                Some(address) => dial(&quic, to, address).await,
                None => Err("the peer's address is unknown".to_owned()),
            };
            match dialled {
                Ok((met, connection, stream)) => {
                    pauses = 0;
                    for datagram in self.datagrams.lock().expect("no panic under this lock").drain(..) {
                        // Datagrams may get lost.
                        let _ = connection.send_datagram(datagram);
                    }
                    self.state.send_replace(ConnectionState::Up(connection.clone()));
                    quic.traffic().begin(&connection);
                    let end = self.feed(&quic, &connection, stream, &mut frames).await;
                    quic.traffic().end(&connection);
                    drop(met);
                    tracing::debug!(host = %to, why = %end, "peer connection closed");
                    quic.judged(to, &end);
                    self.state.send_replace(ConnectionState::Idle);
                }
                Err(why) => {
                    tracing::debug!(host = %to, why, "cannot reach a host");
                    self.state.send_replace(ConnectionState::Failed(why));
                    self.drop_all(&mut frames);
                    self.redial.pause(pauses).await;
                    pauses += 1;
                }
            }
        }
    }

    /// Sends frames until the connection ends, is of no use, or the last [`PeerConnection`] is gone.
    async fn feed(
        &self,
        quic: &Quic,
        connection: &Connection,
        mut stream: SendStream,
        frames: &mut mpsc::Receiver<Bytes>,
    ) -> ConnectionError {
        let wire = wire_version(connection);
        loop {
            let frame = tokio::select! {
                frame = frames.recv() => frame,
                end = connection.closed() => return end,
            };
            let Some(frame) = frame else { break };
            self.taken(frame.len());
            let frame = to_peer(wire, frame);
            let head = Bytes::copy_from_slice(&head_of(&frame, quic.known().durable()));
            if stream.write_all_chunks(&mut [head, frame]).await.is_err() {
                break;
            }
        }
        connection.close(VarInt::from_u32(0), b"");
        connection.closed().await
    }

    fn drop_all(&self, frames: &mut mpsc::Receiver<Bytes>) {
        while let Ok(frame) = frames.try_recv() {
            self.taken(frame.len());
        }
    }

    /// Notes that a frame doesn't wait any more.
    fn taken(&self, bytes: usize) {
        self.queued.fetch_sub(bytes, Ordering::Relaxed);
        self.outgoing.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// Returns why a question got no answer, once its connection has ended.
fn unanswered(end: Option<ConnectionError>) -> CallError {
    match end {
        Some(ConnectionError::ApplicationClosed(close)) if close.error_code == ANSWERED => {
            CallError::NotSent("the peer is shutting down and did not accept the request".to_owned())
        }
        _ => CallError::Unknown("the connection was closed".to_owned()),
    }
}

async fn dial(quic: &Quic, to: HostId, address: SocketAddr) -> Result<(Met, Connection, SendStream), String> {
    let connecting = quic.connect(to, address)?;
    let dialled = async {
        let connection = connecting.await.map_err(|error| {
            quic.doubted();
            error.to_string()
        })?;
        let met = quic.meet(to, address, &connection)?;
        let stream = connection.open_uni().await.map_err(|end| {
            quic.judged(to, &end);
            end.to_string()
        })?;
        Ok((met, connection, stream))
    };
    let late = || Err(format!("timed out connecting to {address}"));
    tokio::time::timeout(DIAL_PATIENCE, dialled)
        .await
        .unwrap_or_else(|_| late())
}
