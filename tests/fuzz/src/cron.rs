//! Cron expressions, from any text.

use std::sync::Arc;

use granary_core::system::{Repeat, Timing};
use granary_grain::schedules::timing;

/// 5 January 2026 at 00:00 UTC.
const NOW_MS: u64 = 1_767_571_200_000;

/// An expression that is accepted runs in the future, and is stored in a spelling that needs no further rewriting.
pub(crate) fn cron(bytes: &[u8]) {
    let (expression, zone) = (Arc::from(String::from_utf8_lossy(bytes)), Arc::from("Europe/Berlin"));
    let Ok((first_ms, stored)) = timing::first_run(Timing::Repeat(Repeat::Cron { expression, zone }), NOW_MS) else {
        return;
    };
    assert!(first_ms > NOW_MS);
    assert_eq!(timing::next_run(&stored, NOW_MS, NOW_MS), Some(first_ms));
    assert!(timing::next_run(&stored, first_ms, first_ms).is_none_or(|next_ms| next_ms > first_ms));
    assert_eq!(
        timing::first_run(Timing::Repeat(stored.clone()), NOW_MS),
        Ok((first_ms, stored))
    );
}
