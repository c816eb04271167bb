//! Keeps a second copy, with a checksum, of the small files that a host cannot rebuild.
//!
//! The files themselves have no checksum, and earlier releases change them without their mirrors.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::files::{self, AuthorityError, keep_bytes};
use crate::wire;

fn mirror_name(name: &str) -> String {
    format!("{name}-mirror")
}

fn mirrored(bytes: &[u8]) -> Vec<u8> {
    [blake3::hash(bytes).as_bytes(), bytes].concat()
}

/// Writes a file and its mirror.
pub(crate) fn keep<T: Serialize>(folder: &Path, name: &str, value: &T) -> Result<(), AuthorityError> {
    files::keep(folder, name, value)?;
    let name = mirror_name(name);
    let kept = keep_bytes(folder, &name, &mirrored(&wire::encode(value)));
    kept.map_err(|error| AuthorityError::File(folder.join(name), error))
}

/// Reads a file, or its mirror if the file is damaged. `replaces` tells whether the first value is a sound successor of
/// the second. A file that an operator has deleted stays deleted.
pub(crate) fn read<T: DeserializeOwned>(
    folder: &Path,
    name: &str,
    replaces: impl Fn(&T, &T) -> bool,
) -> Result<Option<T>, AuthorityError> {
    let bytes = std::fs::read(folder.join(mirror_name(name))).unwrap_or_default();
    let body = bytes.get(blake3::OUT_LEN..).filter(|body| mirrored(body) == bytes);
    match (files::read(folder, name), body.and_then(wire::decode)) {
        (Ok(Some(value)), Some(mirror)) if !replaces(&value, &mirror) => Ok(Some(mirror)),
        (Err(AuthorityError::Damaged), Some(mirror)) => Ok(Some(mirror)),
        (read, _) => read,
    }
}

/// Writes a file and its mirror again unless both have `value`. Returns whether one of them was damaged.
pub(crate) fn verify<T: Serialize>(folder: &Path, name: &str, value: &T) -> Result<bool, AuthorityError> {
    let (bytes, read) = (wire::encode(value), |name: &str| std::fs::read(folder.join(name)).ok());
    let (is_intact, mirror) = (read(name).is_some_and(|found| found == bytes), read(&mirror_name(name)));
    if is_intact && mirror == Some(mirrored(&bytes)) {
        return Ok(false);
    }
    keep(folder, name, value)?;
    Ok(!is_intact || mirror.is_some())
}
