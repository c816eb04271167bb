//! Hides outside programs from the smoke tier, so that a test that needs one fails on every machine, and not only on a
//! newcomer's.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::workspace::Workspace;

/// Set for a run without outside programs. Its value is the directory that [`write`] returns.
pub(super) const VARIABLE: &str = "GRANARY_TEST_RUST_ONLY";

const PROGRAMS: &str =
    "node npm npx python3 chromium initdb psql pgbouncer garage curl nginx openssl setpriv strace xz";

const STUB: &str = "#!/bin/sh\n\
    echo \"the smoke tier has only Rust and a C compiler, so its tests cannot run ${0##*/}\" >&2\n\
    exit 127\n";

/// Writes a directory of scripts that fail in place of the programs.
pub(super) fn write(workspace: &Workspace) -> Result<PathBuf, String> {
    let directory = workspace.target.join("test-stubs");
    let write = |program: &str| {
        let file = directory.join(program);
        fs::write(&file, STUB)?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o755))
    };
    let written = fs::create_dir_all(&directory).and_then(|()| PROGRAMS.split(' ').try_for_each(write));
    written.map_err(|error| format!("{}: {error}", directory.display()))?;
    Ok(directory)
}

/// A test's `PATH`, if it must begin with the stubs.
pub(super) fn path() -> Option<(&'static str, OsString)> {
    let mut path = std::env::var_os(VARIABLE)?;
    path.push(":");
    path.push(std::env::var_os("PATH")?);
    Some(("PATH", path))
}
