//! Space that is kept for the moment when the disk is full: a file that holds nothing.
//!
//! On a full disk neither a start nor a checkpoint gets through. The snapshot store needs room to open, and space in
//! the log is only freed after images were written. So a file of some size is kept, and removed when one of the two
//! would find less free than that. A later one with plenty of room makes it again.
//!
//! **Not here:** the reserve below which commits are refused (`space`). With it, this file is only needed if somebody
//! else fills the disk.

use std::io;
use std::sync::Arc;

use super::super::files::{Files, Space};

pub(crate) const BALLAST: &str = "ballast";

/// Space that is kept for the moment when the disk is full.
pub(crate) struct ReserveFile {
    files: Arc<dyn Files>,
    bytes: u64,
}

impl ReserveFile {
    /// A reserve file of `bytes`; none when that is 0.
    pub(crate) fn new(files: Arc<dyn Files>, bytes: u64) -> ReserveFile {
        ReserveFile { files, bytes }
    }

    /// Removes the file if the disk has less free than its size. Errors aren't reported: the writes that need the space
    /// show them.
    pub(crate) fn relieve(&self) {
        let Ok(space) = self.files.space() else { return };
        if space.free >= self.bytes {
            return;
        }
        if self.files.remove(BALLAST).is_ok() {
            let free = space.free;
            tracing::warn!(
                free,
                ballast = self.bytes,
                "the disk is nearly full; removed the reserve file"
            );
        }
    }

    /// Makes the file if there is plenty of room, or removes it if there should be none.
    pub(crate) fn load(&self) {
        let is_there = self.files.open(BALLAST);
        let done = match is_there {
            Ok(_) if self.bytes == 0 => self.files.remove(BALLAST),
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.make(),
            Err(error) => Err(error),
        };
        if let Err(error) = done {
            tracing::warn!(%error, "cannot create the reserve file");
        }
    }

    /// Makes the file again while the host runs, with so much room to spare that no write is refused because of it.
    pub(crate) fn replenish(&self) {
        let is_ample = |space: Space| space.free >= 8 * self.bytes + space.total / 10;
        if self.bytes > 0 && self.files.space().is_ok_and(is_ample) {
            self.load();
        }
    }

    fn make(&self) -> io::Result<()> {
        // Thrice: the reserve file must not be what fills the disk.
        if self.bytes == 0 || self.files.space()?.free < 3 * self.bytes {
            return Ok(());
        }
        self.files.allocate(BALLAST, self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::faulty::{Faults, FaultyFiles, Power};

    #[test]
    fn the_ballast_is_taken_when_there_is_room_and_given_back_when_there_is_none() {
        let files = FaultyFiles::new(Power::steady());
        let free = |free| {
            files.set_faults(Faults {
                free: Some(free),
                ..Faults::default()
            });
        };
        let reserve_file = ReserveFile::new(Arc::new(files.clone()), 100);
        free(299);
        reserve_file.load();
        assert_eq!(files.list("").unwrap().len(), 0, "it would have filled the disk");
        free(300);
        reserve_file.load();
        assert_eq!(files.list("").unwrap(), [BALLAST]);
        assert_eq!(files.space().unwrap().free, 200);
        reserve_file.relieve();
        assert_eq!(files.list("").unwrap(), [BALLAST]);
        free(99);
        reserve_file.relieve();
        assert_eq!(files.list("").unwrap().len(), 0);
        assert_eq!(files.space().unwrap().free, 199);
        reserve_file.replenish();
        assert_eq!(files.list("").unwrap().len(), 0);
        free(files.space().unwrap().total / 2);
        reserve_file.replenish();
        assert_eq!(files.list("").unwrap(), [BALLAST]);
    }
}
