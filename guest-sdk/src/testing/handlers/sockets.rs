//! The test's end of a WebSocket, and the turns of the grain's hooks.

use std::fmt;

use http::HeaderMap;
use http::header::SEC_WEBSOCKET_PROTOCOL;
use serde::Serialize;

use crate::access::User;
use crate::call::Failure;
use crate::error::PROPAGATED;
use crate::handlers::{Request, Response};
use crate::sockets::{self, ACCEPTED, Close, Message, SOCKET_HEADER};
use crate::testing::effects::Source;
use crate::testing::name::GrainName;
use crate::testing::turn::{self, Reply};
use crate::testing::undo::Tracking;
use crate::testing::{DeliveryOutcome, FailedDelivery, Host};
use crate::{CallError, Grain, RawCall};

use super::functions::{MESSAGE_BYTES, REASON_BYTES, check_close, size};
use super::table::{Accepted, Client, close};
use super::{PendingResponse, Target, failed, target};

/// A connection that has ended without a close frame.
const ABNORMAL: u16 = 1006;

/// The client's end of a WebSocket, as returned by [`Host::connect`]. The module [`sockets`] has an example.
///
/// Each method that acts on the connection or reads from it [settles](Host::settle) the host. Dropping the client
/// leaves the socket open.
#[derive(Debug)]
pub struct SocketClient<'h> {
    host: &'h Host,
    id: String,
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
    /// If the handler does not return the response of [`sockets::accept`]. A socket that it has accepted is then closed.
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

    /// Runs the hooks of the sockets that have closed, and returns whether there were any.
    pub(in crate::testing) fn run_close_hooks(&self) -> bool {
        let known = self.place().catalog.known();
        let all = known.served.grains.values().flat_map(|owned| &owned.sockets);
        let closed = Vec::from_iter(all.filter(|(_, it)| it.close.is_some()).map(|(id, _)| id.clone()));
        drop(known);
        closed.iter().for_each(|id| self.run_close_hook(id));
        !closed.is_empty()
    }

    fn shake_hands(
        &self,
        user: Option<User>,
        target: Target,
        request: Request,
    ) -> Result<SocketClient<'_>, ConnectError> {
        let offered = Vec::from_iter(sockets::protocols(&request).into_iter().map(str::to_owned));
        let mut known = self.place().catalog.known();
        let id = format!("{:016x}", known.served.clients.len() + 1);
        known.served.clients.insert(id.clone(), Client::default());
        drop(known);
        let response = self.exchange(user, target, request, Some(&id));
        let response = response.and_then(PendingResponse::wait).map_err(ConnectError::Failed);
        match response.and_then(|response| accepted_headers(response, &offered)) {
            Ok(headers) => Ok(SocketClient {
                host: self,
                id,
                headers,
            }),
            Err(error) => {
                self.end_socket(&id, &close(ABNORMAL, ""));
                Err(error)
            }
        }
    }

    fn end_socket(&self, id: &str, close: &Close) {
        self.place().catalog.known().served.end_socket(id, close);
        self.settle();
    }

    fn find_socket(&self, id: &str) -> Option<(GrainName, Accepted)> {
        let known = self.place().catalog.known();
        let mut grains = known.served.grains.iter();
        grains.find_map(|(grain, owned)| Some((grain.clone(), owned.sockets.get(id)?.clone())))
    }

    /// Returns the method's name and its reply, or `None` if the grain's type has no such hook.
    fn run_socket_hook(
        &self,
        (grain, socket): (&GrainName, &Accepted),
        hook: &str,
        args: (&str, &impl Serialize),
    ) -> Option<(&'static str, Reply)> {
        let hooks = self.place().catalog.kind(grain)?.socket_hooks;
        let (_, method) = hooks.iter().find(|(own, _)| *own == hook)?;
        let reply = self.place().answer(&turn::Request {
            id: self.outside().request_id().to_owned(),
            call: RawCall {
                grain_type: grain.grain_type.clone(),
                key: grain.key.clone(),
                method: (*method).to_owned(),
                args: serde_json::to_vec(&args).expect("a frame is made of strings and numbers"),
            },
            once: None,
            depth: 1,
            // Not a client's call, because the hook is internal.
            source: Source::Grain,
            caller: socket.caller.clone(),
            tracking: Tracking::default(),
        });
        Some((method, reply))
    }

    /// Returns how the socket is to be closed, if the message leads to that.
    fn run_message_hook(&self, id: &str, message: &Message) -> Option<Close> {
        let (grain, socket) = self.find_socket(id).filter(|(_, socket)| socket.close.is_none())?;
        if size(message) > MESSAGE_BYTES {
            return Some(close(
                1009,
                &format!("a message may have at most {MESSAGE_BYTES} bytes"),
            ));
        }
        let Some((_, reply)) = self.run_socket_hook((&grain, &socket), "message", (id, message)) else {
            return Some(close(1003, "this grain takes no messages"));
        };
        let Failure { code, message, .. } = reply.err()?;
        Some(match code.as_str() {
            "guest_error" if !message.starts_with(PROPAGATED) => {
                close(1008, &message[..message.floor_char_boundary(REASON_BYTES)])
            }
            code => close(1011, code),
        })
    }

    fn run_close_hook(&self, id: &str) {
        // An earlier hook may have deleted the grain.
        let Some((grain, socket)) = self.find_socket(id) else {
            return;
        };
        let ran = self.run_socket_hook((&grain, &socket), "close", (id, &socket.close));
        let mut known = self.place().catalog.known();
        known.served.grains.entry(grain.clone()).or_default().sockets.remove(id);
        // No client would tell the test of it.
        if let Some((method, Err(Failure { code, message, .. }))) = ran {
            known.agenda.failures.push(FailedDelivery {
                outcome: DeliveryOutcome::CloseHookFailed,
                grain_type: grain.grain_type,
                key: grain.key,
                method: method.to_owned(),
                code,
                message,
                attempts: 1,
            });
        }
    }
}

