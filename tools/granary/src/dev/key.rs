//! The key for secrets under `granary dev`, which creates one so that `granary secret set` works at once. It
//! also signs users' tokens.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use granary_host::config::Secret;

use crate::{Failure, outgoing};

/// Reads `DATA.key`, next to the data directory, after creating it if it is missing.
pub(super) fn beside(data: &Path) -> Result<Secret, Failure> {
    let unusable = |error| Failure::Refused(format!("cannot create a key next to {}: {error}", data.display()));
    fs::create_dir_all(data).map_err(unusable)?;
    let mut path = data.canonicalize().map_err(unusable)?.into_os_string();
    path.push(".key");
    let path = Path::new(&path);
    if !path.exists() {
        create(path).map_err(unusable)?;
    }
    outgoing::read_key(path, data).map_err(Failure::Refused)
}

fn create(path: &Path) -> io::Result<()> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)?;
    let key = key.map(|byte| format!("{byte:02x}")).concat();
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_created_once_and_outside_the_data_directory() {
        let target = tempfile::tempdir().unwrap();
        let data = target.path().join("granary/");
        let key = || beside(&data).unwrap().derive_key("test");
        assert_eq!(key(), key());
        assert!(target.path().join("granary.key").is_file());
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    }
}
