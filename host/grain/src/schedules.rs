//! Calls that a grain has set for itself, once or repeatedly.

pub(crate) mod clock_steps;
mod cron;
pub mod functions;
pub(crate) mod runs;
mod staged;
pub mod timing;
