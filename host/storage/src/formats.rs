//! Recognizes a data directory that a newer release wrote, before anything in it is modified.
//!
//! Recovery and repair truncate, delete or quarantine what they cannot parse, so this read-only pass runs first. It
//! covers the identity, the segment list, the first header of each segment, mirror and image file, every commit in the
//! log and every head. Heads are read from the mirror, because opening sled writes to it. The framing inside a file is
//! versioned by the file's first header: a release that changes it must start a new file.
//!
//! A flipped bit can also raise a version number. A header is therefore damaged, not newer, if its checksum matches
//! once our own version is put back, and a record is newer only if its checksum matches as it is. The identity's first
//! line, which versions the whole directory, is taken at face value.
//!
//! **Not here:** damage and I/O errors, which the open that follows reports; the cluster journal (`granary_cluster`).

#[cfg(test)]
mod tests;

use std::panic::resume_unwind;
use std::path::Path;

use crate::StorageError;
use crate::config::Sabotage;
use crate::files::{File, Files, RealFiles, join};
use crate::folder::{identity, type_config};
use crate::images::{self, IMAGE_DIR};
use crate::log::{self, LOG_DIR, register};
use crate::repair::copy::{self, COPY_DIR};
use crate::version::NewerFormat;

/// Fails with [`StorageError::NewerRelease`], and no other error, if a storage file in `dir` has a newer format.
/// Writes nothing and takes no lock.
pub fn check_formats(dir: &Path) -> Result<(), StorageError> {
    let files = RealFiles::new(dir, Sabotage::default());
    let check_file = |path: &str, probe: Probe| match files.open(path).ok().and_then(|file| probe(&*file)) {
        Some(newer) => Err(newer.error(&dir.join(path))),
        None => Ok(()),
    };
    let check_dir = |path: &str, probe: Probe| {
        let names = files.list(path).unwrap_or_default();
        names.iter().try_for_each(|name| check_file(&join(path, name), probe))
    };
    check_file(identity::IDENTITY, identity::newer_format)?;
    check_file(&join(LOG_DIR, register::REGISTER), register::newer_format)?;
    if let Err(newer @ StorageError::NewerRelease(_)) = type_config::read(dir) {
        return Err(newer);
    }
    check_dir(IMAGE_DIR, images::newer_format)?;
    // Both are read to their ends, and startup waits for them.
    std::thread::scope(|scope| {
        let mirror = scope.spawn(|| check_dir(COPY_DIR, copy::newer_format));
        let log = check_dir(LOG_DIR, log::newer_format);
        log.and(mirror.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Looks for a newer format in one file.
type Probe = fn(&dyn File) -> Option<NewerFormat>;
