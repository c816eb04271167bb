//! Compares the format version in a stored header with the newest that this release reads.

use std::path::Path;

use crate::StorageError;
use crate::files::File;

/// A format version that this release cannot read.
#[derive(Debug)]
pub struct NewerFormat {
    /// The format's name, for the error message.
    pub format: &'static str,
    /// The stored version.
    pub found: u32,
    /// The newest version that this release reads.
    pub supported: u32,
}

impl NewerFormat {
    /// Returns `None` unless `found` is newer than `supported`.
    pub(crate) fn of(format: &'static str, found: impl Into<u32>, supported: impl Into<u32>) -> Option<NewerFormat> {
        let (found, supported) = (found.into(), supported.into());
        (found > supported).then_some(NewerFormat {
            format,
            found,
            supported,
        })
    }

    /// Compares the first line of `bytes` with `ours`, a line that ends with a space and a version.
    pub fn in_first_line(format: &'static str, bytes: &[u8], ours: &[u8]) -> Option<NewerFormat> {
        fn split(bytes: &[u8]) -> Option<(&str, u32)> {
            let line = bytes.split(|byte| *byte == b'\n').next()?;
            let (name, version) = std::str::from_utf8(line).ok()?.rsplit_once(' ')?;
            Some((name, version.parse().ok()?))
        }
        let ((name, found), (our_name, supported)) = (split(bytes)?, split(ours)?);
        NewerFormat::of(format, found, supported).filter(|_| name == our_name)
    }

    /// Compares the start of `header` with `ours`, a magic number whose last byte is a version digit. `is_valid` is
    /// given the header with our magic number; if it accepts that, the digit is damaged rather than newer.
    pub(crate) fn in_magic<const N: usize>(
        format: &'static str,
        mut header: [u8; N],
        ours: &[u8],
        is_valid: impl FnOnce(&[u8; N]) -> bool,
    ) -> Option<NewerFormat> {
        let digit = |byte: &u8| char::from(*byte).to_digit(10);
        let (supported, name) = ours.split_last()?;
        let newer = NewerFormat::of(format, digit(header.strip_prefix(name)?.first()?)?, digit(supported)?)?;
        header[name.len()] = *supported;
        (!is_valid(&header)).then_some(newer)
    }

    /// Returns the error for finding this version in `file`.
    pub fn error(&self, file: &Path) -> StorageError {
        let NewerFormat {
            format,
            found,
            supported,
        } = self;
        StorageError::NewerRelease(format!(
            "{} uses {format} format {found}, but this release only reads up to format {supported}",
            file.display()
        ))
    }
}

/// Reads a file's first `N` bytes, padded with zeros: a newer header may be shorter than ours.
pub(crate) fn read_header<const N: usize>(file: &dyn File) -> Option<[u8; N]> {
    let mut header = [0; N];
    let len = file.len().ok()?.min(N as u64) as usize;
    file.read_at(&mut header[..len], 0).ok()?;
    Some(header)
}
