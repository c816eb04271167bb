//! A WebSocket that a handler has accepted, in one task. Each round reads what has arrived and writes all that is ready with one
//! flush.
//!
//! **Not here:** the way to the grain and back (`granary_services::streams`).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::BoxFuture;
use futures_util::{SinkExt, StreamExt};
use granary_core::api::Code;
use granary_core::id::GrainName;
use granary_core::identity::User;
use granary_core::system::{Offer, SOCKET_MESSAGE_LIMIT, SOCKET_UNANSWERED, SocketEvent, SocketOutput};
use granary_grain::sockets::frames;
use granary_services::streams::{Connection, Shared, Update};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, Sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::forwarded::Arrival;
use super::liveness::Liveness;
use super::socket_input::Input;
use crate::Response;
use crate::access::Principal;
use crate::api::Api;
use crate::error::HttpError;
use crate::memory::Memory;
use crate::streams::handshake::Handshake;
use crate::streams::interruption::restarting;
use crate::streams::places::{Carrier, HEARTBEAT, Place};

/// The library's buffers, which every idle connection holds.
const READ_BUFFER: usize = 2 << 10;
const WRITE_BUFFER: usize = 8 << 10;
/// Longer messages are fragmented. The library's buffer never shrinks, so it must not have to hold one whole.
const FRAME_BYTES: usize = 16 << 10;
/// Bytes of messages that leave the inbox at once.
const TAKEN_BYTES: usize = 64 << 10;
/// A client that has been quiet may send this much time's messages at once.
const BURST: Duration = Duration::from_secs(2);
/// How long a client has to read the messages before the host's close frame, unless the host is stopping.
const LINGER: Duration = Duration::from_secs(30);
/// How long the closing handshake may take after that.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

type Socket = WebSocketStream<Input<TokioIo<Upgraded>>>;

/// A connection that a handler may accept.
pub(super) struct Candidate {
    connection: Connection,
    place: Place,
}

/// Why a session ends, as the grain's hook learns it.
struct End {
    code: u16,
    reason: String,
    /// Whether the client has yet to be told.
    is_ours: bool,
}

struct Session {
    socket: Socket,
    interruption: BoxFuture<'static, HttpError>,
    updates: VecDeque<(u64, Arc<Shared>)>,
    /// The rest of the message that is being written.
    unsent: Option<(Data, Bytes)>,
    heartbeat: Pin<Box<Sleep>>,
    liveness: Liveness,
    /// What a message costs of the rate limit, and when those so far are paid off.
    interval: Duration,
    paid_off: Instant,
    throttle: Option<Pin<Box<Sleep>>>,
}

impl Candidate {
    /// Reserves all that the connection needs, so that a handler accepts none that the host then has to refuse.
    pub(super) async fn prepare(api: &Api, arrival: Arrival, grain: &GrainName) -> Result<Candidate, HttpError> {
        if *api.draining.borrow() {
            return Err(restarting());
        }
        let place = api
            .streams
            .take((arrival.address, arrival.ends.peer.ip()), Carrier::Socket)?;
        let late = |_| HttpError::new(Code::Deadline, "the grain cannot be reached in time; retry later");
        let connection = timeout(api.config.default_deadline, api.services.streams.connect(grain)).await;
        Ok(Candidate {
            connection: connection.map_err(late)??,
            place,
        })
    }

    pub(super) fn offer(&self) -> Offer {
        self.connection.offer()
    }

    /// For a successful response that does not accept the connection. The grain logs that if it has accepted it all the same.
    pub(super) fn leave_unanswered(self) {
        self.connection.close(1006, SOCKET_UNANSWERED);
    }

    /// Makes `response` the one that opens the WebSocket, and serves that.
    pub(super) fn open(self, api: &Api, (handshake, user): (Handshake, Arc<User>), response: &mut Response) {
        let (Candidate { mut connection, place }, upgraded) = (self, handshake.accept(response));
        let memory = api.body_memory.for_user(Some(user.account())).into_owned();
        let interruption = api.interruption(&Principal::User(user));
        let interval = Duration::from_secs(1) / api.config.user_rate.max(1);
        tokio::spawn(async move {
            let Ok(upgraded) = upgraded.await else { return };
            let mut session = Box::pin(Session::new((upgraded, memory), interruption, interval)).await;
            let end = loop {
                match poll_fn(|cx| session.round(cx, &mut connection)).await {
                    Ok(()) => session = Box::pin(session.with_small_buffers()).await,
                    Err(end) => break end,
                }
            };
            connection.close(end.code, &end.reason);
            Box::pin(session.close(end)).await;
            drop(place);
        });
    }
}

