//! An established connection with an authenticated peer.

use std::net::SocketAddr;

use granary_core::id::HostId;
use quinn::{Connection, VarInt};

use super::Quic;
use super::known::Met;
use super::message::Writer;
use super::tls::wire_version;
use super::traffic::Counted;
use crate::wire::WireVersion;

/// How a connection reaches its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Direct(SocketAddr),
    /// Through a tunnel, with the ID of the relay.
    Relayed(HostId),
}

impl Path {
    /// Returns the peer's address, which a relayed connection does not reveal.
    pub(super) fn address(self) -> Option<SocketAddr> {
        match self {
            Path::Direct(address) => Some(address),
            Path::Relayed(_) => None,
        }
    }
}

/// A connection whose peer has passed the identity checks. Dropping it closes the connection.
pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) peer: HostId,
    pub(super) path: Path,
    pub(super) version: WireVersion,
    pub(super) met: Met,
    pub(super) writer: Writer,
    _counted: Counted,
}

impl Link {
    /// Checks that the process at the other end is the one accepted as host `peer`. Otherwise the connection is closed.
    pub(super) fn new(quic: &Quic, peer: HostId, path: Path, connection: Connection) -> Result<Link, String> {
        let address = path.address();
        Ok(Link {
            met: quic.meet(peer, address, &connection)?,
            _counted: quic.traffic().begin(&connection, address.is_none()),
            writer: Writer::default(),
            version: wire_version(&connection),
            connection,
            peer,
            path,
        })
    }

    /// Returns the relay, unless the link is direct.
    pub(super) fn via(&self) -> Option<HostId> {
        match self.path {
            Path::Direct(_) => None,
            Path::Relayed(via) => Some(via),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        close_if_open(&self.connection);
    }
}

/// Closing a closed connection would replace the peer's reason, which tells whether its RPCs were delivered.
pub(super) fn close_if_open(connection: &Connection) {
    if connection.close_reason().is_none() {
        connection.close(VarInt::from_u32(0), b"");
    }
}
