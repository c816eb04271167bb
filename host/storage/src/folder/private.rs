//! Closes a data folder to other users: it holds grains' states, and in a cluster its host's secrets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::Mode;

/// Closes the folder to other users, and all files that this process makes from now on. Replacing the umask covers
/// libraries that take no mode, too.
pub(crate) fn keep(dir: &Path) -> io::Result<()> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(|error| {
        let what = format!(
            "cannot restrict the permissions of {}: {error}. It must be owned by the user who runs the host",
            dir.display()
        );
        io::Error::new(error.kind(), what)
    })
}