impl Session {
    async fn new(
        (upgraded, memory): (Upgraded, Memory),
        interruption: BoxFuture<'static, HttpError>,
        interval: Duration,
    ) -> Box<Session> {
        Box::new(Session {
            socket: socket_on(Input::new(TokioIo::new(upgraded), memory)).await,
            interruption,
            updates: VecDeque::new(),
            unsent: None,
            heartbeat: Box::pin(tokio::time::sleep(HEARTBEAT)),
            liveness: Liveness::default(),
            interval,
            paid_off: Instant::now(),
            throttle: None,
        })
    }

    async fn with_small_buffers(mut self: Box<Self>) -> Box<Session> {
        self.socket = socket_on(self.socket.into_inner().renewed()).await;
        self
    }

    /// Does all that can be done without waiting. Ready without an error when the library's buffers have grown and are empty.
    fn round(&mut self, cx: &mut Context<'_>, connection: &mut Connection) -> Poll<Result<(), End>> {
        if let Poll::Ready(reason) = self.interruption.as_mut().poll(cx) {
            let end = End::of(reason.code());
            // `close` awaits it again.
            self.interruption = Box::pin(std::future::ready(reason));
            return Poll::Ready(Err(end));
        }
        let has_read_all = self.read(cx, connection)?;
        while self.heartbeat.as_mut().poll(cx).is_ready() {
            let received = std::mem::take(&mut self.socket.get_mut().position.received);
            if !self.liveness.beat(received, has_read_all) {
                return Poll::Ready(Err(End::gone()));
            }
            self.heartbeat.as_mut().reset(Instant::now() + HEARTBEAT);
            self.updates.shrink_to(4);
        }
        ready!(self.poll_write(cx, connection))?;
        let position = &self.socket.get_ref().position;
        match has_read_all && position.is_between_messages() && position.peak_bytes > READ_BUFFER {
            true => Poll::Ready(Ok(())),
            false => Poll::Pending,
        }
    }

    /// Returns whether the socket has no further message. One that sends too many, or faster than its grain runs them, is not
    /// read, which slows it down without a loss.
    fn read(&mut self, cx: &mut Context<'_>, connection: &mut Connection) -> Result<bool, End> {
        loop {
            self.throttle.take_if(|throttle| throttle.as_mut().poll(cx).is_ready());
            if self.throttle.is_some() || connection.poll_ready(cx).is_pending() {
                return Ok(false);
            }
            let Poll::Ready(message) = self.socket.poll_next_unpin(cx) else {
                return Ok(true);
            };
            self.liveness.heard();
            let now = Instant::now();
            self.paid_off = self.paid_off.max(now) + self.interval;
            self.throttle =
                (self.paid_off > now + BURST).then(|| Box::pin(tokio::time::sleep_until(self.paid_off - BURST)));
            let event = match message.ok_or_else(End::gone)?.map_err(explain)? {
                Message::Text(text) => SocketEvent::Text(text.as_str().into()),
                Message::Binary(bytes) => SocketEvent::Binary(bytes[..].into()),
                Message::Close(frame) => {
                    let (code, reason) =
                        frame.map_or((1005, String::new()), |it| (it.code.into(), it.reason.to_string()));
                    return Err(End {
                        code,
                        reason,
                        is_ours: false,
                    });
                }
                Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => continue,
            };
            frames::check_size(&event).map_err(|reason| End::ours(1009, &reason))?;
            connection.push(event).map_err(|failure| End::of(failure.code))?;
        }
    }

    /// Ready when everything has been flushed.
    fn poll_write(&mut self, cx: &mut Context<'_>, connection: &Connection) -> Poll<Result<(), End>> {
        loop {
            ready!(self.socket.poll_ready_unpin(cx)).map_err(|_| End::gone())?;
            let ping = self.liveness.take_ping().then(|| Message::Ping(Bytes::new()));
            if let Some(frame) = ping.or_else(|| self.next_frame()) {
                self.socket.start_send_unpin(frame).map_err(|_| End::gone())?;
            } else if let Some((_, shared)) = self.updates.pop_front() {
                self.unsent = Some(message(&shared)?);
            } else {
                match connection.inbox().poll_take(cx, TAKEN_BYTES, &mut self.updates) {
                    Poll::Ready(taken) => taken.map_err(|failure| End::of(failure.code))?,
                    Poll::Pending => return self.socket.poll_flush_unpin(cx).map_err(|_| End::gone()),
                }
            }
        }
    }

