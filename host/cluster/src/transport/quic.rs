//! The network between hosts: QUIC, with mutual TLS by the cluster's own authority.
//!
//! ```text
//!   endpoint     one UDP socket; implements `Transport`
//!   peer_connection  a connection that this host has dialled: frames in order, datagrams, questions
//!   batch        small calls that share a stream; runtime: the threads, and when they are woken
//!   port_check   whether a silent host's process is gone; watchdog: when a silent connection is closed
//!   lane         size classes, each with its own connection; send_budget: how many bytes of frames may wait
//!   dial         the path to a peer, direct or relayed; link: an authenticated connection on either
//!   relay        circuits through a third host; tunnel: the end-to-end connection inside one
//!   peers        where each host is, and the connections to it; redial: the pause after a failed dial
//!   incoming     connections that others have dialled: what comes of them are events
//!   desk         questions that are worked on
//!   allowance    how many bytes of others' messages are held
//!   known        which life of a host is believed, and what this host is told of itself
//!   message      a question's and an answer's bytes
//!   strangers    who isn't known yet, and how many of them there may be
//!   join         a new host shows its token and gets a certificate
//!   traffic      counts bytes
//!   certificates renews what this host shows
//!   authority    lets hosts in; identity: who this host is; tls: who is believed; token, token_book: who may join
//! ```
//!
//! Each host sends on connections that it has dialled, and receives on those that others have dialled. So two hosts
//! never have to agree on which of two connections stays. The network has threads of its own: guests that compute must
//! not make this host look dead.
//!
//! **Not here:** what frames mean.

mod allowance;
mod authority;
mod batch;
mod certificates;
mod desk;
mod dial;
mod earlier;
mod endpoint;
mod events;
mod files;
mod identity;
mod incoming;
mod incompatible;
mod join;
mod known;
mod lane;
mod link;
mod message;
pub(crate) mod mirror;
mod names;
mod peer_connection;
mod peers;
mod port_check;
mod redial;
mod relay;
mod replace;
mod rewind;
mod runtime;
mod send_budget;
mod strangers;
#[cfg(test)]
mod tests;
mod tls;
mod token;
mod token_book;
mod traffic;
mod tunnel;
mod unsent;
mod verifier;
mod watchdog;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU8;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use quinn::Endpoint;
use tokio::sync::Notify;

use self::allowance::Allowance;
use self::desk::Desk;
use self::incoming::Refusals;
pub(crate) use self::known::Estrangement;
use self::known::Known;
use self::peers::Peers;
use self::relay::Relay;
use self::send_budget::Outgoing;
use self::strangers::Strangers;
use self::tls::Credentials;
use self::token_book::TokenBook;
use self::traffic::Traffic;
use self::watchdog::Watchdog;
use crate::wakeups::Wakeups;
use crate::wire::WireVersion;
pub(crate) use allowance::Held;
pub(crate) use authority::Authority;
pub use earlier::check_peer_releases;
pub use endpoint::BindError;
pub(crate) use endpoint::QuicSettings;
pub(crate) use events::{Admitting, Consenting, Events, Telling};
pub use events::{HandlerFuture, JoinFuture, RpcOutcome};
pub use files::AuthorityError;
pub(crate) use files::keep_bytes;
pub(crate) use identity::{Identity, Origin};
pub use join::JoinError;
pub(crate) use join::join;
pub(crate) use replace::{Applying, Consent};
pub(crate) use token::{JoinToken, NoToken};
pub(crate) use traffic::Bytes as TrafficBytes;

/// This host's place on the network. Its methods are spread over the files of this folder.
pub(crate) struct Quic {
    endpoint: Endpoint,
    advertised: SocketAddr,
    me: HostId,
    cluster: ClusterId,
    known: Arc<Known>,
    /// The newest form of messages that this host speaks.
    wire: WireVersion,
    /// The cluster's format level. Hosts that do not support it are refused.
    format_level: AtomicU8,
    /// The shown identity. Each dial takes this lock, so nothing is written under it.
    credentials: Mutex<Shown>,
    /// Held while the shown identity changes, from before it's written until it's shown.
    changes: Mutex<()>,
    folder: PathBuf,
    peers: Mutex<Peers>,
    tokens: TokenBook,
    refusals: Refusals,
    /// Notified when a handshake has failed, here or at the other end.
    doubts: Notify,
    strangers: Strangers,
    held_bytes: HeldBytes,
    desk: Arc<Desk>,
    outgoing: Arc<Outgoing>,
    traffic: Traffic,
    watchdog: Watchdog,
    relay: Relay,
    events: OnceLock<Arc<dyn Events>>,
    wakeups: Arc<Wakeups>,
    /// A reference to itself, for its own tasks.
    this: std::sync::Weak<Quic>,
    /// Ends the network's thread.
    stop: Arc<Notify>,
}

/// The identity that this host shows, with what it's made from.
struct Shown {
    identity: Identity,
    authority: Option<Authority>,
    credentials: Credentials,
    /// The time when the present certificate was made.
    made: SystemTime,
}

/// Bytes of other hosts' messages that this host holds.
#[derive(Debug)]
pub(super) struct HeldBytes {
    /// Frames, until the cluster task takes them.
    frames: Allowance,
    /// Questions, until they are answered.
    questions: Allowance,
    /// Answers, until they are passed on.
    answers: Allowance,
}
