//! This host's part in its cluster: carries out what `granary_protocol::cluster` decides.
//!
//! ```text
//!   transport  --frames-->  cluster task (one, the machine)    --accepted commits-->  storage's log
//!   (QUIC)             ^      |                          --everything else---->  journal
//!                      |      v
//!   activations, calls, membership: commands and events
//! ```
//!
//! **Not here:** rules and protocols (core), turns (`activation`), requests on their way (`calls`).

mod addresses;
mod agreed;
mod backend;
mod commands;
mod config;
mod dispatch;
mod entry;
mod error;
mod format;
mod handle;
mod keys;
mod member;
mod membership_thread;
mod persistence;
mod replacement;
mod rpc;
mod secret;
mod shared;
mod startup;
mod task;
#[cfg(test)]
mod tests;
mod transport;
mod wakeups;
mod wire;

pub use agreed::{AgreedTable, table_id};
pub use commands::{ActivationEvent, ActivationListener, Edited, OpenError, Opened, Route};
pub use config::ClusterConfig;
pub use entry::{check_journal_format, was_cluster_member};
pub use error::MemberError;
pub use handle::{Frozen, Handle, Inbox, channel_to_task};
pub use member::{ClusterMember, MemberCounts, MemberSettings};
pub use member::{ClusterView, HostView};
pub use replacement::{ask_to_replace, certified_host};
pub use rpc::{Handler, Router, Rpc, RpcError, RpcResult};
pub use secret::{Secret, fuzz_secret};
pub use shared::entry::has_shared_store;
pub use shared::link::Link;
pub use startup::Startup;
pub use transport::quic::{
    AuthorityError, BindError, HandlerFuture, JoinError, JoinFuture, RpcOutcome, check_peer_releases,
};
pub use transport::{CallError, RpcHandler};
pub use wire::{Topic, WireVersion, decode, encode, encode_request};