    fn next_frame(&mut self) -> Option<Message> {
        let (kind, mut rest) = self.unsent.take()?;
        let payload = rest.split_to(rest.len().min(FRAME_BYTES));
        let is_last = rest.is_empty();
        self.unsent = (!is_last).then_some((Data::Continue, rest));
        Some(Message::Frame(Frame::message(payload, OpCode::Data(kind), is_last)))
    }

    /// Whether or not the client does its part, the connection ends here.
    async fn close(self: Box<Self>, end: End) {
        let (
            Session {
                socket, interruption, ..
            },
            lingers,
        ) = (*self, end.is_ours);
        let give_up = async {
            if lingers {
                let _ = timeout(LINGER, interruption).await;
            }
            tokio::time::sleep(CLOSE_WAIT).await;
        };
        tokio::select! {
            _ = close(socket, end) => {}
            () = give_up => {}
        }
    }
}

async fn socket_on(input: Input<TokioIo<Upgraded>>) -> Socket {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER)
        .write_buffer_size(WRITE_BUFFER)
        .max_message_size(Some(SOCKET_MESSAGE_LIMIT))
        .max_frame_size(Some(SOCKET_MESSAGE_LIMIT));
    WebSocketStream::from_raw_socket(input, Role::Server, Some(config)).await
}

async fn close(mut socket: Socket, end: End) -> Option<()> {
    let frame = CloseFrame {
        code: end.code.into(),
        reason: end.reason.into(),
    };
    match end.is_ours {
        true => socket.close(Some(frame)).await.ok()?,
        // Sends the answer to the client's close frame. The library reports the connection as closed afterwards.
        false => drop(socket.flush().await),
    }
    // Closing with unread input would reset the connection, and the client could lose the last frames.
    let mut stream = socket.into_inner().renewed().stream;
    stream.shutdown().await.ok()?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink())
        .await
        .ok()
        .map(drop)
}

impl End {
    fn ours(code: u16, reason: &str) -> End {
        End {
            code,
            reason: reason.to_owned(),
            is_ours: true,
        }
    }

    fn gone() -> End {
        End {
            code: 1006,
            reason: String::new(),
            is_ours: false,
        }
    }

    /// The reason is only the error's code, because its detail may be a trap's message.
    fn of(error: Code) -> End {
        let code = match error {
            Code::NotFound | Code::UnknownType => 1001,
            Code::Unauthenticated | Code::SlowClient => 1008,
            Code::Moved => 1012,
            _ if error.is_retryable() => 1013,
            _ => 1011,
        };
        End::ours(code, error.as_str())
    }
}

/// The kind and payload of a message to the client. The payload is made once for all sockets that get it.
fn message(shared: &Shared) -> Result<(Data, Bytes), End> {
    let line = match &shared.update {
        Update::Event(_, line) => line,
        Update::Ended(failure) => return Err(End::of(failure.code)),
        _ => return Err(End::of(Code::Internal)),
    };
    let [text, binary] = &shared.encoded;
    let known = text
        .get()
        .map(|it| (Data::Text, it))
        .or_else(|| Some((Data::Binary, binary.get()?)));
    let (kind, payload) = match known {
        Some(known) => known,
        None => match SocketOutput::parse(line) {
            Some(SocketOutput::Text(_, data)) => {
                (Data::Text, text.get_or_init(|| Bytes::copy_from_slice(data.as_bytes())))
            }
            Some(SocketOutput::Binary(_, data)) => {
                let bytes = BASE64_STANDARD.decode(data).map_err(|_| End::of(Code::Internal))?;
                (Data::Binary, binary.get_or_init(|| bytes.into()))
            }
            Some(SocketOutput::Closed(_, code, reason)) => return Err(End::ours(code, reason)),
            Some(SocketOutput::Opened(_)) | None => return Err(End::of(Code::Internal)),
        },
    };
    Ok((kind, payload.clone()))
}

fn explain(error: Error) -> End {
    match error {
        Error::Capacity(_) => End::ours(1009, &frames::too_large()),
        Error::Io(error) if error.kind() == std::io::ErrorKind::OutOfMemory => End::of(Code::Overloaded),
        Error::Utf8(_) => End::ours(1007, "a text must be valid UTF-8"),
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => End::gone(),
        Error::Protocol(_) => End::ours(1002, "invalid frame"),
        _ => End::gone(),
    }
}
