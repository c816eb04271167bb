//! The canonical ABI of `wit/`: what a guest's bytes mean.

mod canonical;
#[rustfmt::skip]
mod generated;
mod memory;

pub(super) use self::canonical::{Lowered, Value, lift_params, lower};
pub(super) use self::generated::IMPORTS;
pub(super) use self::memory::{GuestMemory, place};
