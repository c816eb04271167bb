//! Closes a data folder to other users: it holds grains' states, and in a cluster its host's secrets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;

/// Closes the folder to other users, and all files that this process makes from now on. Replacing the umask covers
/// libraries that take no mode, too.
///
/// A directory that belongs to another user keeps its mode, since only its owner can change that. Kubernetes mounts
/// volumes this way: owned by root and writable for the pod's group.
pub(crate) fn keep(dir: &Path) -> io::Result<()> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let Err(error) = fs::set_permissions(dir, Permissions::from_mode(0o700)) else {
        return Ok(());
    };
    match fs::metadata(dir) {
        Ok(found) if found.uid() != rustix::process::geteuid().as_raw() => {
            if found.mode() & 0o002 != 0 {
                tracing::warn!(
                    data = %dir.display(),
                    "every user can write to the data directory and so replace the host's files: run `chmod o-w` on it"
                );
            }
            Ok(())
        }
        _ => {
            let what = format!("cannot restrict the permissions of {}: {error}", dir.display());
            Err(io::Error::new(error.kind(), what))
        }
    }
}
