//! One host under faults: crashes, damaged files, memory pressure, and hostile callers, guests and modules.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests fail by panicking and print what they measured"
)]

mod blob_kills;
mod call_costs;
mod compiler;
mod crash;
mod damage;
mod fsync;
mod histories;
mod hostile_callers;
mod hostile_guests;
mod memory;
mod newer_formats;
mod undo;
mod upgrades;
