//! Deals with damage: notices it before anything is served, and rebuilds what can be rebuilt without a loss. An
//! operator decides on giving up the rest.
//!
//! | file | what |
//! |---|---|
//! | `opening` | a start: compare, rebuild what loses nothing, refuse the rest |
//! | `copied_heads`, `copy` | the snapshot store's copy, by which a stale store is known |
//! | `examination`, `state`, `report` | `granary repair`: what is wrong and what it would cost |
//! | `mending`, `quarantine` | doing it; nothing is deleted |
//! | `set_aside` | a cluster member starts again as a new host |
//! | `reserve_file`, `panics` | a full disk, threads that stop |

pub(crate) mod copied_heads;
pub(crate) mod copy;
mod examination;
mod mending;
pub(crate) mod opening;
pub(crate) mod panics;
pub(crate) mod quarantine;
mod report;
pub(crate) mod reserve_file;
pub(crate) mod set_aside;
mod state;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use self::report::{LostGrain, LostRevision, RepairReport};

use super::config::{Sabotage, StorageConfig};
use super::files::{Files, RealFiles, write_atomically};
use super::folder::identity::lock_folder;
use super::formats::check_formats;
use super::store::SledStorage;
use super::{Storage, StorageError};

/// A file in a cluster member's folder after a repair has given something up. The host mustn't vote again.
pub const DATA_LOSS_MARKER: &str = "gave-up";

/// Whose folder is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// A host that was never in a cluster: nobody else counts on it.
    Alone,
    /// A cluster's member. If the repair gives something up, the folder is marked, and no host starts on it.
    Members,
    /// A member that leaves its cluster: a new host goes on with the rest.
    New,
}

/// A data folder under repair. No host can start on it meanwhile.
pub struct Repair {
    dir: PathBuf,
    files: Arc<dyn Files>,
    found: examination::Examination,
    lock: fs::File,
}

impl Repair {
    /// Examines a data folder; changes nothing in it. Refused while a host runs there.
    pub fn examine(dir: &Path) -> Result<Repair, StorageError> {
        if !dir.is_dir() {
            let what = format!(
                "there is no directory {}: set --data to a host's data directory",
                dir.display()
            );
            return Err(StorageError::Io(std::io::Error::new(
                std::io::ErrorKind::NotFound,
                what,
            )));
        }
        let holds_anything = fs::read_dir(dir)?.next().is_some();
        if !holds_anything {
            let what = format!("{} is empty: there is nothing to repair", dir.display());
            return Err(StorageError::Io(std::io::Error::new(
                std::io::ErrorKind::InvalidInput,
                what,
            )));
        }
        check_formats(dir)?;
        let lock = lock_folder(dir)?;
        panics::watch();
        let files: Arc<dyn Files> = Arc::new(RealFiles::new(dir, Sabotage::default()));
        let found = examination::examine(dir, &*files)?;
        Ok(Repair {
            dir: dir.to_owned(),
            files,
            found,
            lock,
        })
    }

    /// The damage, and what a repair would lose.
    pub fn report(&self) -> &RepairReport {
        &self.found.report
    }

    /// Repairs, and makes sure that storage opens the folder. Returns the folder of everything that was given up.
    pub fn mend(mut self, config: StorageConfig, whose: Whose) -> Result<PathBuf, StorageError> {
        crate::earlier::raise_version(&*self.files)?;
        match whose {
            // Before the repair itself: one that is cut off later may have given things up, too.
            Whose::Members if self.report().loses() => {
                let report = self.report().to_string();
                write_atomically(&*self.files, "", DATA_LOSS_MARKER, report.as_bytes())?;
            }
            Whose::New => self.found.become_new(&*self.files)?,
            Whose::Alone | Whose::Members => {}
        }
        let quarantine = mending::mend(&self.dir, &*self.files, &mut self.found)?;
        if self.found.rewrite {
            opening::rebuild(&self.dir, &*self.files, &config)?;
        }
        drop(self.lock);
        // The closing checkpoint empties the log, so that nothing of it lies beside newer images.
        SledStorage::open(&self.dir, config)?.close();
        Ok(self.dir.join(quarantine.folder()))
    }
}
