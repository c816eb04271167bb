//! WebSockets that a grain serves itself, with any protocol on top.
//!
//! A [handler](crate::handlers) calls [`accept`], and the grain's [`#[on_message]`](macro@crate::on_message) and
//! [`#[on_close]`](macro@crate::on_close) methods then run for the socket. The host holds the connection, so an idle
//! socket keeps no grain in memory, and survives evictions and deploys.
//!
//! Accepting, sending, closing and setting a socket's state are [effects](crate::effects): frames leave after the turn
//! has committed, and a panic discards them. Any writing method can use a socket, and so can a task, which passes
//! `&task` as the context.
//!
//! ```
//! use granary_sdk::effects::EffectError;
//! use granary_sdk::handlers::{Request, Response};
//! use granary_sdk::prelude::*;
//! use granary_sdk::sockets::{self, Close, Message, Socket};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Room;
//!
//! #[grain(socket_state = String)]
//! impl Room {
//!     #[http]
//!     pub fn join(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
//!         let name = request.uri().query().unwrap_or("somebody");
//!         let (socket, response) = sockets::accept(ctx, &request, name)?;
//!         socket.send(ctx, "welcome")?;
//!         Ok(response)
//!     }
//!
//!     #[on_message]
//!     fn relay(&mut self, ctx: &Context, socket: Socket, message: Message) -> Result<(), EffectError> {
//!         sockets::broadcast_except(ctx, message, &socket)
//!     }
//!
//!     #[on_close]
//!     fn leave(&mut self, ctx: &Context, socket: Socket, _close: Close) -> Result<(), EffectError> {
//!         let name: String = socket.state(ctx)?;
//!         sockets::broadcast(ctx, format!("{name} has left"))
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Room>();
//! let join = |url| host.connect::<Room>("lobby", "join", Request::get(url).body("").unwrap());
//! let (ann, bob) = (join("/?ann").unwrap(), join("/?bob").unwrap());
//! ann.send("hi");
//! ann.close(1000, "");
//! assert_eq!(bob.receive_all(), ["welcome", "hi", "ann has left"].map(Message::from));
//! ```

mod message;
mod socket;

use std::borrow::Borrow;

use http::HeaderValue;
use http::header::{SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use serde::Serialize;

use crate::Context;
use crate::effects::EffectError;
use crate::handlers::{Request, Response};
use crate::host_functions::wit::sockets::{self as wit, Payload};
use crate::host_functions::{accept_socket, open_sockets, refusal, send_to_sockets};

pub use message::{Close, Message};
pub use socket::Socket;

/// Has the host's offer in a request, and [`ACCEPTED`] in a response.
pub(crate) const SOCKET_HEADER: &str = "granary-socket";
pub(crate) const ACCEPTED: &str = "accepted";

/// Accepts a WebSocket handshake. `state` is the socket's first [state](Socket::state); pass `&()` for none.
///
/// The socket can be used at once. The handler must return the response, to which it may add headers such as cookies.
/// If it returns anything else, the socket is closed.
///
/// # Errors
/// `bad_arguments` if the request is not a handshake, which the client gets with status 400 if the handler passes it on.
/// `quota` if the grain has too many sockets, and those of [`Socket::set_state`].
pub fn accept<B>(
    ctx: &Context,
    request: &Request<B>,
    state: &(impl Serialize + ?Sized),
) -> Result<(Socket, Response), EffectError> {
    ctx.note_effect(open(ctx, request, None, state))
}

/// Like [`accept`], and selects one of the subprotocols that the client has [offered](protocols).
///
/// # Errors
/// As for [`accept`]. It is also `bad_arguments` if the client has not offered `protocol`.
pub fn accept_with_protocol<B>(
    ctx: &Context,
    request: &Request<B>,
    protocol: &str,
    state: &(impl Serialize + ?Sized),
) -> Result<(Socket, Response), EffectError> {
    ctx.note_effect(open(ctx, request, Some(protocol), state))
}

/// Returns the subprotocols that the client offers, in its order of preference.
///
/// ```
/// # use granary_sdk::{handlers::Request, sockets};
/// let request = Request::get("/").header("sec-websocket-protocol", "chat.v2, chat");
/// assert_eq!(sockets::protocols(&request.body(()).unwrap()), ["chat.v2", "chat"]);
/// ```
pub fn protocols<B>(request: &Request<B>) -> Vec<&str> {
    let lines = request.headers().get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let names = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','));
    names.map(str::trim).filter(|name| !name.is_empty()).collect()
}

