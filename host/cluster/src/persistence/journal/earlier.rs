//! Reads the journals of earlier releases, which [`Journal::open`](super::Journal::open) rewrites in the current format.
//!
//! Neither has padding. In format 1, from the first release, each record has a sum of its own. Format 2 has today's
//! groups, and is from the releases up to 0.4.0, or from a cluster of 0.5.0 that had not yet reached format level 4.

use std::io::Read;
use std::path::Path;

use granary_storage::StorageError;

use super::{each_sound, records};

const FORMAT_1: &[u8] = b"granary cluster journal 1\n";
const FORMAT_2: &[u8] = b"granary cluster journal 2\n";

/// Returns all records in the `rest` of a file, or `None` without reading if its first line is of neither format.
pub(super) fn read(path: &Path, first_line: &[u8], rest: impl Read) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
    if first_line != FORMAT_1 && first_line != FORMAT_2 {
        return Ok(None);
    }
    let mut all = Vec::new();
    let mut collect = |body: &[u8]| {
        match first_line {
            FORMAT_1 => all.push(body.to_vec()),
            _ => all.extend(records(path, body)?.into_iter().map(<[u8]>::to_vec)),
        }
        Ok(())
    };
    each_sound(path, rest, |_| 0, &mut collect)?;
    Ok(Some(all))
}

/// Whether `bytes` are all that a crash has left of a new file.
pub(super) fn is_torn_first_line(bytes: &[u8]) -> bool {
    FORMAT_1.starts_with(bytes) || FORMAT_2.starts_with(bytes)
}
