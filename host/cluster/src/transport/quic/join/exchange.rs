//! A request and its response between two hosts that share the cluster secret but no certificate authority.
//!
//! ```text
//!   request    MAGIC, the client's proof, a `Request`
//!   response   the server's proof, a `Response`
//! ```
//!
//! TLS encrypts the connection but authenticates neither side. Each side sends a proof instead: a MAC, keyed by the
//! secret, of keying material exported from the TLS session (RFC 8446, section 7.5). A proof is thus useless on any other
//! connection, which defeats replays and relays, and each role has its own, which defeats reflection. The server
//! reveals nothing until the client's proof is verified.
//!
//! The exchange uses the join protocol's ALPN name. `MAGIC` takes the place of a token request's random host ID.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::founding::Answer;
use quinn::{Connection, ConnectionError, Endpoint, VarInt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{MOST, PENALTY, Welcome};
use crate::secret::Secret;
use crate::transport::quic::incompatible::{incompatible_release, lacks_common_protocol};
use crate::wire;

/// The start of every request, with the version of this exchange.
pub(super) const MAGIC: &[u8; 16] = b"granary-secret/1";
const EXPORTER_LABEL: &[u8] = b"EXPORTER-granary-cluster-secret";

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Asks for the host's state.
    Status { advertised: Option<SocketAddr> },
    /// Asks a member for a certificate.
    Join { host: HostId, public_key: Vec<u8> },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    /// The host's state, and the addresses of other hosts that it is in contact with.
    Status {
        answer: Answer,
        peers: Vec<SocketAddr>,
    },
    Admitted {
        cluster: ClusterId,
        welcome: Welcome,
    },
    Refused(String),
}

/// The side of a connection that a proof comes from.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Client,
    Server,
}

/// Why a message is not accepted. The number is the code with which a server closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("the two hosts have different cluster secrets")]
    WrongSecret = 16,
    #[error("the member was started without --cluster-secret-file")]
    NoSecret = 17,
    #[error("the two hosts run incompatible releases")]
    Undecodable = 18,
}

impl Rejection {
    /// Closes the connection, after a delay that limits the rate of guesses.
    pub(super) async fn close(self, connection: &Connection) {
        tokio::time::sleep(PENALTY).await;
        connection.close(VarInt::from_u32(self as u32), b"");
    }

    fn of(end: &ConnectionError) -> Option<Rejection> {
        let ConnectionError::ApplicationClosed(close) = end else {
            return None;
        };
        let all = [Rejection::WrongSecret, Rejection::NoSecret, Rejection::Undecodable];
        all.into_iter().find(|one| close.error_code.into_inner() == *one as u64)
    }
}

fn proof(connection: &Connection, secret: &Secret, role: Role) -> blake3::Hash {
    let context: &[u8] = match role {
        Role::Client => b"client",
        Role::Server => b"server",
    };
    let mut session = [0; 32];
    connection
        .export_keying_material(&mut session, EXPORTER_LABEL, context)
        .expect("the handshake is complete, and the output is short");
    secret.mac(&session)
}

/// Encodes a message with its sender's proof.
pub(super) fn seal(connection: &Connection, secret: &Secret, from: Role, message: &impl Serialize) -> Bytes {
    let magic: &[u8] = match from {
        Role::Client => MAGIC,
        Role::Server => &[],
    };
    let proof = proof(connection, secret, from);
    [magic, proof.as_bytes(), &wire::encode(message)].concat().into()
}

/// Verifies the sender's proof and decodes the message.
pub(super) fn open<T: DeserializeOwned>(
    connection: &Connection,
    secret: &Secret,
    from: Role,
    bytes: &[u8],
) -> Result<T, Rejection> {
    let bytes = match from {
        Role::Client => bytes.strip_prefix(MAGIC).ok_or(Rejection::Undecodable)?,
        Role::Server => bytes,
    };
    let (shown, message) = bytes.split_first_chunk::<32>().ok_or(Rejection::Undecodable)?;
    if proof(connection, secret, from) != *shown {
        return Err(Rejection::WrongSecret);
    }
    wire::decode(message).ok_or(Rejection::Undecodable)
}

/// Sends requests from a waiting host's cluster socket. Cheap to clone.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    pub(super) secret: Arc<Secret>,
}

impl Client {
    /// Sends one request on a new connection. The error is a message for the log.
    pub(super) async fn call(&self, to: SocketAddr, request: &Request, timeout: Duration) -> Result<Response, String> {
        let called = tokio::time::timeout(timeout, self.exchange(to, request)).await;
        called.unwrap_or_else(|_| Err("no response".to_owned()))
    }

    async fn exchange(&self, to: SocketAddr, request: &Request) -> Result<Response, String> {
        let connecting = self
            .endpoint
            .connect(to, "granary")
            .map_err(|error| error.to_string())?;
        let connection = connecting.await.map_err(|end| describe(&end))?;
        let request = seal(&connection, &self.secret, Role::Client, request);
        let Some(response) = round_trip(&connection, request).await else {
            let end = connection.close_reason();
            return Err(end.map_or_else(|| Rejection::Undecodable.to_string(), |end| describe(&end)));
        };
        open(&connection, &self.secret, Role::Server, &response).map_err(|rejection| rejection.to_string())
    }
}

/// Sends a request and reads the response. Returns `None` if the stream or the connection fails.
pub(super) async fn round_trip(connection: &Connection, request: Bytes) -> Option<Vec<u8>> {
    let (mut send, mut receive) = connection.open_bi().await.ok()?;
    send.write_chunk(request).await.ok()?;
    send.finish().ok()?;
    receive.read_to_end(MOST).await.ok()
}

fn describe(end: &ConnectionError) -> String {
    match (Rejection::of(end), end) {
        (Some(rejection), _) => rejection.to_string(),
        (None, ConnectionError::TimedOut) => "no response".to_owned(),
        (None, ConnectionError::ApplicationClosed(_)) => "the host is stopping".to_owned(),
        (None, other) if lacks_common_protocol(other) => incompatible_release(),
        (None, other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use granary_wire_schema::WireSchema;

    use super::*;

    #[test]
    fn golden_forms_of_the_secret_exchange_are_those_that_other_hosts_know() {
        WireSchema::default()
            .with::<SocketAddr>()
            .with::<Answer>()
            .with::<Request>()
            .with::<Response>()
            .check("secret");
    }
}
