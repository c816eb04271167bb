//! Opens a data folder, and finds its damage before anything is served.
//!
//! A snapshot store that sled can't read, or that differs from its copy, is moved to the quarantine and made anew from
//! the copy. With the log behind it that loses nothing, so it's done at once and said. A start refuses a folder whose
//! repair would lose something: an operator decides on `granary repair`.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use super::super::config::StorageConfig;
use super::super::files::{Files, RealFiles};
use super::super::heads::Heads;
use super::super::{Damage, SNAPSHOT_DIR, StorageError};
use super::copied_heads::{self, Comparison, CopiedHeads, Upkeep, is_sleds};
use super::copy::{self, Contents};
use super::panics;
use super::quarantine::Quarantine;
use super::reserve_file::ReserveFile;
use crate::folder::identity::Identity;
use crate::heads::sled::{SledHeads, probe_syncs};

/// Makes the data folder if it's new, and checks that it can be written.
pub(crate) fn enter(dir: &Path) -> Result<(), StorageError> {
    let told = |error: io::Error| {
        let what = format!(
            "cannot write to the data directory {}: {error}. --data must be writable for the user who runs the host and \
             be on a writable file system",
            dir.display()
        );
        StorageError::Io(io::Error::new(error.kind(), what))
    };
    std::fs::create_dir_all(dir).map_err(told)?;
    // By writing: the mode shows neither a read-only file system nor root's powers.
    let probe = dir.join("write-probe");
    std::fs::write(&probe, b"")
        .and_then(|()| std::fs::remove_file(&probe))
        .or_else(|error| {
            if error.kind() == io::ErrorKind::StorageFull {
                Ok(())
            } else {
                Err(error)
            }
        })
        .map_err(told)
}

/// Opens the snapshot store with its copy, and repairs it if that loses nothing.
pub(crate) fn open_heads(
    dir: &Path,
    identity: Identity,
    files: &Arc<RealFiles>,
    reserve_file: &Arc<ReserveFile>,
    (config, damage): (&StorageConfig, Arc<Damage>),
) -> Result<Arc<dyn Heads>, StorageError> {
    panics::watch();
    let files: Arc<dyn Files> = Arc::<RealFiles>::clone(files);
    probe_syncs(dir)?;
    let opened = open_sled(dir, config);
    let heads = match copy::host(&*files) {
        Err(copy::CopyError::Missing) if identity.is_new() => {
            let inner = opened.map_err(unopened)?;
            if !is_empty(&*inner)? {
                return Err(copy::CopyError::Missing.into());
            }
            CopiedHeads::anew(inner, files, Arc::clone(reserve_file), identity.host, 0)?
        }
        Err(error) => return Err(error.into()),
        Ok(host) if host != identity.host => return Err(of_another(&identity)),
        Ok(_) => match judge(opened, &*files)? {
            Judged::Whole(inner, contents, compared) => {
                CopiedHeads::resume(inner, files, Arc::clone(reserve_file), &contents, &compared)?
            }
            Judged::Damaged(why) => renew(dir, files, Arc::clone(reserve_file), config, &why)?,
        },
    };
    let (dir, config) = (dir.to_owned(), config.clone());
    let replace = Box::new(move || {
        Quarantine::new(&dir).take(SNAPSHOT_DIR)?;
        open_sled(&dir, &config)
    });
    Ok(Arc::new(heads.with_upkeep(Upkeep { replace, damage })))
}

/// [`open_heads`] for a store that is no sled and can't be made anew: any difference is an error.
#[cfg(test)]
pub(crate) fn join(inner: Arc<dyn Heads>, files: Arc<dyn Files>) -> Result<Arc<dyn Heads>, StorageError> {
    let reserve_file = Arc::new(ReserveFile::new(Arc::clone(&files), 0));
    let identity = crate::folder::identity::next(&*files)?;
    let heads = match copy::host(&*files) {
        Err(copy::CopyError::Missing) if identity.is_new() => {
            CopiedHeads::anew(inner, files, reserve_file, identity.host, 0)?
        }
        Err(error) => return Err(error.into()),
        Ok(_) => match judge(Ok(inner), &*files)? {
            Judged::Whole(inner, contents, compared) => {
                CopiedHeads::resume(inner, files, reserve_file, &contents, &compared)?
            }
            Judged::Damaged(why) => return Err(StorageError::Corrupt(why)),
        },
    };
    Ok(Arc::new(heads))
}

enum Judged {
    Whole(Arc<dyn Heads>, Contents, Comparison),
    /// The store can't be used; the copy can.
    Damaged(String),
}

