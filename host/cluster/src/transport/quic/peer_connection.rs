//! One connection to one peer, dialled when somebody wants to send and again when it has ended.
//!
//! Frames wait in a bounded queue during a dial. When the dial fails they are dropped, and a sender that wants an
//! answer sends again.
//!
//! **Not here:** which path the connection takes (`dial`).

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use granary_base::threads;
use granary_core::id::HostId;
use quinn::ConnectionError;
use tokio::sync::{mpsc, oneshot, watch};

use super::Quic;
use super::allowance::Allowance;
use super::dial::{Dialled, Dialler};
use super::events::RpcOutcome;
use super::lane::Lane;
use super::link::Link;
use super::message::{self, ANSWERED, FRAME_MOST, Unread, close_if_open, head_of};
use super::redial::Redial;
use super::send_budget::{Queued, SendBudget};
use super::unsent::Unsent;
use crate::transport::{CallError, PayloadId};

/// How many frames may wait for a peer.
const FRAMES_MOST: usize = 4096;
/// How many datagrams may wait for a connection; further ones push out the oldest.
const DATAGRAMS_MOST: usize = 16;

/// A host's connection to one peer, dialled when it's needed and closed when this is dropped.
pub(super) struct PeerConnection {
    queue: mpsc::Sender<Queued>,
    /// Signals that somebody wants the connection; one signal is enough.
    wishes: mpsc::Sender<()>,
    shared: Arc<ConnectionShared>,
    unsent: Mutex<Unsent>,
    /// Limits the bytes of answers that are held.
    pub(super) answers: Allowance,
    /// The calls that wait for the next batch.
    pub(super) outbox: Mutex<Vec<Call>>,
}

/// A call in the outbox.
pub(super) struct Call {
    pub(super) request: Bytes,
    pub(super) timeout: Duration,
    pub(super) reply: oneshot::Sender<Result<Bytes, CallError>>,
}

/// Shared by a [`PeerConnection`] and the task that keeps the QUIC connection.
struct ConnectionShared {
    budget: Arc<SendBudget>,
    datagrams: Mutex<VecDeque<Bytes>>,
    state: watch::Sender<ConnectionState>,
    redial: Redial,
}

/// State of the connection to a peer.
#[derive(Clone)]
enum ConnectionState {
    /// Nobody has wanted the connection yet, or it has ended.
    Idle,
    Up(Arc<Link>),
    /// The last dial has just failed, or is not worth waiting for, for this reason.
    Failed(String),
}

impl PeerConnection {
    /// Opens the connection to a host. Its task ends with the last clone of this, or with the endpoint.
    pub(super) fn open(quic: &Arc<Quic>, peer: HostId, lane: Lane) -> Arc<PeerConnection> {
        let (queue, frames) = mpsc::channel(FRAMES_MOST);
        let (wishes, wished) = mpsc::channel(1);
        let shared = Arc::new(ConnectionShared {
            budget: SendBudget::new(quic.outgoing().clone()),
            datagrams: Mutex::default(),
            state: watch::Sender::new(ConnectionState::Idle),
            redial: Redial::default(),
        });
        let dialler = Dialler {
            quic: quic.clone(),
            peer,
            lane,
        };
        let keep = shared.clone().keep(dialler, wished, frames);
        quic.spawn(threads::task("net-peer", keep));
        Arc::new(PeerConnection {
            queue,
            wishes,
            shared,
            unsent: Mutex::default(),
            answers: quic.held().answers.clone(),
            outbox: Mutex::default(),
        })
    }

    /// Queues a frame; drops it when the queue is full.
    pub(super) fn send(&self, frame: Bytes, payloads: &[PayloadId]) {
        let (budget, bytes) = (&self.shared.budget, frame.len());
        match budget.admit(frame).map(|queued| self.queue.try_send(queued)) {
            Some(Ok(())) => self.unsent().push(bytes, payloads),
            Some(Err(_)) => budget.count_dropped(),
            None => {}
        }
        self.want();
    }

