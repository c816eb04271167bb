//! Clients of live reads and subscriptions: server-sent events, and tungstenite's WebSocket client.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, HandshakeError, Message, WebSocket};

use crate::{Client, Host, Request, built};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A stream of server-sent events.
pub struct Events(Box<dyn Iterator<Item = String>>);

/// One server-sent event.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Event {
    /// Empty for the default type.
    pub name: String,
    /// The `id` field.
    pub id: Option<String>,
    /// The `data` field.
    pub data: Value,
}

/// A WebSocket to a host.
#[derive(Debug)]
pub struct Socket(pub WebSocket<TcpStream>);

/// Deploys a guest as a new revision with the same code.
pub fn redeploy(client: &mut Client, guest: &str) {
    let custom_section = b"\0\x02\x01x";
    let reply = client.deploy(guest, &[&built::module_bytes(guest)[..], custom_section].concat());
    assert_eq!(reply.json()["revision"], 2, "{}", reply.text());
}

impl Events {
    /// Opens a stream without headers.
    #[track_caller]
    pub fn open(host: &Host, path: &str) -> Events {
        Events::try_open(host.client(), &Request::new("GET", path)).expect("the stream opens")
    }

    /// Returns `None` unless the host answers with status 200.
    pub fn try_open(mut client: Client, request: &Request<'_>) -> Option<Events> {
        client.write(request).ok()?;
        let mut lines = client.into_lines();
        lines
            .next()?
            .starts_with("HTTP/1.1 200")
            .then(|| Events(Box::new(lines)))
    }

    /// The data of the next event, which must have this type.
    #[track_caller]
    pub fn expect(&mut self, name: &str) -> Value {
        let event = self.next().expect("the stream goes on");
        assert_eq!(event.name, name, "{event:?}");
        event.data
    }

    /// Reads values until this one.
    #[track_caller]
    pub fn until(&mut self, value: &Value) {
        while self.expect("") != *value {}
    }
}

impl Iterator for Events {
    type Item = Event;

    /// The host ends chunks between events and writes `data` last, so the chunks' sizes are just further lines to skip.
    fn next(&mut self) -> Option<Event> {
        let mut event = Event::default();
        loop {
            match self.0.next()?.split_once(": ") {
                Some(("event", name)) => event.name = name.to_owned(),
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("data", data)) => {
                    // A connection may break within a line.
                    event.data = serde_json::from_str(data).ok()?;
                    return self.0.next().map(|_| event);
                }
                _ => {}
            }
        }
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Events")
    }
}

impl Socket {
    /// Connects without headers.
    pub fn open(host: &Host) -> Socket {
        Socket::try_open(host.address(), &[]).unwrap()
    }

    /// Fails with the status of a refused handshake.
    pub fn try_open(address: SocketAddr, headers: &[(&'static str, &str)]) -> Result<Socket, u16> {
        let mut request = format!("ws://{address}/v1/socket").into_client_request().unwrap();
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        match tungstenite::client(request, stream) {
            Ok((socket, _)) => Ok(Socket(socket)),
            Err(HandshakeError::Failure(tungstenite::Error::Http(response))) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    /// Sends a message.
    pub fn send(&mut self, message: &Value) {
        self.0.send(Message::text(message.to_string())).unwrap();
    }

    /// Sends a request about `TYPE/KEY/NAME`, with further fields.
    pub fn request(&mut self, op: &str, id: u64, target: &str, mut fields: Value) {
        let parts: Vec<&str> = target.split('/').collect();
        let name = if op == "subscribe" { "topic" } else { "method" };
        let target = json!({"op": op, "id": id, "type": parts[0], "key": parts[1], name: parts[2]});
        fields
            .as_object_mut()
            .unwrap()
            .extend(target.as_object().unwrap().clone());
        self.send(&fields);
    }

    /// The next message that is not a heartbeat.
    #[track_caller]
    pub fn receive(&mut self) -> Value {
        loop {
            match self.0.read().unwrap() {
                Message::Text(text) if text != r#"{"op":"heartbeat"}"# => return serde_json::from_str(&text).unwrap(),
                Message::Close(frame) => panic!("closed: {frame:?}"),
                _ => {}
            }
        }
    }

    /// The next message, which must have this `op`.
    #[track_caller]
    pub fn expect(&mut self, op: &str) -> Value {
        let message = self.receive();
        assert_eq!(message["op"], op, "{message}");
        message
    }

    /// Skips to the host's last message, and returns its error code and the close frame's code.
    pub fn closed(&mut self) -> (String, u16) {
        let last = std::iter::repeat_with(|| self.receive()).find(|message| message["op"] == "close");
        let code = last.unwrap()["error"]["code"].as_str().unwrap().to_owned();
        match self.0.read().unwrap() {
            Message::Close(Some(frame)) => (code, frame.code.into()),
            other => panic!("expected a close frame: {other:?}"),
        }
    }
}
