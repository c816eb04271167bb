//! A host's work on blobs: writing puts, uploads, downloads, copies and the sweep.
//!
//! **Not here:** the rules (`granary_grain::blobs`), and the format of the store (`granary_archive`).

mod cache;
mod fingerprint;
mod requests;
mod store;
mod sweeper;

pub use granary_grain::blobs::limits::{QUOTA_NAME, quota};

pub use self::requests::{BlobCounts, BlobService};
pub use self::store::BlobConfig;
pub use self::sweeper::{SweepStatus, Sweeper};
