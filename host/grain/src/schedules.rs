//! Calls that a grain has set for itself, once or repeatedly.

pub(crate) mod clock_steps;
pub(crate) mod functions;
// The SDK is copied into projects, so it cannot depend on this crate.
#[path = "../../../guest-sdk/src/testing/effects/cron.rs"]
mod cron;
pub(crate) mod runs;
mod staged;
pub mod timing;
