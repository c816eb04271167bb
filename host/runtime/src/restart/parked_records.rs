//! The records of parked grains, on their way from one program of a host to the next.
//!
//! A million of them are too many to copy while callers wait. So they are written into the manifest's file while the
//! host still serves, and the manifest only lists their places. The next program reads them once it serves.
//!
//! **Not here:** what is in a record (`activation::handed_over`).

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;

use granary_core::id::GrainId;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Resource, getrlimit};

/// Bytes before the first record, which the manifest fills in.
const HEADER_BYTES: usize = 64;
/// Records take at most this part of the memory budget, in addition to it. Grains beyond are read from disk.
const BUDGET_SHARE: u64 = 3;

/// Where a record is in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub(crate) offset: u64,
    pub(crate) len: u32,
}

/// A file of records, and those of them that hold.
#[derive(Debug)]
pub struct ParkedRecords {
    pub(crate) file: File,
    pub(crate) places: Vec<(GrainId, Place)>,
}

/// Appends records to a new file in memory.
#[derive(Debug)]
pub(crate) struct RecordWriter {
    out: BufWriter<File>,
    end: u64,
    limit: u64,
}

impl Place {
    pub(crate) fn read(self, file: &File) -> io::Result<Box<[u8]>> {
        let mut bytes = vec![0; self.len as usize].into_boxed_slice();
        file.read_exact_at(&mut bytes, self.offset)?;
        Ok(bytes)
    }
}

impl ParkedRecords {
    /// How many grains have a record.
    pub fn grains(&self) -> usize {
        self.places.len()
    }
}

impl RecordWriter {
    /// A writer for a host with a memory budget of `budget` bytes.
    pub(crate) fn new(budget: u64) -> io::Result<RecordWriter> {
        let file = File::from(memfd_create("granary-manifest", MemfdFlags::CLOEXEC)?);
        let mut out = BufWriter::with_capacity(1 << 20, file);
        out.write_all(&[0; HEADER_BYTES])?;
        // The kernel kills a process that exceeds this limit, and the manifest has to fit behind the records.
        let file_limit = getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX);
        Ok(RecordWriter {
            out,
            end: HEADER_BYTES as u64,
            limit: (budget / BUDGET_SHARE).min(file_limit / 2),
        })
    }

    /// Appends a record, if there is room for it.
    pub(crate) fn push(&mut self, record: &[u8]) -> Option<Place> {
        let (offset, len) = (self.end, u32::try_from(record.len()).ok()?);
        self.end = Some(offset + u64::from(len)).filter(|end| *end <= self.limit)?;
        if let Err(error) = self.out.write_all(record) {
            tracing::error!(%error, "cannot record parked grains; the rest will be restored from disk");
            // Part of the record may have been written, so later offsets would be wrong.
            self.limit = 0;
            return None;
        }
        Some(Place { offset, len })
    }

    /// The file, in which the records at `places` hold.
    pub(crate) fn finish(self, places: Vec<(GrainId, Place)>) -> io::Result<ParkedRecords> {
        let file = self.out.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok(ParkedRecords { file, places })
    }
}
