//! Warns when a grain's memory nears `--memory-limit`.
//!
//! A memory never shrinks, so a grain is reported when it grows past a threshold. That needs no state, and a turn that
//! does not grow the memory pays for one comparison.

use std::sync::atomic::{AtomicU64, Ordering};

use granary_base::clock;
use granary_core::guest::LogLevel;

use crate::activation::grain::Grain;

/// In per cent of the limit.
const THRESHOLDS: [u64; 2] = [75, 90];

/// The second of the last record in the host's log. Stops many grains that grow together from flooding it.
static LOGGED_AT: AtomicU64 = AtomicU64::new(0);

/// Reports a grain whose memory has passed a threshold in growing from `before` to `after` bytes.
pub(in crate::activation) fn note_growth(grain: &Grain, before: u64, after: u64) {
    if after <= before {
        return;
    }
    let limit = grain.parts.engine.config().memory_limit as u64;
    let is_passed = |percent: &u64| before * 100 < percent * limit && percent * limit <= after * 100;
    if !THRESHOLDS.iter().any(is_passed) {
        return;
    }
    grain.parts.metrics.memory_limit_warnings.inc();
    let message = format!(
        "the grain's memory has grown to {after} bytes, {} % of its memory limit: move data to other grains, or raise \
         --memory-limit",
        after * 100 / limit
    );
    grain.note(LogLevel::Warn, message);
    let second = clock::wall_millis() / 1000;
    if LOGGED_AT.swap(second, Ordering::Relaxed) != second {
        tracing::warn!(grain = %grain.name, bytes = after, limit, "a grain is near its memory limit (--memory-limit)");
    }
}
