//! The WebSockets that handlers have accepted through this host. All those of one grain share a `Room`, which has one claim, one
//! subscription to what the grain sends, and one batch of frames in flight.
//!
//! **Not here:** the protocol (`system/sockets.rs` in `granary_core`), and the wire (`granary_http`).

mod frames;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::system::{Audience, Claim, Frame, Offer, SOCKET_TOPIC, SocketEvent, SocketId, SocketOutput};
use tokio::sync::{Notify, watch};

use super::inbox::{Inbox, Shared, Update};
use super::{STREAM_BYTES, Streams};
use crate::claims::Held;

/// Bytes of a socket's unacknowledged messages at which the next stays unread. The room's queue is in order of arrival, so
/// this is also how much one client can put ahead of the others.
const WINDOW_BYTES: usize = 256 << 10;
/// The least that a message counts for in its window.
const MESSAGE_COST: usize = WINDOW_BYTES / 64;
/// Frames and bytes at which a batch takes no further frame.
const BATCH_FRAMES: usize = 256;
const BATCH_BYTES: usize = 1 << 20;
/// Bytes of events that are passed to their sockets at once.
const FAN_OUT_BYTES: usize = 256 << 10;
/// The code of a connection that has ended without a close frame (RFC 6455, section 7.4.1).
const ABNORMAL: u32 = 1006;

/// One client's WebSocket, from before its handler runs. Dropping it tells the grain that it has ended.
pub struct Connection {
    room: Arc<Room>,
    id: SocketId,
    inbox: Arc<Inbox>,
    window: Arc<Window>,
    last_number: u64,
    close: Option<SocketEvent>,
}

/// This host's sockets to one grain.
pub(super) struct Room {
    streams: Arc<Streams>,
    grain: GrainName,
    claim: Claim,
    state: Mutex<State>,
    has_work: Notify,
    /// Set once the subscription has begun or failed.
    is_ready: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    members: BTreeMap<SocketId, Member>,
    queue: VecDeque<(Frame, Option<Charge>)>,
    /// Why the room can no longer follow what the grain sends.
    failure: Option<CallFailure>,
}

struct Member {
    inbox: Arc<Inbox>,
    /// Whether the grain's events have reached the one that accepts the socket.
    is_open: bool,
    /// Empty between fan-outs.
    pending: Vec<Arc<Shared>>,
}

#[derive(Default)]
struct Window {
    bytes: AtomicUsize,
    reader: AtomicWaker,
}

/// A message's place in its window, given back when dropped.
struct Charge(Arc<Window>, usize);

impl Streams {
    /// Prepares a connection that a handler of `grain` may accept. It misses nothing that the grain sends it afterwards.
    #[boxed]
    pub async fn connect(self: &Arc<Self>, grain: &GrainName) -> Result<Connection, CallFailure> {
        if !self.has_room(STREAM_BYTES as usize) {
            return Err(no_memory());
        }
        let random = getrandom::u64().expect("the kernel's random numbers are there once the system has started");
        let (id, inbox) = (SocketId(random), Arc::<Inbox>::default());
        let room = {
            let mut rooms = self.rooms.lock().expect("no panic under this lock");
            let room = rooms.entry(grain.id()).or_insert_with(|| Room::open(self, grain));
            let member = Member {
                inbox: inbox.clone(),
                is_open: false,
                pending: Vec::new(),
            };
            room.lock().members.insert(id, member);
            room.clone()
        };
        let connection = Connection {
            room,
            id,
            inbox,
            window: Arc::default(),
            last_number: 0,
            close: None,
        };
        let mut is_ready = connection.room.is_ready.subscribe();
        is_ready
            .wait_for(|is_ready| *is_ready)
            .await
            .map(drop)
            .expect("the room has the sender");
        let failure = connection.room.lock().failure.clone();
        failure.map_or(Ok(connection), Err)
    }
}

impl Connection {
    /// What the handler needs to accept it.
    pub fn offer(&self) -> Offer {
        Offer {
            claim: self.room.claim,
            id: self.id,
        }
    }

