//! An established connection with an authenticated peer.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use granary_core::id::HostId;
use quinn::Connection;

use super::Quic;
use super::known::Met;
use super::message::{Writer, close_if_open};
use super::tls::{Protocol, protocol};
use super::traffic::Counted;
use super::watchdog::{Request, Watched};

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
    pub(super) met: Met,
    pub(super) writer: Writer,
    /// How many bytes the connection will have sent, at least, when the last frame has left.
    frames_end: AtomicU64,
    _counted: Counted,
    /// Hops have QUIC's own short idle timeout instead.
    watched: Option<Watched>,
}

impl Link {
    /// Checks that the process at the other end is the one accepted as host `peer`. Otherwise the connection is closed.
    pub(super) fn new(quic: &Quic, peer: HostId, path: Path, connection: Connection) -> Result<Link, String> {
        let address = path.address();
        // After a restart, the unused connections with the earlier process would linger, and make this one a rival.
        quic.watchdog.probe(peer);
        let is_quiet = matches!(protocol(&connection), Some(Protocol::Peers(_)));
        Ok(Link {
            met: quic.meet(peer, address, &connection)?,
            _counted: quic.traffic().begin(&connection, address.is_none()),
            watched: is_quiet.then(|| quic.watchdog.watch(peer, &connection)),
            writer: Writer::default(),
            frames_end: AtomicU64::new(0),
            connection,
            peer,
            path,
        })
    }

    /// Hold the result while a response is awaited, so that the wait ends soon if the peer is gone.
    pub(super) fn request(&self) -> Option<Request> {
        self.watched.as_ref().map(Watched::request)
    }

    /// Notes that a frame is given to QUIC.
    pub(super) fn note_frame(&self, bytes: usize) {
        let start = self.frames_end.load(Ordering::Relaxed).max(self.sent_bytes());
        self.frames_end.store(start + bytes as u64, Ordering::Relaxed);
    }

    /// The bytes of frames that QUIC has yet to send. quinn does not tell, so this errs low: it takes all traffic for frames.
    pub(super) fn buffered_bytes(&self) -> u64 {
        (self.frames_end.load(Ordering::Relaxed)).saturating_sub(self.sent_bytes())
    }

    fn sent_bytes(&self) -> u64 {
        self.connection.stats().udp_tx.bytes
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
