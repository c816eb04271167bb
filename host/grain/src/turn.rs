//! A turn.

pub mod child_calls;
pub mod replay;
pub mod rerun;
