//! The test as the server of grains' HTTP requests, and as the client of their WebSockets.

use std::sync::Arc;

use granary_core::id::{GrainName, HostId};
use granary_core::system::{self, Claim, Offer, PartReceipt, SOCKET_UNANSWERED, SocketEvent, SocketId};
use granary_grain::sockets::frames;
use granary_local::{Local, Outgoing};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Outcome;
use crate::values::{Binary, base64, text};

/// The holder of all connections.
const CLAIM: Claim = Claim {
    host: HostId([0; 16]),
    nonce: 0,
};

/// The `name` of one of [`requests`].
#[derive(Deserialize)]
pub(crate) struct RequestName(String);

#[derive(Deserialize)]
pub(crate) struct Frame {
    socket: u64,
    number: u64,
    event: Event,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Event {
    Text(Arc<str>),
    Binary(Binary),
    Close(u32, Arc<str>),
}

pub(super) fn requests(local: &Local) -> Value {
    let show = |request: &Outgoing| {
        json!({
            "name": name_of(request),
            "idempotencyKey": system::idempotency_key(request.id, &request.fetch.callback),
            "number": request.id.number,
            "head": text(&request.fetch.head),
            "body": base64(&request.fetch.body),
        })
    };
    local.requests().iter().map(show).collect()
}

/// Does nothing if the request has been answered or cancelled.
pub(super) fn respond(local: &Local, name: &RequestName, result: &str) -> Value {
    find(local, name)
        .iter()
        .for_each(|request| local.respond(request, result));
    Value::Null
}

/// Returns false if the part has to be offered again, because the task has not asked for it yet.
pub(super) fn respond_in_part(local: &Local, name: &RequestName, index: u32, part: &str) -> Outcome {
    let receipt = find(local, name).map(|request| local.respond_in_part(&request, index, part));
    Ok((receipt.transpose()? != Some(PartReceipt::NotYet)).into())
}

fn find(local: &Local, name: &RequestName) -> Option<Outgoing> {
    local.requests().into_iter().find(|request| name_of(request) == name.0)
}

fn name_of(Outgoing { id, .. }: &Outgoing) -> String {
    format!("{:016x}-{}", id.generation, id.number)
}

/// What the holder of the socket with this number has to know.
pub(super) fn offer(number: u64) -> Value {
    let id = SocketId(number);
    json!({ "id": id.to_string(), "offer": Offer { claim: CLAIM, id }.to_string(), "unanswered": SOCKET_UNANSWERED })
}

pub(super) fn send_frame(local: &Local, grain: &GrainName, frame: system::Frame) -> Outcome {
    match frames::check_size(&frame.event) {
        Ok(()) => local.send_frame(grain, frame).map(|()| Value::Null),
        Err(reason) => Ok(reason.into()),
    }
}

impl From<Frame> for system::Frame {
    fn from(Frame { socket, number, event }: Frame) -> system::Frame {
        let event = match event {
            Event::Text(text) => SocketEvent::Text(text),
            Event::Binary(Binary(bytes)) => SocketEvent::Binary(bytes.into()),
            Event::Close(code, reason) => SocketEvent::Close(code, reason),
        };
        let socket = SocketId(socket);
        system::Frame { socket, number, event }
    }
}