/// Judges the store. An error is one of the copy, or of the disk.
fn judge(opened: Result<Arc<dyn Heads>, StorageError>, files: &dyn Files) -> Result<Judged, StorageError> {
    let inner = match opened {
        Ok(inner) => inner,
        Err(StorageError::Corrupt(why)) => {
            // Only a copy that can be read to its end makes a new store.
            copy::read(files, &mut |_| ())?;
            return Ok(Judged::Damaged(why));
        }
        Err(StorageError::Io(error)) if is_sleds(&error) => {
            copy::read(files, &mut |_| ())?;
            return Ok(Judged::Damaged(error.to_string()));
        }
        Err(other) => return Err(unopened(other)),
    };
    let before = panics::seen();
    let compared = catch_unwind(AssertUnwindSafe(|| copied_heads::compare(&*inner, files)));
    if panics::seen() > before {
        return Ok(Judged::Damaged("a snapshot store thread panicked".into()));
    }
    match compared {
        Err(_) => Ok(Judged::Damaged("sled panicked while reading it".into())),
        Ok(Err(StorageError::Corrupt(why))) => {
            copy::read(files, &mut |_| ())?;
            Ok(Judged::Damaged(why))
        }
        Ok(Err(StorageError::Io(error))) if is_sleds(&error) => Ok(Judged::Damaged(error.to_string())),
        Ok(Err(other)) => Err(other),
        Ok(Ok((contents, compared))) if compared.newest > contents.ended + 1 => Err(StorageError::Corrupt(format!(
            "the mirror in `copy` is truncated: it ends at round {}, but the snapshot store has values from round {}; \
             run `granary repair` to rebuild it from the store",
            contents.ended, compared.newest
        ))),
        Ok(Ok((contents, compared))) if compared.store_is_whole() => Ok(Judged::Whole(inner, contents, compared)),
        Ok(Ok((_, compared))) => Ok(Judged::Damaged(format!(
            "{} values are missing or outdated, and {} deleted values are still present",
            compared.stale, compared.risen
        ))),
    }
}

/// Names the store in an error.
fn unopened(error: StorageError) -> StorageError {
    match error {
        StorageError::Io(error) => {
            let what = format!("cannot open the snapshot store in `{SNAPSHOT_DIR}`: {error}");
            io::Error::new(error.kind(), what).into()
        }
        other => other,
    }
}

/// Puts the store aside and makes another from the copy.
fn renew(
    dir: &Path,
    files: Arc<dyn Files>,
    reserve_file: Arc<ReserveFile>,
    config: &StorageConfig,
    why: &str,
) -> Result<CopiedHeads, StorageError> {
    let quarantine = Quarantine::new(dir);
    quarantine.take(SNAPSHOT_DIR)?;
    let inner = open_sled(dir, config)?;
    let contents = copied_heads::restore(&*inner, &*files, false)?;
    let (_, compared) = copied_heads::compare(&*inner, &*files)?;
    if !compared.store_is_whole() {
        return Err(StorageError::Corrupt(
            "the rebuilt snapshot store does not match its mirror: check the disk for hardware faults".into(),
        ));
    }
    tracing::warn!(
        why,
        quarantine = %quarantine.folder().display(),
        "quarantined the damaged snapshot store and rebuilt it from its mirror; no data was lost"
    );
    CopiedHeads::resume(inner, files, reserve_file, &contents, &compared)
}

/// Makes the store from its mirror if a repair has put it aside. The next start would report that as new damage.
pub(super) fn rebuild(dir: &Path, files: &dyn Files, config: &StorageConfig) -> Result<(), StorageError> {
    let store = open_sled(dir, config)?;
    copied_heads::restore(&*store, files, false).map(drop)
}

fn open_sled(dir: &Path, config: &StorageConfig) -> Result<Arc<dyn Heads>, StorageError> {
    let before = panics::seen();
    let heads = SledHeads::open(&dir.join(SNAPSHOT_DIR), config.cache_bytes)?;
    if panics::seen() > before {
        return Err(StorageError::Corrupt("a snapshot store thread panicked".into()));
    }
    Ok(Arc::new(heads))
}

/// Whether there is nothing in a store.
pub(crate) fn is_empty(heads: &dyn Heads) -> Result<bool, StorageError> {
    let mut empty = true;
    heads.scan(std::ops::Bound::Unbounded, &mut |_, _| {
        empty = false;
        false
    })?;
    Ok(empty)
}

fn of_another(identity: &Identity) -> StorageError {
    StorageError::Corrupt(format!(
        "`identity` belongs to host {}, but the snapshot store mirror belongs to another host: the file is damaged, \
         or two data directories were mixed; restore matching files, or run `granary repair` to use the mirror's host \
         ID",
        identity.host
    ))
}
