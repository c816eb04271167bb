//! Indexes over grains' rows: what each replica keeps, and how a lookup combines the replicas' answers.
//!
//! A row commits with its grain, and each replica indexes the rows that it has durably accepted. So a write needs no
//! second commit, but a lookup has to ask a quorum of every slot. A commit that only one replica has may yet win or lose,
//! which takes three rules:
//!
//! 1. A row counts only if a quorum has it under the same ballot ([`quorums`]). Otherwise the grain is asked.
//! 2. A replica keeps the entries of a replaced row as *candidates*, until it knows that a quorum has a later row
//!    ([`record`]). Otherwise a commit that later loses would hide an acknowledged row from a quorum whose other member lags.
//! 3. A page ends at the smallest last entry among the replicas that had more ([`page`]), and the next one continues
//!    there.
//!
//! A replica can also skip rows, when it gets a copy of a whole state. That hides none: such a state is sent only after
//! another replica has made it durable, so a quorum has it once the copy is. A handover's copies are the exception, so
//! an activation acknowledges nothing after one until a quorum has all commits that were in flight.
//!
//! The change feed lists the grains whose record has changed on any replica ([`feed`]), and confirms each one by rule 1.
//! Unique values are lookups too; their rules are in `granary_grain::rows`, and those of a new unique index
//! in [`check`].
//!
//! **Not here:** storing records and entries (`granary_storage`, `granary_postgres`), and asking the replicas (`granary_rows`).

pub mod check;
pub mod feed;
#[cfg(test)]
mod model_tests;
pub mod page;
pub mod quorums;
pub mod reads;
pub mod record;
pub mod rules;

pub use granary_core::rows::{key, layout};
