//! A grain's row, its claims on unique values, and the rules of lookups.
//!
//! # Unique values
//!
//! No third party owns a value. A turn that needs a new one announces that in its own grain, and then looks for others:
//!
//! 1. It commits the value as *wanted*, without its memory, and waits until that is durable. Replicas index a wanted
//!    value like a row's, so of two rivals at least one finds the other.
//! 2. It looks the value up, and asks each grain that has it or wants it.
//! 3. A grain whose running turn wants the value answers `Busy`, and is asked again. Only if that turn has
//!    not passed its own check, and the asker has the lower key, does it yield. It then has to start its check again, and
//!    finds the asker.
//! 4. A grain that wants the value without a running turn first commits that it no longer does. An earlier activation
//!    may have left a row with the value on one replica, which could otherwise still win.

mod admission;
pub mod ahead;
pub mod bodies;
pub mod claimer;
pub mod claims;
pub(crate) mod committed;
pub mod counting;
pub mod cursors;
pub mod evaluation;
pub mod filling;
pub mod finder;
pub mod footprint;
pub(crate) mod functions;
pub mod gaps;
pub mod lookup;
pub mod old_rows;
pub mod ranges;
pub mod rivals;
pub mod values;
