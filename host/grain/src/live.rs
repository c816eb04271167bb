//! A live read follows everything that it has read.
//!
//! 1. Its request is marked as *live*, and so is every read that a live turn makes. None is answered from a cache.
//! 2. A live turn records its [`Sources`]: the grains that it has called, the index ranges that it has looked up, and the
//!    sources in its callees' replies. They go with its own reply, also if that is a failure.
//! 3. The host of the watchers follows the sources of the last evaluation, and [`Following`] says when the next is due.
//!
//! Each source is read at its own moment, so a value is no snapshot. But once its sources stop changing, the last value is
//! the one that a call gives.
//!
//! **Not here:** how notices of a grain's changes reach a host ([`stream`](crate::events::stream)), and the change feed.

mod following;
mod ranges;
pub(crate) mod recorder;
mod sources;
#[cfg(test)]
mod tests;

pub use self::following::{Due, Following};
pub use self::ranges::RowChanges;
pub use self::sources::Sources;
