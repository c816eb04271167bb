//! The file with all types' configuration, secrets and allowed origins. Its contents are opaque here.
//!
//! ```text
//! granary type configuration 1
//! the table
//! blake3 of all that (32 bytes)
//! ```

use std::io;
use std::path::Path;

use crate::StorageError;
use crate::config::Sabotage;
use crate::files::{RealFiles, read_all, write_atomically};
use crate::version::NewerFormat;

const NAME: &str = "type-config";
const FIRST_LINE: &[u8] = b"granary type configuration 1\n";

/// Returns the table's bytes, or `None` if nothing was ever configured.
pub fn read(data: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    let bytes = match read_all(&RealFiles::new(data, Sabotage::default()), NAME) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let checked = bytes.split_last_chunk::<{ blake3::OUT_LEN }>();
    let checked = checked.filter(|(contents, hash)| blake3::hash(contents) == **hash);
    let contents = checked.map_or(&[][..], |(contents, _)| contents);
    if let Some(newer) = NewerFormat::in_first_line("type configuration", contents, FIRST_LINE) {
        return Err(newer.error(&data.join(NAME)));
    }
    let table = contents.strip_prefix(FIRST_LINE).ok_or_else(damaged)?;
    Ok(Some(table.to_vec()))
}

/// Replaces the table, durably on return.
pub fn write(data: &Path, table: &[u8]) -> Result<(), StorageError> {
    let mut bytes = [FIRST_LINE, table].concat();
    bytes.extend_from_slice(blake3::hash(&bytes).as_bytes());
    Ok(write_atomically(
        &RealFiles::new(data, Sabotage::default()),
        "",
        NAME,
        &bytes,
    )?)
}

/// The error for a file that cannot be decoded.
pub fn damaged() -> StorageError {
    StorageError::Corrupt(format!(
        "the file `{NAME}` is damaged: restore it from a backup, or delete it. A cluster member then gets it from the \
         other hosts; on a standalone host, set the configuration, secrets and origins again"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_read_back_and_damage_is_told_from_a_newer_format() {
        let data = tempfile::tempdir().unwrap();
        let (data, path) = (data.path(), data.path().join(NAME));
        assert_eq!(read(data).unwrap(), None);
        write(data, b"table").unwrap();
        assert_eq!(read(data).unwrap().unwrap(), b"table");
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 2;
            for bytes in [&flipped[..], &good[..at]] {
                std::fs::write(&path, bytes).unwrap();
                assert!(matches!(read(data), Err(StorageError::Corrupt(_))), "{at}");
            }
        }
        let newer = b"granary type configuration 2\n";
        std::fs::write(&path, [&newer[..], blake3::hash(newer).as_bytes()].concat()).unwrap();
        assert!(matches!(read(data), Err(StorageError::NewerRelease(_))));
    }
}
