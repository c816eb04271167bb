//! The test's end of a WebSocket, which sends the grain its frames as a host's HTTP server does.

use std::fmt;

use granary_core::api::Code;
use granary_core::id::{GrainName, HostId};
use granary_core::system::{Claim, Frame, Offer, SocketEvent, SocketId};
use granary_grain::sockets::frames::{check_close, check_size};
use granary_schema::description::SocketHook;
use http::HeaderMap;
use http::header::SEC_WEBSOCKET_PROTOCOL;

use crate::access::User;
use crate::handlers::{Request, Response};
use crate::sockets::{self, ACCEPTED, Close, Message, SOCKET_HEADER};
use crate::testing::errors::{failure, failure_of};
use crate::testing::{DeliveryOutcome, FailedDelivery, Host};
use crate::{CallError, FaultKind, Grain};

use super::clients::Connection;
use super::{PendingResponse, Target, failed, target};

/// The holder of all connections.
const CLAIM: Claim = Claim {
    host: HostId([0; 16]),
    nonce: 0,
};
/// A connection that has ended without a close frame.
const ABNORMAL: u16 = 1006;

/// The client's end of a WebSocket, as returned by [`Host::connect`]. The module [`sockets`] has an example.
///
/// Each method that acts on the connection or reads from it [settles](Host::settle) the host. Dropping the client
/// leaves the socket open.
#[derive(Debug)]
pub struct SocketClient<'h> {
    host: &'h Host,
    id: SocketId,
    id_text: String,
    headers: HeaderMap,
}

/// Why [`Host::connect`] has opened no WebSocket.
#[derive(Debug)]
pub enum ConnectError {
    /// The handler has returned this response instead of accepting.
    Refused(Box<Response>),
    /// The request has failed, as for [`Host::request`].
    Failed(CallError),
}

impl Host {
    /// Sends a request to a handler as a WebSocket handshake, otherwise like [`Host::request`]. To offer subprotocols,
    /// give it the header `sec-websocket-protocol`.
    ///
    /// # Errors
    /// If the handler does not return the response of [`sockets::accept`]. A socket that it has accepted is then
    /// closed.
    pub fn connect<G: Grain>(
        &self,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<SocketClient<'_>, ConnectError> {
        self.shake_hands(None, target::<G>(key, handler), request.map(Into::into))
    }

    /// Like [`Host::connect`], with the token of this user or visitor.
    ///
    /// # Errors
    /// Likewise, and if the handler's rule does not admit the user.
    pub fn connect_as<G: Grain>(
        &self,
        user: User,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<SocketClient<'_>, ConnectError> {
        self.shake_hands(Some(user), target::<G>(key, handler), request.map(Into::into))
    }

    fn shake_hands(
        &self,
        user: Option<User>,
        target: Target,
        request: Request,
    ) -> Result<SocketClient<'_>, ConnectError> {
        let offered = Vec::from_iter(sockets::protocols(&request).into_iter().map(str::to_owned));
        let id = SocketId(self.notes().clients.sockets.len() as u64 + 1);
        self.notes().clients.socket(id);
        let response = self.exchange(user, target, request, Some(id));
        let response = response.and_then(PendingResponse::wait).map_err(ConnectError::Failed);
        match response.and_then(|response| accepted_headers(response, &offered)) {
            Ok(headers) => Ok(SocketClient {
                host: self,
                id,
                id_text: id.to_string(),
                headers,
            }),
            Err(error) => {
                self.end_socket(id, ABNORMAL, "");
                Err(error)
            }
        }
    }

    fn end_socket(&self, id: SocketId, code: u16, reason: &str) {
        self.notes().clients.close(id, code, reason);
        self.settle();
    }

    /// Tells a grain that a connection has ended.
    pub(super) fn run_close_hook(&self, grain: &GrainName, socket: SocketId, Close { code, reason }: &Close) {
        let event = SocketEvent::Close((*code).into(), reason.as_str().into());
        self.notes().clients.has_hook_failed = false;
        let sent = self.local().send_frame(
            grain,
            Frame {
                socket,
                number: 0,
                event,
            },
        );
        let current = self
            .local()
            .current(&grain.kind)
            .expect("only a deployed type has grains");
        let Some(hook) = current.contract.socket_hook(SocketHook::Close) else {
            return;
        };
        let mut notes = self.notes();
        let returned = notes.turn(grain).fault.take().filter(|_| notes.clients.has_hook_failed);
        let cause = match (sent, returned) {
            // An earlier hook may have deleted the grain.
            (Err(cause), _) if cause.code != Code::NotFound => failure(cause),
            (_, Some(fault)) => {
                let code = fault.code.filter(|_| fault.kind == FaultKind::CallFailed);
                failure_of(code.as_deref().unwrap_or("guest_error"), fault.message, None)
            }
            _ => return,
        };
        // No client would tell the test of it.
        let report = FailedDelivery::new(DeliveryOutcome::CloseHookFailed, grain, &hook.name, cause);
        notes.failures.add(None, report);
    }
}

