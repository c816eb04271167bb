//! The records and functions of `wit/` that are generated instead of written by hand.

#[rustfmt::skip]
#[allow(missing_docs, reason = "the cases of some enums need none")]
mod generated;

pub use self::generated::*;