/// Returns the grain's open sockets.
///
/// # Panics
/// If the grain's type has no handler, socket hook or task.
pub fn all(ctx: &Context) -> Vec<Socket> {
    let listed = open_sockets(ctx).map_err(refusal);
    let ids = listed.unwrap_or_else(|error| panic!("cannot list the sockets: {error}"));
    ids.iter().map(|id| Socket::of(id)).collect()
}

/// Sends a message to all open sockets. It costs the grain the same for any number of them.
///
/// # Errors
/// As for [`Socket::send`].
pub fn broadcast(ctx: &Context, message: impl Into<Message>) -> Result<(), EffectError> {
    send(ctx, message.into(), None, Vec::new())
}

/// Sends a message to all open sockets but one, which is usually its author's.
///
/// # Errors
/// As for [`Socket::send`].
pub fn broadcast_except(ctx: &Context, message: impl Into<Message>, except: &Socket) -> Result<(), EffectError> {
    send(ctx, message.into(), None, vec![except.id().to_owned()])
}

/// Sends a message to those of `sockets` that are open.
///
/// # Errors
/// As for [`Socket::send`].
pub fn send_to(
    ctx: &Context,
    sockets: impl IntoIterator<Item = impl Borrow<Socket>>,
    message: impl Into<Message>,
) -> Result<(), EffectError> {
    let to = Vec::from_iter(sockets.into_iter().map(|socket| socket.borrow().id().to_owned()));
    match to.is_empty() {
        true => Ok(()),
        false => send(ctx, message.into(), Some(to), Vec::new()),
    }
}

fn send(ctx: &Context, message: Message, to: Option<Vec<String>>, except: Vec<String>) -> Result<(), EffectError> {
    let payload = match message {
        Message::Text(text) => Payload::Text(text),
        Message::Binary(bytes) => Payload::Binary(bytes),
    };
    let sent = send_to_sockets(ctx, &wit::Message { payload, to, except });
    ctx.note_effect(sent.map_err(refusal))
}

fn open<B>(
    ctx: &Context,
    request: &Request<B>,
    protocol: Option<&str>,
    state: &(impl Serialize + ?Sized),
) -> Result<(Socket, Response), EffectError> {
    let offer = offer(request)?;
    let mut response = Response::default();
    let headers = response.headers_mut();
    headers.insert(SOCKET_HEADER, HeaderValue::from_static(ACCEPTED));
    if let Some(protocol) = protocol {
        if !protocols(request).contains(&protocol) {
            let why = format!("the client must offer the WebSocket subprotocol `{protocol}`");
            return Err(EffectError::new("bad_arguments", why));
        }
        let protocol = protocol.parse().expect("it is part of a header");
        headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    let state = socket::encode_state(state)?;
    let id = accept_socket(ctx, offer, &state).map_err(refusal)?;
    Ok((Socket::of(&id), response))
}

fn offer<B>(request: &Request<B>) -> Result<&str, EffectError> {
    let header = |name: &str| request.headers().get(name)?.to_str().ok();
    match (header(SOCKET_HEADER), header(UPGRADE.as_str())) {
        (Some(offer), _) => Ok(offer),
        (None, Some("websocket")) => Err(EffectError::new(
            "effect_not_allowed",
            "a stateless type cannot accept a WebSocket: forward the request to a grain",
        )),
        (None, _) => Err(EffectError::new(
            "bad_arguments",
            "expected a WebSocket handshake: connect to this URL with a WebSocket client",
        )),
    }
}
