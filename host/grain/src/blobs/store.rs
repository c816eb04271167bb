//! The interface of the store that has the contents of blobs.

use std::fmt;
use std::ops::Range;
use std::pin::Pin;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, GrainKey, GrainName, GrainType};
use granary_core::system::{Blob, BlobId, BlobKey};

use super::fingerprint::Subject;
use super::limits::PIECE_BYTES;

/// The result of a request to the store or to a grain.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, CallFailure>> + Send + 'a>>;

/// One piece of one of a grain's blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Piece {
    /// The blob.
    pub blob: BlobId,
    /// Counts from 0.
    pub index: u32,
}

/// Where the store keeps one grain's pieces. A key may be too long for a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Directory {
    /// The grain's type.
    pub kind: GrainType,
    /// The hash of its name.
    pub grain: GrainId,
}

/// A small object with which the sweep keeps track.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Record {
    /// See [`guard::Control`](super::guard::Control).
    Control,
    /// Exists while no cluster may sweep.
    Stop,
    /// Where a cluster's state lies, which tells it from its copies.
    Fingerprint(Subject),
    /// The result of the last sweep.
    Report,
    /// Since when a grain's unused blobs have been so.
    Unused(Directory),
}

/// The store. A request fails with `overloaded` if it is unreachable, and with `internal` if a piece is missing or damaged.
pub trait Store: Send + Sync {
    /// Bytes of a full piece. Only tests have another size.
    fn piece_bytes(&self) -> u64 {
        PIECE_BYTES
    }

    /// Stores a piece durably. After a failure it may still appear, at any later time.
    fn write<'a>(&'a self, owner: &'a GrainName, piece: Piece, key: BlobKey, bytes: Vec<u8>) -> Reply<'a, ()>;

    /// Reads and verifies a range of a piece, which is not empty.
    fn read<'a>(&'a self, owner: &'a GrainName, blob: &'a Blob, index: u32, range: Range<u64>) -> Reply<'a, Vec<u8>>;

    /// All directories that have a piece or a record.
    fn directories(&self) -> Reply<'_, Vec<Directory>>;

    /// All pieces in a directory.
    fn pieces<'a>(&'a self, directory: &'a Directory) -> Reply<'a, Vec<Piece>>;

    /// The key in a piece's header, if it has a valid one.
    fn owner<'a>(&'a self, directory: &'a Directory, piece: Piece) -> Reply<'a, Option<GrainKey>>;

    /// Deletes those of the pieces that exist.
    fn delete<'a>(&'a self, directory: &'a Directory, pieces: Vec<Piece>) -> Reply<'a, ()>;

    /// Reads a record.
    fn record(&self, record: Record) -> Reply<'_, Option<Vec<u8>>>;

    /// Writes or deletes a record.
    fn set_record(&self, record: Record, bytes: Option<Vec<u8>>) -> Reply<'_, ()>;
}

impl Directory {
    /// That of a grain.
    pub fn of(grain: &GrainName) -> Directory {
        Directory {
            kind: grain.kind.clone(),
            grain: grain.id(),
        }
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:032x}", self.kind, u128::from_be_bytes(self.grain.0))
    }
}

/// The failure of a host without a store.
pub fn no_store() -> CallFailure {
    let detail = "blobs need a store: start every host with `--blobs DIR` or `--blobs s3://BUCKET/PREFIX`";
    CallFailure::before(Code::EffectNotAllowed, detail)
}
