//! The changes that a turn made to a memory.
//!
//! A [`Tracker`] follows one grain's memory from activation to eviction. After a turn it writes the changes since the
//! last commit as patches, ready for the commit log. [`Tracking`] chooses at the host's start how changed pages are
//! found: by userfaultfd where the kernel has it, else by comparing. Both pass one suite of tests.
//!
//! **Not here:** how guests run. A span of memory and its file are enough here.

mod config;
mod digest;
mod dirty;
mod image;
#[cfg(test)]
mod tests;
mod tracker;

use std::ops::Range;
use std::os::fd::BorrowedFd;

pub use self::config::{Choice, SnapshotConfig};
pub use self::digest::digest;
pub use self::dirty::{Method, Tracking, TrackingError};
pub use self::image::BaseImage;
pub use self::tracker::Tracker;
pub(crate) use self::tracker::parking::{ParkedPages, ParkingLimits, Touched};

/// A linear memory between two turns.
#[derive(Clone, Debug)]
pub struct Span<'a> {
    /// The whole memory, from the start of a page on.
    pub bytes: &'a [u8],
    /// The file behind the memory: tells which pages were ever written.
    pub file: BorrowedFd<'a>,
    /// Where the memory begins in the file.
    pub offset: u64,
    /// Dead stack: a part that nobody will read before writing it. Its pages needn't be saved.
    pub dead: Range<usize>,
}

/// The pages of a memory that were ever written, in rising order. All others are zeros.
pub(crate) fn written_pages(span: &Span<'_>) -> std::io::Result<Vec<u32>> {
    let mut pages = Vec::new();
    dirty::written_ever(span, 0..span.bytes.len() / granary_core::page::PAGE_SIZE, &mut pages)?;
    Ok(pages)
}
