//! Why a host doesn't take part in its cluster, or doesn't any more.

use std::path::PathBuf;

use granary_base::threads;
use granary_storage::StorageError;

use super::transport::quic::{AuthorityError, BindError, JoinError};

/// Why a host doesn't take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    Join(JoinError),
    /// The given text isn't a join token.
    #[error("{0}")]
    Token(String),
    /// The host has state of its own, so that it can't become part of another cluster.
    #[error(
        "cannot join: the data directory contains grains, modules or configuration from a standalone host, and \
         clusters cannot be merged; use --join with an empty --data directory"
    )]
    HasState,
    /// The host has state of its own, but its settings describe a host that enters a cluster without any.
    #[error(
        "cannot form a cluster: the data directory contains grains, modules or configuration from a standalone host, \
         and clusters cannot be merged; use an empty --data directory, or start this one host without --cluster-size \
         so that the others join it"
    )]
    HasStateAndSize,
    /// The host has restored data, but another host has formed a cluster or has restored data too.
    #[error(
        "this data directory was restored, but the host at {0} already has a cluster or restored data, and clusters \
         cannot be merged: stop all hosts, keep one restored directory, and empty the others"
    )]
    RestoredSecond(std::net::SocketAddr),
    /// The host is to use a shared store, but its directory has state that the store lacks.
    #[error(
        "the data directory holds state in embedded storage, which --storage would ignore; use an empty --data \
         directory, and move the state with `granary backup` and `granary restore`"
    )]
    HasEmbeddedState,
    /// The directory has cached another cluster's modules and configuration.
    #[error(
        "the data directory was used with another database: check --storage, or empty the directory, which holds \
         only caches"
    )]
    OtherDatabase,
    /// The wait for the cluster was cancelled. The next start continues it.
    #[error("stopped while waiting for the cluster")]
    Cancelled,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Network(#[from] BindError),
    /// A file or a folder for the cluster can't be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    /// The system didn't give something: a thread, random bytes.
    #[error("{0}: {1}")]
    System(&'static str, std::io::Error),
}

/// Ends this process, as another one is this host: nothing more may be acknowledged. An orderly stop would still write,
/// promise and hand over.
pub(super) fn disowned(why: &str, is_outdated: bool) {
    tracing::error!(why, "the cluster no longer accepts this process as this host; exiting");
    match is_outdated {
        true => threads::exit_as_outdated(why),
        false => threads::exit_on_fault(),
    }
}
