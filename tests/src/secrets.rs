//! Keys and secrets for tests of configuration and outgoing HTTP.

use std::path::Path;

use tempfile::NamedTempFile;

use crate::Host;
use crate::cli::{Ended, granary};

/// The value of every test's secret.
pub const SECRET: &str = "sk_test_4f1c9a7be02d";

/// A file for `--secret-key-file`.
#[derive(Debug)]
pub struct Key(NamedTempFile);

impl Key {
    /// Keys of the same letter are equal.
    pub fn of(letter: &str) -> Key {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, letter.repeat(32)).unwrap();
        Key(file)
    }

    /// The flags of a host that has this key.
    pub fn flags(&self) -> [&str; 2] {
        ["--secret-key-file", self.0.path().to_str().unwrap()]
    }
}

/// Runs `granary secret set` with [`SECRET`].
pub fn set(host: &Host, kind: &str, name: &str, origin: &str) -> Ended {
    set_to(host, kind, name, origin, SECRET)
}

/// Runs `granary secret set` with another value.
pub fn set_to(host: &Host, kind: &str, name: &str, origin: &str, value: &str) -> Ended {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{value}\r\n")).unwrap();
    let file = file.path().to_str().unwrap();
    granary(host, &["secret", "set", kind, name, "--origin", origin, "--file", file])
}

/// Asserts that [`SECRET`] is in no file of the host: not in its data directory, its audit log or its own log.
pub fn assert_not_stored(host: &Host) {
    fn scan(path: &Path) -> usize {
        if let Ok(entries) = std::fs::read_dir(path) {
            return entries.map(|entry| scan(&entry.unwrap().path())).sum();
        }
        // Sockets, and files that a running host has just removed, cannot be read.
        let Ok(bytes) = std::fs::read(path) else { return 0 };
        assert!(
            memchr::memmem::find(&bytes, SECRET.as_bytes()).is_none(),
            "the secret is in {}",
            path.display()
        );
        1
    }
    assert!(scan(host.scratch()) > 5, "the host's files were not found");
}
