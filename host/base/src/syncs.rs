//! Times the syncs of this process. Some happen inside sled, which has no handle to a host's metrics.

use std::sync::LazyLock;
use std::time::Instant;

use prometheus::{Histogram, HistogramOpts};

use crate::disk_waits::{self, Access};

const BUCKETS: [f64; 12] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0,
];

pub(crate) static SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let help = "Time of a sync of the commit log, a checkpoint or the cluster journal.";
    let options = HistogramOpts::new("granary_disk_sync_seconds", help).buckets(BUCKETS.to_vec());
    Histogram::with_opts(options).expect("a metric's name is valid")
});

/// Runs `sync`, and records how long it took.
pub fn timed<T>(sync: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = disk_waits::watched(Access::Write, 0, sync);
    SECONDS.observe(began.elapsed().as_secs_f64());
    result
}
