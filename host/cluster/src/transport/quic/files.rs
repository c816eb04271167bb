//! Reads and writes the small secret files in the cluster's directory.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use granary_core::id::HostId;
use serde::Serialize;

use crate::wire;

/// Why there is no authority or no identity.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// A file can't be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// A file or a certificate is damaged.
    #[error(
        "cluster/identity or cluster/authority is damaged: restore it from a backup, or delete both files and start \
         the host once with --join and a token from another host"
    )]
    Damaged,
    /// The file is of another host.
    #[error(
        "cluster/identity belongs to host {0}: the data directory mixes files from two hosts; restore this host's own \
         files"
    )]
    Foreign(HostId),
    /// A certificate can't be made.
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// Reads a file of the cluster's folder, if there is one.
pub(super) fn read<T: serde::de::DeserializeOwned>(folder: &Path, name: &str) -> Result<Option<T>, AuthorityError> {
    let path = folder.join(name);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(AuthorityError::File(path, error)),
        Ok(bytes) => bytes,
    };
    wire::decode(&bytes).map(Some).ok_or(AuthorityError::Damaged)
}

/// Writes a value to a file in the cluster's folder.
pub(super) fn keep<T: Serialize>(folder: &Path, name: &str, value: &T) -> Result<(), AuthorityError> {
    let kept = keep_bytes(folder, name, &wire::encode(value));
    kept.map_err(|error| AuthorityError::File(folder.join(name), error))
}

/// Writes a file in the cluster's folder, readable by its owner only. After a crash the file is complete, or as it was
/// before.
pub(crate) fn keep_bytes(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let new = folder.join(name).with_extension("new");
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(new, folder.join(name))?;
    File::open(folder)?.sync_all()
}
