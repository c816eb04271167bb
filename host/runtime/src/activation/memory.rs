//! The memory that grains take on this host, and how they give it back.
//!
//! A grain that comes into memory takes a [`reservation`] from the [`budget`]; a guest that grows while it runs asks by
//! [`growth`]. The [`monitor`] is the thread that measures, wakes those who wait, and has idle grains leave by
//! [`eviction`].
//!
//! **Not here:** the slots of the slab that instances live in (`wasm::slab`), memory of requests (`http::limits`).

pub(super) mod budget;
pub(super) mod eviction;
pub(super) mod growth;
pub(super) mod monitor;
pub(super) mod near_limit;
pub(super) mod reservation;
pub(super) mod resident_limit;