    /// Whether a payload waits in the queue or in QUIC's buffer. Both are emptied when a dial or the connection fails.
    pub(super) fn is_unsent(&self, payload: PayloadId) -> bool {
        let backlog = self.shared.budget.waiting_bytes() as u64 + self.link().map_or(0, |link| link.buffered_bytes());
        self.unsent().contains(payload, backlog)
    }

    /// Sends a datagram at once, or keeps it for the connection that is being made.
    pub(super) fn datagram(&self, datagram: Bytes) {
        let connection = match &*self.shared.state.borrow() {
            ConnectionState::Up(link) => Some(link.connection.clone()),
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
        // Holding the link keeps it open for the response, even if a direct one replaces it meanwhile.
        let link = self.connected().await.map_err(CallError::NotSent)?;
        let (connection, _request) = (&link.connection, link.request());
        let unsent = |error: String| CallError::NotSent(error);
        let (mut send, mut receive) = connection.open_bi().await.map_err(|error| unsent(error.to_string()))?;
        // The other side begins when it has the whole question.
        let written = link.writer.write(&mut send, vec![question]).await;
        written.map_err(|error| unsent(error.to_string()))?;
        let answer = message::read(&mut receive, &self.answers).await;
        let (answer, _held) = answer.map_err(|unread| unanswered(unread, connection.close_reason()))?;
        RpcOutcome::read(&answer).into_result()
    }

    /// The connection, if it is open.
    pub(super) fn link(&self) -> Option<Arc<Link>> {
        match &*self.shared.state.borrow() {
            ConnectionState::Up(link) if link.connection.close_reason().is_none() => Some(link.clone()),
            _ => None,
        }
    }

    /// Notes that the host has dialled this one. It is back, so RPCs wait for the next dial instead of failing for the last.
    pub(super) fn is_there(&self) {
        self.shared.state.send_if_modified(|state| {
            let has_failed = matches!(state, ConnectionState::Failed(_));
            if has_failed {
                *state = ConnectionState::Idle;
            }
            has_failed
        });
        self.shared.redial.is_there();
    }

    /// Fails the RPCs that are waiting for a dial, which would outlast the fail-over by seconds. The dial goes on.
    pub(super) fn declared_dead(&self) {
        let is_awaited = self.shared.state.receiver_count() > 0;
        self.shared.state.send_if_modified(|state| {
            let is_dialling = is_awaited && matches!(state, ConnectionState::Idle);
            if is_dialling {
                *state = ConnectionState::Failed("the host has been declared dead".to_owned());
            }
            is_dialling
        });
    }

    /// Closes the connection to a host that will not respond. The RPCs on it would otherwise wait for the
    /// watchdog, and later ones for a dial.
    pub(super) fn abandon(&self) {
        let failed = ConnectionState::Failed("the host has been declared dead".to_owned());
        if let ConnectionState::Up(link) = self.shared.state.send_replace(failed) {
            close_if_open(&link.connection);
        }
    }

    pub(super) async fn connected(&self) -> Result<Arc<Link>, String> {
        let mut state = self.shared.state.subscribe();
        loop {
            let now = state.borrow_and_update().clone();
            match now {
                ConnectionState::Up(link) if link.connection.close_reason().is_none() => return Ok(link),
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

    fn unsent(&self) -> MutexGuard<'_, Unsent> {
        self.unsent.lock().expect("no panic under this lock")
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
        dialler: Dialler,
        mut wished: mpsc::Receiver<()>,
        mut frames: mpsc::Receiver<Queued>,
    ) {
        let Dialler { quic, peer, lane } = &dialler;
        let mut pauses = 0;
        while wished.recv().await.is_some() {
            match dialler.dial().await {
                Ok(dialled) => {
                    pauses = 0;
                    let end = self.stay_connected(&dialler, dialled, &mut frames).await;
                    tracing::debug!(host = %peer, why = %end, "peer connection closed");
                    if *lane == Lane::Short {
                        quic.relay.links().closed(*peer);
                    }
                    quic.judged(*peer, &end);
                    self.state.send_modify(|state| {
                        // An abandoned connection stays failed until a dial succeeds.
                        if matches!(state, ConnectionState::Up(_)) {
                            *state = ConnectionState::Idle;
                        }
                    });
                }
                Err(why) => {
                    tracing::debug!(host = %peer, why, "cannot reach a host");
                    if *lane == Lane::Short {
                        quic.dial_failed(*peer);
                    }
                    self.state.send_replace(ConnectionState::Failed(why));
                    while frames.try_recv().is_ok() {}
                    self.redial.pause(pauses).await;
                    pauses += 1;
                }
            }
        }
    }

    /// Uses a connection and its replacements, until one of them ends.
    async fn stay_connected(
        &self,
        dialler: &Dialler,
        mut current: Dialled,
        frames: &mut mpsc::Receiver<Queued>,
    ) -> ConnectionError {
        let (host, mut relay) = (dialler.peer, None);
        loop {
            let link = &current.link;
            match (std::mem::replace(&mut relay, link.via()), link.via()) {
                _ if dialler.lane != Lane::Short => {}
                (_, Some(via)) => tracing::warn!(%host, %via, "cannot reach a host directly; using a relay"),
                (Some(_), None) => tracing::info!(%host, "the direct link to a host works again"),
                (None, None) => {}
            }
            for datagram in self.datagrams.lock().expect("no panic under this lock").drain(..) {
                // Datagrams may get lost.
                let _ = link.connection.send_datagram(datagram);
            }
            dialler.publish(link, false);
            self.state.send_replace(ConnectionState::Up(link.clone()));
            match self.feed(dialler, &mut current, frames).await {
                Ok(better) => drop(tokio::spawn(retire(std::mem::replace(&mut current, better)))),
                Err(end) => return end,
            }
        }
    }

    /// Sends frames until there is a better connection. Fails when the connection ends, is of no use, or the last
    /// [`PeerConnection`] is gone.
    async fn feed(
        &self,
        dialler: &Dialler,
        Dialled { link, frames: stream }: &mut Dialled,
        frames: &mut mpsc::Receiver<Queued>,
    ) -> Result<Dialled, ConnectionError> {
        let connection = &link.connection;
        let mut replacement = pin!(dialler.replacement(link));
        loop {
            let queued = tokio::select! {
                queued = frames.recv() => queued,
                better = &mut replacement => return Ok(better),
                // Only the peer's watchdog sends datagrams this way. Unread ones would pile up.
                probe = connection.read_datagram() => {
                    probe?;
                    continue;
                }
            };
            // The frame keeps its share of the budget until flow control has let all of it through.
            let Some(queued) = queued else { break };
            let frame = queued.frame();
            if frame.len() > FRAME_MOST {
                self.budget.count_dropped();
                let (host, bytes, limit) = (link.peer, frame.len(), FRAME_MOST);
                tracing::warn!(%host, bytes, limit, "dropped a frame that is too large");
                continue;
            }
            let head = Bytes::copy_from_slice(&head_of(&frame, dialler.quic.known().durable()));
            link.note_frame(frame.len());
            if stream.write_all_chunks(&mut [head, frame]).await.is_err() {
                break;
            }
        }
        close_if_open(connection);
        Err(connection.closed().await)
    }
}

/// Keeps a replaced connection open until its frames have arrived.
async fn retire(mut replaced: Dialled) {
    if replaced.frames.finish().is_ok() {
        // A stalled connection times out.
        let _ = replaced.frames.stopped().await;
    }
}

/// Returns why a request got no response. Only the peer itself can tell that it did not accept the request.
pub(super) fn unanswered(unread: Unread, end: Option<ConnectionError>) -> CallError {
    match (unread, end) {
        (Unread::Absent, Some(ConnectionError::ApplicationClosed(close))) if close.error_code == ANSWERED => {
            CallError::NotSent("the peer is shutting down and did not accept the request".to_owned())
        }
        _ => CallError::Unknown("the connection was closed".to_owned()),
    }
}