impl SocketClient<'_> {
    /// Returns the ID that the grain sees as [`Socket::id`](sockets::Socket::id).
    pub fn id(&self) -> &str {
        &self.id_text
    }

    /// Returns the subprotocol that the handler has selected.
    pub fn protocol(&self) -> Option<&str> {
        self.headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()
    }

    /// Returns the headers of the handshake's response, such as its cookies.
    pub fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// Sends a message, and runs the grain's [`#[on_message]`](macro@crate::on_message) method. As in a browser, the
    /// message is discarded if the socket has closed.
    pub fn send(&self, message: impl Into<Message>) {
        let event = match message.into() {
            Message::Text(text) => SocketEvent::Text(text.into()),
            Message::Binary(bytes) => SocketEvent::Binary(bytes.into()),
        };
        if let Err(reason) = check_size(&event) {
            return self.host.end_socket(self.id, 1009, &reason);
        }
        if let Some((grain, number)) = self.number_message() {
            // If the hook fails, the grain closes the socket, which is how a client learns of it.
            _ = self.host.local().send_frame(
                &grain,
                Frame {
                    socket: self.id,
                    number,
                    event,
                },
            );
        }
        self.host.settle();
    }

    /// Takes the oldest message that has arrived, also after the socket has closed.
    pub fn receive(&self) -> Option<Message> {
        self.read(|client| client.inbox.pop_front())
    }

    /// Takes all messages that have arrived, oldest first.
    pub fn receive_all(&self) -> Vec<Message> {
        self.read(|client| client.inbox.drain(..).collect())
    }

    /// Closes the socket, and runs the grain's [`#[on_close]`](macro@crate::on_close) method. If that fails, so does
    /// the test, unless it [takes the failure](Host::take_failures).
    ///
    /// # Panics
    /// If a close frame cannot have this code or reason; see [`Socket::close`](sockets::Socket::close).
    pub fn close(&self, code: u16, reason: &str) {
        check_close(code, reason).unwrap_or_else(|why| panic!("cannot close the socket: {why}"));
        self.host.end_socket(self.id, code, reason);
    }

    /// Loses the connection, as after a network failure or the death of its host. The grain sees the code 1006.
    pub fn disconnect(&self) {
        self.host.end_socket(self.id, ABNORMAL, "");
    }

    /// Returns how the socket was closed, by either side. `None` while it is open.
    pub fn close_status(&self) -> Option<Close> {
        self.read(|client| client.close.clone())
    }

    fn read<T>(&self, read: impl FnOnce(&mut Connection) -> T) -> T {
        self.host.settle();
        read(self.host.notes().clients.socket(self.id))
    }

    /// The grain and the number of the next message, unless the socket has closed.
    fn number_message(&self) -> Option<(GrainName, u64)> {
        let mut notes = self.host.notes();
        let socket = notes.clients.socket(self.id);
        socket.sent += 1;
        Some((socket.grain.clone().filter(|_| socket.close.is_none())?, socket.sent))
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(response) => write!(formatter, "the handler has answered {}", response.status()),
            Self::Failed(error) => error.fmt(formatter),
        }
    }
}

impl std::error::Error for ConnectError {}

/// What tells a handler that it may accept this connection.
pub(super) fn offer(id: SocketId) -> String {
    Offer { claim: CLAIM, id }.to_string()
}

fn accepted_headers(mut response: Response, offered: &[String]) -> Result<HeaderMap, ConnectError> {
    let answer = response.headers_mut().remove(SOCKET_HEADER);
    if response.status() != 200 || answer.is_none_or(|answer| answer != ACCEPTED) {
        return Err(ConnectError::Refused(Box::new(response)));
    }
    let headers = response.into_parts().0.headers;
    match Vec::from_iter(headers.get_all(SEC_WEBSOCKET_PROTOCOL))[..] {
        [] => Ok(headers),
        [selected] if offered.iter().any(|name| selected == name) => Ok(headers),
        _ => Err(ConnectError::Failed(failed(
            "internal",
            "the handler has selected a subprotocol that the client has not offered",
        ))),
    }
}
