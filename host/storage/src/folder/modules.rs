//! Modules' bytes, a file each, named by their blake3.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_core::id::ModuleHash;

use crate::config::Sabotage;
use crate::files::{Files, RealFiles, join, list_finished, read_all, read_error, write_atomically};
use crate::{ModuleRecord, StorageError};

const MODULE_DIR: &str = "modules";

/// How long a module is kept without a record. A deploy stores its module first, and may then wait for other hosts.
const UNRECORDED_TIME: Duration = Duration::from_secs(15 * 60);

/// The module files of a data folder.
pub(crate) struct ModuleFiles {
    files: Arc<dyn Files>,
    /// When the modules were stored whose record may still follow.
    unrecorded: Mutex<HashMap<ModuleHash, Instant>>,
}

/// A module's bytes, read from the data folder of a host that may be running.
pub fn read_module(data: &Path, module: &ModuleHash) -> Result<Option<Vec<u8>>, StorageError> {
    let files = Arc::new(RealFiles::new(data, Sabotage::default()));
    ModuleFiles::new(files).read(module)
}

impl ModuleFiles {
    /// Opens the folder and removes half-written files.
    pub(crate) fn open(files: Arc<dyn Files>) -> Result<ModuleFiles, StorageError> {
        files.make_dir(MODULE_DIR)?;
        files.sync_dir("")?;
        list_finished(&*files, MODULE_DIR)?;
        Ok(ModuleFiles::new(files))
    }

    fn new(files: Arc<dyn Files>) -> ModuleFiles {
        let unrecorded = Mutex::default();
        ModuleFiles { files, unrecorded }
    }

    fn unrecorded(&self) -> MutexGuard<'_, HashMap<ModuleHash, Instant>> {
        self.unrecorded.lock().expect("no panic under this lock")
    }

    /// Notes that these records are stored, and now keep their modules.
    pub(crate) fn recorded(&self, records: &[ModuleRecord]) {
        let mut unrecorded = self.unrecorded();
        records.iter().for_each(|record| _ = unrecorded.remove(&record.module));
    }

    /// Removes modules that no record names, left by failed deploys and forgotten revisions. Without any record nothing
    /// is removed: then the records must be missing.
    pub(crate) fn sweep(
        &self,
        records: impl FnOnce() -> Result<Vec<ModuleRecord>, StorageError>,
    ) -> Result<(), StorageError> {
        // Held throughout, so that no module is stored and recorded between the two looks.
        let mut unrecorded = self.unrecorded();
        let records = records()?;
        if records.is_empty() {
            return Ok(());
        }
        unrecorded.retain(|_, at| at.elapsed() < UNRECORDED_TIME);
        let named = records.iter().map(|record| &record.module).chain(unrecorded.keys());
        let named: HashSet<_> = named.map(ModuleHash::to_string).collect();
        for name in self.files.list(MODULE_DIR)? {
            // Foreign files aren't ours to remove.
            if !is_module_name(&name) {
                continue;
            }
            if !named.contains(&name) {
                tracing::info!(module = name, "removed an unreferenced module");
                self.files.remove(&join(MODULE_DIR, &name))?;
            }
        }
        Ok(())
    }

    /// Keeps a module's bytes, durably on return. Replaces a damaged file.
    pub(crate) fn put(&self, bytes: &[u8]) -> Result<ModuleHash, StorageError> {
        let module = ModuleHash(*blake3::hash(bytes).as_bytes());
        self.unrecorded().insert(module, Instant::now());
        if !matches!(self.read(&module), Ok(Some(_))) {
            write_atomically(&*self.files, MODULE_DIR, &module.to_string(), bytes)?;
        }
        Ok(module)
    }

    /// Whether a module's file is there, and so synced: its name comes last.
    pub(crate) fn contains(&self, module: &ModuleHash) -> Result<bool, StorageError> {
        match self.files.open(&path(module)) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// A module's bytes.
    pub(crate) fn read(&self, module: &ModuleHash) -> Result<Option<Vec<u8>>, StorageError> {
        let bytes = match read_all(&*self.files, &path(module)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.map_err(|error| read_error(error, &path(module)))?,
        };
        if blake3::hash(&bytes).as_bytes() != &module.0 {
            return Err(StorageError::Corrupt(format!(
                "{} does not match its hash: deploy that module again, or run `granary repair` to discard the \
                 revision",
                path(module)
            )));
        }
        Ok(Some(bytes))
    }
}

fn is_module_name(name: &str) -> bool {
    name.len() == 64
        && name
            .bytes()
            .all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
}

pub(crate) fn path(module: &ModuleHash) -> String {
    join(MODULE_DIR, &module.to_string())
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainType, Revision};

    use super::*;
    use crate::files::faulty::{FaultyFiles, Power};

    #[test]
    fn a_damaged_module_is_made_good_by_its_bytes_and_a_foreign_file_stays() {
        let files = FaultyFiles::new(Power::steady());
        let modules = ModuleFiles::open(Arc::new(files.clone())).unwrap();
        let module = modules.put(b"code").unwrap();
        files.set_bytes(&path(&module), b"c0de");
        assert!(matches!(modules.read(&module), Err(StorageError::Corrupt(_))));
        modules.put(b"code").unwrap();
        assert_eq!(modules.read(&module).unwrap().unwrap(), b"code");
    }

    #[test]
    fn modules_that_no_record_names_are_removed() {
        let modules = ModuleFiles::open(Arc::new(FaultyFiles::new(Power::steady()))).unwrap();
        let (named, other) = (modules.put(b"named").unwrap(), modules.put(b"other").unwrap());
        modules.sweep(|| Ok(Vec::new())).unwrap();
        assert!(
            modules.contains(&other).unwrap(),
            "no records at all: they are what's missing"
        );
        let record = ModuleRecord {
            kind: GrainType::new("a").unwrap(),
            revision: Revision(1),
            module: named,
            at_ms: 0,
            follows: Revision(0),
        };
        modules.sweep(|| Ok(vec![record.clone()])).unwrap();
        assert!(modules.contains(&other).unwrap(), "its record may still follow");
        modules.unrecorded().clear();
        modules.sweep(|| Ok(vec![record])).unwrap();
        assert!(modules.contains(&named).unwrap() && !modules.contains(&other).unwrap());
    }
}
