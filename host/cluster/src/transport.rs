//! The interface that carries frames from host to host. Tests implement it with a network of their own.

pub(super) mod quic;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use granary_core::id::HostId;

use self::quic::{HandlerFuture, JoinFuture};

/// Carries frames to other hosts. Only [`Transport::call`] waits.
pub(crate) trait Transport: Send + Sync {
    /// Sends a frame, which may get lost, doubled or late. Frames keep their order within a connection.
    fn send(&self, to: HostId, frame: Bytes);

    /// Sends a long frame, which must not keep short ones waiting.
    fn send_bulk(&self, to: HostId, frame: Bytes);

    /// Like [`Transport::send`] or [`Transport::send_bulk`], for a frame that has these payloads.
    fn send_payloads(&self, to: HostId, frame: Bytes, is_bulk: bool, _payloads: &[PayloadId]) {
        match is_bulk {
            true => self.send_bulk(to, frame),
            false => self.send(to, frame),
        }
    }

    /// Whether a frame with this payload is still waiting to leave this host.
    fn is_unsent(&self, _to: HostId, _payload: PayloadId) -> bool {
        false
    }

    /// Sends a datagram, which gets there at once or not at all.
    fn datagram(&self, to: HostId, datagram: Bytes);

    /// Notes the address at which a host can be reached.
    fn learn(&self, host: HostId, address: SocketAddr);

    /// Looks which host is at an address of a seed. A host that is found is told as an event.
    fn dial(&self, seed: SocketAddr);

    /// Asks another host, and waits for the answer.
    fn call(&self, to: HostId, request: Bytes, patience: Duration) -> RpcFuture;

    /// Notes that `host` has been declared dead. RPCs that are waiting for a connection to it fail unsent.
    fn declared_dead(&self, _host: HostId) {}

    /// Fails all RPCs to `host`, which will not respond to them.
    fn abandon(&self, _host: HostId) {}

    /// Finds out whether the process of a silent host is gone, which is told as an event.
    fn check_port(&self, _host: HostId) {}

    /// Returns whether this host has an open connection to `host`.
    fn is_connected(&self, _host: HostId) -> bool {
        false
    }

    /// Returns whether `host` responds through a relay.
    fn is_relayed(&self, _host: HostId) -> bool {
        false
    }
}

/// Is the same for a message with a commit, a state or a configuration, and for its repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PayloadId(pub(crate) u64);

/// Asks another host a question that may be answered twice. A question that fails early goes out once more.
///
/// A host that was frozen for a while, or has restarted, has forgotten its connections. Its peers learn that only when
/// they use one.
pub(crate) async fn ask(
    transport: &dyn Transport,
    to: HostId,
    question: Bytes,
    patience: Duration,
) -> Result<Bytes, CallError> {
    let begun = Instant::now();
    let first = transport.call(to, question.clone(), patience).await;
    match patience.checked_sub(begun.elapsed()) {
        Some(left) if first.is_err() => transport.call(to, question, left).await,
        _ => first,
    }
}

/// The future answer to a call.
pub(crate) type RpcFuture = std::pin::Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>;

/// Why a call to another host got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request can't have reached the peer.
    #[error("{0}")]
    NotSent(String),
    /// The request may have reached the peer.
    #[error("{0}")]
    Unknown(String),
}

impl CallError {
    fn timed_out() -> CallError {
        CallError::Unknown("the request timed out".to_owned())
    }
}

/// Answers the questions of peers.
pub trait RpcHandler: Send + Sync {
    /// Answers a question of another host.
    fn answer(&self, from: HostId, question: Bytes) -> HandlerFuture;
    /// Prepares for a host that is about to join. Ends when this host takes part in the cluster, or can't.
    fn joins(&self, host: HostId, from: SocketAddr) -> JoinFuture;
}
