//! How a run begins.

use std::sync::Arc;

use crate::events::Observer;
use crate::program::Configs;

/// The settings of a [`Local`](crate::Local).
pub struct Options {
    /// Interleaves concurrent work. Without one, each call and delivery ends before the next one begins.
    pub seed: Option<u64>,
    /// Whether the seed also crashes hosts, loses replies and repeats batches of messages.
    pub has_faults: bool,
    /// Whether an HTTP request without a response fails when its timeout passes.
    pub has_timeouts: bool,
    /// Whether the clock runs cron schedules. Otherwise only [`run_schedule`](crate::Local::run_schedule) does.
    pub has_cron: bool,
    /// The time in Unix milliseconds.
    pub wall_ms: u64,
    /// The types' configuration.
    pub configs: Arc<dyn Configs>,
    /// Is told of each event.
    pub observer: Arc<dyn Observer>,
}