    /// Gets an [`Update::Event`] for each [`SocketOutput`] to it, and [`Update::Ended`] if it cannot go on.
    pub fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    /// Ready while the grain keeps up with the socket's messages.
    pub fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        // First, or a message could be acknowledged between the check and this.
        self.window.reader.register(cx.waker());
        match self.window.bytes.load(Ordering::Acquire) < WINDOW_BYTES {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    /// Queues a client's message. After a failure the connection must end.
    pub fn push(&mut self, event: SocketEvent) -> Result<(), CallFailure> {
        if event.size() > MESSAGE_COST && !self.room.streams.has_room(event.size()) {
            return Err(no_memory());
        }
        let charge = Charge(self.window.clone(), event.size().max(MESSAGE_COST));
        self.window.bytes.fetch_add(charge.1, Ordering::AcqRel);
        self.last_number += 1;
        let frame = Frame {
            socket: self.id,
            number: self.last_number,
            event,
        };
        self.room.lock().queue.push_back((frame, Some(charge)));
        self.room.has_work.notify_one();
        Ok(())
    }

    /// Ends it with this code and reason for the grain's hook.
    pub fn close(mut self, code: u16, reason: &str) {
        self.close = Some(SocketEvent::Close(code.into(), reason.into()));
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let event = self
            .close
            .take()
            .unwrap_or_else(|| SocketEvent::Close(ABNORMAL, Arc::default()));
        let mut state = self.room.lock();
        state.members.remove(&self.id);
        state.queue.push_back((
            Frame {
                socket: self.id,
                number: 0,
                event,
            },
            None,
        ));
        self.room.has_work.notify_one();
    }
}

impl Room {
    fn open(streams: &Arc<Streams>, grain: &GrainName) -> Arc<Room> {
        let lease = streams.claims.hold(streams.host.id);
        let room = Arc::new(Room {
            streams: streams.clone(),
            grain: grain.clone(),
            claim: lease.claim,
            state: Mutex::default(),
            has_work: Notify::new(),
            is_ready: watch::Sender::new(false),
        });
        streams.runtime.spawn(room.clone().run(lease));
        room
    }

    /// Ends when the last socket has, and the grain knows that.
    async fn run(self: Arc<Self>, lease: Held) {
        let follow = async {
            self.fail(self.follow().await);
            std::future::pending().await
        };
        tokio::select! {
            () = follow => {}
            () = self.send_frames() => {}
        }
        // A slow handler may yet accept a socket whose client has left. From here on, the wake-up after that commit finds the
        // claim released. One that has come before is closed now.
        drop(lease);
        Box::pin(self.streams.close_sockets_of(&self.grain, self.claim)).await;
    }

    async fn send_frames(&self) {
        while let Some((frames, charges)) = self.next_batch() {
            if frames.is_empty() {
                self.has_work.notified().await;
                continue;
            }
            let end = |id, failure: &CallFailure| {
                let state = self.lock();
                self.end(state.members.get(&id), failure);
            };
            Box::pin(self.streams.deliver_frames(&self.grain, frames, end)).await;
            drop(charges);
        }
    }

    /// Returns `None` once the room is empty, and then takes no further socket.
    fn next_batch(&self) -> Option<(Vec<Frame>, Vec<Option<Charge>>)> {
        let (mut bytes, mut state) = (0, self.lock());
        let fits = |(frame, _): &&(Frame, _)| {
            let before = bytes;
            bytes += frame.event.size();
            before < BATCH_BYTES
        };
        let count = state.queue.iter().take(BATCH_FRAMES).take_while(fits).count();
        if count > 0 || !state.members.is_empty() {
            let batch = state.queue.drain(..count).unzip();
            if count == 0 {
                state.queue.shrink_to(4);
            }
            return Some(batch);
        }
        drop(state);
        let is_unused = self.retire_if(|state| state.members.is_empty() && state.queue.is_empty());
        // Whoever has joined meanwhile notifies the room later.
        (!is_unused).then(Default::default)
    }

    /// Leaves new sockets to another room if the state says so, and returns whether it does.
    fn retire_if(&self, decide: impl FnOnce(&mut State) -> bool) -> bool {
        let mut rooms = self.streams.rooms.lock().expect("no panic under this lock");
        let is_retired = decide(&mut self.lock());
        if is_retired && rooms.get(&self.grain.id()).is_some_and(|room| room.claim == self.claim) {
            rooms.remove(&self.grain.id());
        }
        is_retired
    }

