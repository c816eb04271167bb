//! The test guest `probe-volatile`, in a module without other types.

#[path = "../../../../../tests/guests/plain-types/src/probe_volatile.rs"]
pub mod probe_volatile;

granary_sdk::export!(probe_volatile::ProbeVolatile);
