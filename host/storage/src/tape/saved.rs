//! Carries a tape across a clean stop, so that a restart leaves no gap in the archive.
//!
//! ```text
//! file = incarnation: u32, log end: u64, tape: u64, reader: u64, offset: u64, limit: u64, records, blake3 of all that
//! ```
//!
//! The file is not synced. If it is lost or outdated, the archive only needs new images.

use std::io;

use granary_core::codec::Reader;
use granary_core::id::Lsn;
use granary_protocol::archive::Mark;

use super::{Inner, Lease, Tape};
use crate::files::{Files, read_all};

const FILE: &str = "tape";

impl Tape {
    /// Writes what the reader without an expiry has not confirmed. `key` is the incarnation and the log's end.
    pub(crate) fn save(&self, files: &dyn Files, (incarnation, end): (u32, Lsn)) {
        let inner = self.lock();
        let Some((&reader, lease)) = inner.leases.iter().find(|(_, lease)| lease.expires.is_none()) else {
            return;
        };
        let (from, limit) = (
            Mark {
                tape: inner.id,
                offset: lease.offset,
            },
            lease.limit,
        );
        drop(inner);
        let Some(records) = self.read(reader, from, usize::MAX) else {
            return;
        };
        let mut bytes = incarnation.to_le_bytes().to_vec();
        bytes.extend(
            [end.0, from.tape, reader, from.offset, limit]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        bytes.extend(records);
        bytes.extend(blake3::hash(&bytes).as_bytes());
        if let Err(error) = files.create(FILE).and_then(|file| file.write_at(&bytes, 0)) {
            tracing::warn!(%error, "cannot keep the archive's buffer for the next start");
        }
    }

    /// Continues the saved tape if it has this key, and removes the file.
    pub(crate) fn load(&self, files: &dyn Files, key: (u32, Lsn)) {
        match read_all(files, FILE).and_then(|bytes| files.remove(FILE).map(|()| bytes)) {
            Ok(bytes) => {
                let mut inner = self.lock();
                *inner = parse(&bytes, key).unwrap_or_default();
                self.trim(&mut inner);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, "cannot read the archive's buffer from before the start"),
        }
    }
}

fn parse(bytes: &[u8], key: (u32, Lsn)) -> Option<Inner> {
    let (body, _) = bytes
        .split_last_chunk()
        .filter(|(body, hash)| blake3::hash(body) == **hash)?;
    let mut reader = Reader::new(body);
    let incarnation = u32::from_le_bytes(reader.array().ok()?);
    let mut next = || reader.array().ok().map(u64::from_le_bytes);
    let (end, id, lessee, offset, limit) = (Lsn(next()?), next()?, next()?, next()?, next()?);
    let mut inner = Inner {
        id,
        start: offset,
        end: offset,
        ..Inner::default()
    };
    inner.leases.insert(
        lessee,
        Lease {
            offset,
            limit,
            expires: None,
        },
    );
    inner.extend(reader.rest());
    ((incarnation, end) == key).then_some(inner)
}
