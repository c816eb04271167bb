//! The test guest `job`, in a module without other types.

#[path = "../../../../../tests/guests/mixed-types/src/job.rs"]
pub mod job;

granary_sdk::export!(job::Job);