    /// Passes the grain's events to their sockets, until that would leave a gap.
    async fn follow(&self) -> CallFailure {
        let (inbox, source) = (Arc::default(), (&self.grain, SOCKET_TOPIC));
        let _stream = match self.streams.subscribe(source, None, &Identity::default(), &inbox) {
            Ok(stream) => stream,
            Err(failure) => return failure,
        };
        let lost = || CallFailure::before(Code::Overloaded, "messages to this WebSocket were lost: reconnect");
        loop {
            let mut updates = VecDeque::new();
            if poll_fn(|cx| inbox.poll_take(cx, FAN_OUT_BYTES, &mut updates))
                .await
                .is_err()
            {
                return lost();
            }
            let (mut events, mut failure) = (Vec::with_capacity(updates.len()), None);
            for (_, shared) in updates {
                match &shared.update {
                    _ if failure.is_some() => break,
                    Update::Event(..) => events.push(shared),
                    Update::Ready(_) => drop(self.is_ready.send_replace(true)),
                    Update::Gap(..) => failure = Some(lost()),
                    Update::Reset(_) => {
                        failure = Some(CallFailure::before(Code::NotFound, "the grain was deleted or restored"))
                    }
                    Update::Ended(cause) => failure = Some(cause.clone()),
                    Update::Value(_) | Update::Failed(..) | Update::Deployed => {}
                }
            }
            self.fan_out(&events);
            match failure {
                Some(failure) => return failure,
                None => tokio::task::consume_budget().await,
            }
        }
    }

    /// Wakes each socket once, however many of the events are for it.
    fn fan_out(&self, events: &[Arc<Shared>]) {
        let (limit, metrics) = (self.streams.backlog_limit(events), &self.streams.host.metrics);
        let (mut state, mut receivers) = (self.lock(), Vec::new());
        for event in events {
            let mut add = |id: SocketId, member: &mut Member| {
                if member.is_open {
                    receivers.extend(member.pending.is_empty().then_some(id));
                    member.pending.push(event.clone());
                }
            };
            let Update::Event(_, line) = &event.update else {
                continue;
            };
            let audience = match SocketOutput::parse(line) {
                Some(SocketOutput::Text(audience, _) | SocketOutput::Binary(audience, _)) => audience,
                Some(SocketOutput::Closed(id, ..)) => Audience::Only(vec![id]),
                Some(SocketOutput::Opened(offer)) => {
                    self.opened(&mut state, offer);
                    continue;
                }
                None => {
                    tracing::error!(grain = %self.grain, "ignoring an event for WebSockets that this release cannot read");
                    continue;
                }
            };
            match audience {
                Audience::Only(ids) => {
                    for id in ids {
                        state
                            .members
                            .get_mut(&id)
                            .into_iter()
                            .for_each(|member| add(id, member));
                    }
                }
                Audience::Except(ids) => {
                    let others = state
                        .members
                        .iter_mut()
                        .filter(|(id, _)| ids.binary_search(id).is_err());
                    others.for_each(|(id, member)| add(*id, member));
                }
            }
        }
        for id in receivers {
            let member = state.members.get_mut(&id).expect("the room has stayed locked");
            if member.inbox.push(0, &std::mem::take(&mut member.pending), limit) {
                metrics.slow_stream_clients.inc();
            }
        }
    }

    fn opened(&self, state: &mut State, Offer { claim, id }: Offer) {
        match state.members.get_mut(&id) {
            Some(member) => member.is_open = true,
            // Its client has left, and the grain may have heard of that before its handler accepted it.
            None if claim == self.claim => {
                let event = SocketEvent::Close(ABNORMAL, Arc::default());
                state.queue.push_back((
                    Frame {
                        socket: id,
                        number: 0,
                        event,
                    },
                    None,
                ));
                self.has_work.notify_one();
            }
            None => {}
        }
    }

    /// Ends all sockets. Their clients reconnect to another room.
    fn fail(&self, failure: CallFailure) {
        tracing::debug!(grain = %self.grain, %failure, "closing a grain's WebSockets");
        self.retire_if(|state| {
            self.end(state.members.values(), &failure);
            state.failure = Some(failure);
            true
        });
        self.is_ready.send_replace(true);
    }

    fn end<'a>(&self, members: impl IntoIterator<Item = &'a Member>, failure: &CallFailure) {
        let ended = [self.streams.share(Update::Ended(failure.clone()))];
        for member in members {
            member.inbox.push(0, &ended, usize::MAX);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.0.bytes.fetch_sub(self.1, Ordering::AcqRel) >= WINDOW_BYTES {
            self.0.reader.wake();
        }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.id)
    }
}

fn no_memory() -> CallFailure {
    CallFailure::before(
        Code::Overloaded,
        "the host's memory budget has no room for this WebSocket: retry later",
    )
}
