//! Messages of other hosts, as events.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::Life;

use super::allowance::Held;
use super::replace::Consent;
use crate::transport::CallError;

/// An answer on its way.
pub type HandlerFuture = Pin<Box<dyn Future<Output = RpcOutcome> + Send>>;

/// Outcome of a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RpcOutcome {
    /// The question is answered.
    With(Bytes),
    /// The question wasn't taken on: it can't be read here, or this host isn't ready for it.
    NotTaken,
    /// The task behind the question has gone without an answer. Nobody knows what it did.
    Lost,
}

/// First byte of an answer, before its bytes.
const WITH: u8 = 0;
const NOT_TAKEN: u8 = 1;

impl RpcOutcome {
    /// Returns the bytes that go back; none mean a lost answer.
    pub(super) fn written(self) -> Vec<Bytes> {
        match self {
            RpcOutcome::With(answer) => vec![Bytes::from_static(&[WITH]), answer],
            RpcOutcome::NotTaken => vec![Bytes::from_static(&[NOT_TAKEN])],
            RpcOutcome::Lost => Vec::new(),
        }
    }

    /// What the outcome means for the caller.
    pub(super) fn into_result(self) -> Result<Bytes, CallError> {
        match self {
            RpcOutcome::With(answer) => Ok(answer),
            RpcOutcome::NotTaken => {
                let why = "the peer is not ready, or runs a release that cannot decode the request";
                Err(CallError::NotSent(why.to_owned()))
            }
            RpcOutcome::Lost => Err(CallError::Unknown(
                "the peer failed while handling the request".to_owned(),
            )),
        }
    }

    /// Reads an outcome from the bytes that came back.
    pub(super) fn read(bytes: &Bytes) -> RpcOutcome {
        match bytes.first() {
            Some(&WITH) => RpcOutcome::With(bytes.slice(1..)),
            Some(&NOT_TAKEN) => RpcOutcome::NotTaken,
            _ => RpcOutcome::Lost,
        }
    }
}

/// Ends when this host is ready for others, or says why it isn't.
pub type JoinFuture = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Ends when the other hosts were told.
pub(crate) type Telling = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Ends with a member's response to a host that asks to be replaced.
pub(crate) type Consenting = Pin<Box<dyn Future<Output = Consent> + Send>>;

/// Ends with whether a peer may connect.
pub(crate) type Admitting = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Takes the messages of other hosts, each known by its certificate.
pub(crate) trait Events: Send + Sync {
    /// Takes a frame, with its share of held bytes.
    fn frame(&self, from: HostId, frame: Bytes, held: Held);
    /// Takes a datagram.
    fn datagram(&self, from: HostId, datagram: Bytes);
    /// Notes that `host` is at a dialled address.
    fn introduced(&self, host: HostId, address: std::net::SocketAddr);
    /// Notes that nothing listens at the address of `host`.
    fn port_closed(&self, _host: HostId) {}
    /// Answers a question that came on a connection of this version.
    fn ask(&self, from: HostId, question: Bytes) -> HandlerFuture;
    /// Prepares for a host that is about to join.
    fn joins(&self, host: HostId, from: std::net::SocketAddr) -> JoinFuture;
    /// Ends this process before it does any harm: host `by` takes another process for this host, for good.
    /// `is_outdated`: this process has an old directory, rather than a rival.
    fn disowned(&self, by: HostId, why: &str, is_outdated: bool);
    /// Whether this start of a host belongs to the cluster, beyond having its certificate.
    fn admits(&self, _host: HostId, _incarnation: u32) -> Admitting {
        Box::pin(std::future::ready(true))
    }
    /// Decides whether a host may set its directory aside. `is_at_home`: it asks from its known address.
    fn replaces(&self, _host: HostId, _is_at_home: bool) -> Consenting {
        Box::pin(std::future::ready(Err("this host replaces no others".to_owned())))
    }
    /// Tells others that the process `life` shows the identity of `host` and lacks commits that `host` has
    /// acknowledged, which were durable up to `durable`. Ends when they know.
    fn rewound(&self, host: HostId, life: Life, durable: Lsn) -> Telling;
    /// Returns the other hosts' addresses, for a host that joins.
    fn hosts(&self) -> Vec<(HostId, std::net::SocketAddr)>;
}
