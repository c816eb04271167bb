//! Work that takes time for a grain, one job at a time: functions over a [`Grain`](super::grain::Grain) and its
//! instance.
//!
//! [`load`] brings the grain into memory and [`upgrade`] to its type's current revision. [`turn`] runs a request, once
//! [`admission`] has found room for its commit. [`copy_read`] answers a read without an activation, and [`stateless`] a
//! call of a type that has no state. [`image`] runs guest code on a memory that belongs to no grain.
//!
//! **Not here:** which job is next, what happens in a turn, and what its result leads to (`granary_grain`).

pub(super) mod admission;
pub(super) mod copy_read;
pub(super) mod image;
pub(super) mod load;
mod log_only;
mod read_check;
pub(super) mod row_trial;
mod stall;
pub(super) mod stateless;
pub(super) mod turn;
mod undo;
pub(super) mod unrepresentable;
pub(super) mod untracked;
pub(super) mod upgrade;

pub use self::stall::WriteStall;
