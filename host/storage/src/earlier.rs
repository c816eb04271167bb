//! What only data directories of 0.5.0 and earlier need.
//!
//! - **Version 1 of the directory**, which all those releases write. It is raised before anything else is written, and
//!   they refuse the directory from then on.
//! - **Log segments of format 1**, from 0.4.0 and earlier, or from a cluster of 0.5.0 that had not yet reached format
//!   level 4. Each group follows the one before without padding. They are read until a checkpoint frees them, but get
//!   no more groups.

use std::io::ErrorKind;
use std::path::Path;

use crate::StorageError;
use crate::files::{Files, read_all};
use crate::folder::identity::{self, EARLIER_FIRST_LINE, IDENTITY, Identity};

/// The first bytes of a log segment of format 1.
pub(crate) const UNALIGNED_MAGIC: [u8; 8] = *b"GRANLOG1";

/// Whether `dir` has version 1, so that opening it would lock earlier releases out. Leaves errors for the open to report.
pub fn is_earlier_directory(dir: &Path) -> bool {
    std::fs::read(dir.join(IDENTITY)).is_ok_and(|bytes| parse_identity(&bytes).is_some())
}

fn parse_identity(bytes: &[u8]) -> Option<Identity> {
    identity::parse(bytes, EARLIER_FIRST_LINE)
}

/// Atomically raises the version of a locked directory, if it is 1. A missing or damaged identity is left as it is.
pub(crate) fn raise_version(files: &dyn Files) -> Result<(), StorageError> {
    match read_all(files, IDENTITY) {
        Ok(bytes) => parse_identity(&bytes).map_or(Ok(()), |identity| identity.keep(files)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::HostId;

    use super::*;
    use crate::files::faulty::{FaultyFiles, Power};
    use crate::files::write_atomically;
    use crate::tests::noise::Noise;

    #[test]
    fn the_version_is_raised_with_the_same_identity_wherever_the_power_fails() {
        let stored = Identity {
            host: HostId([0xab; 16]),
            incarnation: 7,
        };
        let (mut completed, mut interrupted) = (0, 0);
        for seed in 0..80 {
            let (files, mut noise) = (FaultyFiles::new(Power::steady()), Noise::new(seed));
            write_atomically(&files, "", IDENTITY, stored.text(EARLIER_FIRST_LINE).as_bytes()).unwrap();
            let files = files.after_power_cut(&mut noise, Power::failing_after(seed as i64 / 8));
            let is_complete = raise_version(&files).is_ok();
            let files = files.after_power_cut(&mut noise, Power::steady());
            let next = identity::next(&files).unwrap();
            assert_eq!((next.host, next.incarnation), (stored.host, 8), "seed {seed}");
            if is_complete {
                assert!(
                    files.bytes(IDENTITY).starts_with(b"granary data folder 2\n"),
                    "seed {seed}"
                );
                completed += 1;
            } else {
                interrupted += 1;
            }
        }
        assert!(completed > 0 && interrupted > 0);
    }
}