impl SocketClient<'_> {
    /// Returns the ID that the grain sees as [`Socket::id`](sockets::Socket::id).
    pub fn id(&self) -> &str {
        &self.id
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
        match self.host.run_message_hook(&self.id, &message.into()) {
            Some(close) => self.host.end_socket(&self.id, &close),
            None => self.host.settle(),
        }
    }

    /// Takes the oldest message that has arrived, also after the socket has closed.
    pub fn receive(&self) -> Option<Message> {
        self.read(|client| client.inbox.pop_front())
    }

    /// Takes all messages that have arrived, oldest first.
    pub fn receive_all(&self) -> Vec<Message> {
        self.read(|client| client.inbox.drain(..).collect())
    }

    /// Closes the socket, and runs the grain's [`#[on_close]`](macro@crate::on_close) method. If that fails, so does the
    /// test, unless it [takes the failure](Host::take_failures).
    ///
    /// # Panics
    /// If a close frame cannot have this code or reason; see [`Socket::close`](sockets::Socket::close).
    pub fn close(&self, code: u16, reason: &str) {
        check_close(code, reason).unwrap_or_else(|why| panic!("cannot close the socket: {why}"));
        self.host.end_socket(&self.id, &close(code, reason));
    }

    /// Loses the connection, as after a network failure or the death of its host. The grain sees the code 1006.
    pub fn disconnect(&self) {
        self.host.end_socket(&self.id, &close(ABNORMAL, ""));
    }

    /// Returns how the socket was closed, by either side. `None` while it is open.
    pub fn close_status(&self) -> Option<Close> {
        self.read(|client| client.close.clone())
    }

    fn read<T>(&self, read: impl FnOnce(&mut Client) -> T) -> T {
        self.host.settle();
        let mut known = self.host.place().catalog.known();
        read(known.served.clients.entry(self.id.clone()).or_default())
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
