//! Why a host does not start.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use granary_cluster::MemberError;
use granary_http::ServeError;
use granary_storage::StorageError;

/// Why a host doesn't start. Nothing was served; the stored state is as it was.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The host's settings or its data folder don't allow a start, as the text says. For one, the address may be open
    /// to others than this machine's users, and nothing says that this is meant.
    #[error("{0}")]
    Refused(String),
    /// The address can't be listened on.
    #[error("cannot listen for HTTP on {0}: {1}; choose another address with --listen")]
    Listen(SocketAddr, io::Error),
    /// Storage doesn't open.
    #[error(transparent)]
    Storage(StorageError),
    /// A file or a socket of the data folder can't be made.
    #[error("{}: {}", .0.display(), .1)]
    Folder(PathBuf, io::Error),
    /// The system has no more threads.
    #[error("cannot start the host's threads: {0}")]
    Threads(io::Error),
    /// Guests can't run here.
    #[error("{0}")]
    Wasm(String),
    /// Dirty pages can't be found the way that was asked for.
    #[error("{0}")]
    DirtyTracking(String),
    /// The host can't take part in its cluster.
    #[error("{0}")]
    Cluster(String),
    /// A member's directory lacks data that the host has acknowledged to its cluster.
    #[error("{0}")]
    Incomplete(String),
    /// HTTP can't be served, for one because the token file is wrong.
    #[error(transparent)]
    Http(ServeError),
}

impl StartError {
    /// Whether the data directory's disk has no room.
    pub fn is_full_disk(&self) -> bool {
        // Several layers keep only the text of an error.
        let causes = [rustix::io::Errno::NOSPC, rustix::io::Errno::DQUOT];
        let text = self.to_string();
        causes
            .into_iter()
            .any(|cause| text.contains(&io::Error::from(cause).to_string()))
    }

    /// Whether the data directory is damaged, so that no later start on it would succeed.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            StartError::Storage(StorageError::Corrupt(_)) | StartError::Incomplete(_)
        )
    }
}

impl From<MemberError> for StartError {
    fn from(error: MemberError) -> StartError {
        match error {
            MemberError::Storage(error @ StorageError::Corrupt(_)) => StartError::Storage(error),
            other => StartError::Cluster(other.to_string()),
        }
    }
}
