//! Why an archive cannot be read or written.

use std::fmt::Display;

/// Why an operation on an archive failed. The archive's recovery points are as before, and each text names the cause.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The URL, the credentials or the target are unusable. Nothing was written.
    #[error("{0}")]
    Invalid(String),
    /// The bucket or directory failed or refused. Repeating the operation may help.
    #[error("{0}")]
    Store(String),
    /// The encryption key is missing, wrong or not needed.
    #[error("{0}")]
    Key(String),
    /// The archive has no such recovery point or commit.
    #[error("{0}")]
    NotFound(String),
    /// An object is missing, truncated or altered.
    #[error("the archive is damaged: {0}")]
    Damaged(String),
    /// A newer release wrote the archive.
    #[error("the archive has format {0}, which only a newer release of Granary reads")]
    Newer(u32),
    /// The archive at this URL is not this host's to continue. Nothing was written.
    #[error(
        "{0} holds a backup or the history of another host or cluster: give --archive a new directory or prefix. A \
         restored cluster needs one too"
    )]
    Foreign(String),
    /// Another host has written a recovery point since this writer read the archive. Open it again.
    #[error("another host has written to the archive")]
    Superseded,
}

impl ArchiveError {
    pub(crate) fn damaged(object: impl Display, problem: impl Display) -> ArchiveError {
        ArchiveError::Damaged(format!("{object}: {problem}"))
    }
}
