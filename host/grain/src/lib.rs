//! Every decision about a grain.

pub mod activation;
pub mod child_calls;
#[cfg(test)]
mod fixtures;
pub mod lanes;
pub mod ledger;
pub mod replay;
pub mod rerun;
mod rules;
pub mod staged;
pub mod stream;
