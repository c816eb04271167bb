//! Work that takes time for a grain, one job at a time: functions over a [`Grain`](super::grain::Grain) and its
//! instance.
//!
//! [`load`] brings the grain into memory and [`upgrade`] to its type's current revision. [`turn`] runs a request.
//! [`admission`] lets the turn begin, and [`translate`] fits its arguments to the revision that runs. [`turn_calls`]
//! makes the guest's calls, [`effects`] records its messages and schedules, and [`answer`] turns the guest's answer into the turn's end. [`copy_read`] answers a read
//! without an activation, and [`stateless`] a call of a type that has no state. [`image`] runs guest code on a memory
//! that belongs to no grain.
//!
//! **Not here:** which job is next (the machine), what its result leads to (the driver).

pub(super) mod admission;
mod answer;
mod callee_statuses;
mod callee_traps;
pub(super) mod copy_read;
pub(super) mod effects;
pub(super) mod image;
pub(super) mod load;
mod log_only;
mod overtaking;
pub(super) mod row;
pub(super) mod sockets;
mod stall;
pub(super) mod stateless;
mod tasks;
pub(super) mod translate;
pub(super) mod turn;
mod turn_calls;
mod unheard;
pub(super) mod unrepresentable;
pub(super) mod upgrade;

pub use self::stall::WriteStall;
