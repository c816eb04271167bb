//! Whose data folder this is, and the lock that keeps two hosts from using it at once.
//!
//! ```text
//! granary data folder 2
//! host 0123456789abcdef0123456789abcdef
//! incarnation 7
//! check 0123456789abcdef
//! ```
//!
//! The check is the start of the blake3 of the lines above.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use granary_core::id::HostId;

use super::private;
use crate::StorageError;
use crate::files::{File, Files, read_all, write_atomically};
use crate::repair::copy;
use crate::version::{NewerFormat, read_header};

/// The identity file in the data directory.
pub(crate) const IDENTITY: &str = "identity";
const LOCK: &str = "lock";
/// Its number is the version of the whole directory.
const FIRST_LINE: &str = "granary data folder 2";
/// The first line in version 1, whose other lines are the same.
pub(crate) const EARLIER_FIRST_LINE: &str = "granary data folder 1";

/// The host of a data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) host: HostId,
    /// How many times the folder has been opened.
    pub(crate) incarnation: u32,
}

impl Identity {
    /// Whether the folder had no identity: then nothing can be in it.
    pub(crate) fn is_new(&self) -> bool {
        self.incarnation == 1
    }

    pub(crate) fn text(&self, first_line: &str) -> String {
        let lines = format!("{first_line}\nhost {}\nincarnation {}\n", self.host, self.incarnation);
        let check = blake3::hash(lines.as_bytes()).to_hex();
        format!("{lines}check {}\n", &check[..16])
    }

    /// Whether the file has this identity.
    pub(crate) fn is_kept(&self, files: &dyn Files) -> bool {
        read_all(files, IDENTITY).is_ok_and(|bytes| bytes == self.text(FIRST_LINE).as_bytes())
    }

    /// Makes the identity last. Done when all else is open: a folder with an identity has all that belongs to one.
    pub(crate) fn keep(&self, files: &dyn Files) -> Result<(), StorageError> {
        let text = self.text(FIRST_LINE);
        Ok(write_atomically(files, "", IDENTITY, text.as_bytes())?)
    }
}

/// The identity of this start: the stored one with this start counted, or a new one for a new folder.
pub(crate) fn next(files: &dyn Files) -> Result<Identity, StorageError> {
    match read_all(files, IDENTITY) {
        Ok(bytes) => {
            let old = parse(&bytes, FIRST_LINE).or_else(|| parse(&bytes, EARLIER_FIRST_LINE));
            let old = old.ok_or_else(|| unreadable(&bytes))?;
            Ok(Identity {
                incarnation: old.incarnation + 1,
                ..old
            })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Identity {
            // A first start that a crash cut short may have left a copy.
            host: copy::host(files).or_else(|_| new_host())?,
            incarnation: 1,
        }),
        Err(error) => Err(error.into()),
    }
}

/// Describes the fault of an identity file.
fn unreadable(bytes: &[u8]) -> StorageError {
    match newer_first_line(bytes) {
        // A newer release may have written it while this process waited for the lock.
        Some(newer) => newer.error(Path::new(IDENTITY)),
        None => StorageError::Corrupt(format!(
            "the file `{IDENTITY}` is invalid: restore it from a backup, or run `granary repair` to recreate it"
        )),
    }
}

/// Returns the data directory's format if it is newer than ours.
pub(crate) fn newer_format(file: &dyn File) -> Option<NewerFormat> {
    newer_first_line(&read_header::<64>(file)?)
}

/// An identity that no host has had.
pub(crate) fn fresh() -> io::Result<Identity> {
    Ok(Identity {
        host: new_host()?,
        incarnation: 1,
    })
}

fn newer_first_line(bytes: &[u8]) -> Option<NewerFormat> {
    NewerFormat::in_first_line("data directory", bytes, FIRST_LINE.as_bytes())
}

/// The error for a folder with content but without an identity.
pub(crate) fn missing() -> StorageError {
    StorageError::Corrupt(format!(
        "the file `{IDENTITY}` is missing from a directory that contains grains: restore it, or run `granary repair` \
         to recreate it"
    ))
}

pub(crate) fn parse(bytes: &[u8], first_line: &str) -> Option<Identity> {
    let mut lines = std::str::from_utf8(bytes).ok()?.lines();
    if lines.next()? != first_line {
        return None;
    }
    let host = lines.next()?.strip_prefix("host ")?.parse().ok()?;
    let incarnation = lines.next()?.strip_prefix("incarnation ")?.parse().ok()?;
    let identity = Identity { host, incarnation };
    // Whole and unchanged: a lower incarnation would use ballots again.
    (incarnation < u32::MAX && identity.text(first_line).as_bytes() == bytes).then_some(identity)
}

fn new_host() -> io::Result<HostId> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)
        .map_err(|error| io::Error::other(format!("cannot get random bytes from the operating system: {error}")))?;
    Ok(HostId(id))
}

/// How long a killed host may still hold its folder. Freeing its memory comes first and takes a second for some GiB.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);

/// Locks a data folder while the returned file is open, and closes it to other users. Waits for a predecessor that is
/// just ending.
pub(crate) fn lock_folder(dir: &Path) -> Result<fs::File, StorageError> {
    private::keep(dir)?;
    lock_within(dir, LOCK_PATIENCE)
}

fn lock_within(dir: &Path, patience: Duration) -> Result<fs::File, StorageError> {
    let path = dir.join(LOCK);
    let file = fs::OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    let limit = Instant::now() + patience;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(fs::TryLockError::WouldBlock) if Instant::now() < limit => {
                std::thread::sleep(Duration::from_millis(10))
            }
            Err(fs::TryLockError::WouldBlock) => return Err(StorageError::InUse(dir.to_owned())),
            Err(fs::TryLockError::Error(error)) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_back_and_anything_else_is_none() {
        let identity = Identity {
            host: HostId([0xab; 16]),
            incarnation: 7,
        };
        let good = identity.text(FIRST_LINE);
        assert_eq!(parse(good.as_bytes(), FIRST_LINE), Some(identity));
        for bad in [
            "",
            "x",
            &good[..good.len() - 3],
            &good.replace("host", "hos"),
            &good.replace("incarnation 7", "incarnation 6"),
            &format!("{good}x"),
        ] {
            assert_eq!(parse(bad.as_bytes(), FIRST_LINE), None, "{bad:?}");
        }
    }

    #[test]
    fn a_folder_is_locked_once() {
        let dir = tempfile::tempdir().unwrap();
        let first = lock_folder(dir.path()).unwrap();
        let second = lock_within(dir.path(), Duration::ZERO).unwrap_err().to_string();
        assert!(second.contains("in use by another host"), "{second}");
        drop(first);
        lock_within(dir.path(), Duration::ZERO).unwrap();
    }
}
