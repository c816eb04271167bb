//! Decides when to warn of a grain that is held too much, and keeps this host's old intents for the metrics.
//!
//! Times are Unix milliseconds. **Not here:** measuring holds ([`hold_meter`](super::hold_meter)).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use granary_core::id::GrainId;

use super::hold_meter::HoldActivity;

/// An intent of this age has outlasted a fail-over of its root.
pub(super) const OLD_INTENT_MS: u64 = 10_000;
/// An entry outlives an eviction of its grain. One that is not renewed for so long belongs to a grain that has moved.
const INTENT_LIFETIME_MS: u64 = 90_000;
/// Above one half, calls queue up quickly.
const HELD_LIMIT_US_PER_S: u64 = 500_000;
/// About what one grain sustains in a cluster, where it is held during commits and round trips.
const STANDALONE_LIMIT_PER_S: f64 = 200.0;
/// A grain gets one warning in this time.
const QUIET_MS: u64 = 600_000;
/// Warnings of all grains in that time. One method may hold a thousand grains, which must not flood the log.
const WARNING_LIMIT: usize = 16;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct HoldWarnings(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    warned_ms: HashMap<GrainId, u64>,
    /// When each old intent was prepared, and when it was last seen.
    intents: HashMap<GrainId, (u64, u64)>,
}

impl HoldWarnings {
    /// The warning that a window of a grain's holds calls for.
    pub(super) fn of_window(
        &self,
        grain: GrainId,
        window: &HoldActivity,
        is_standalone: bool,
        now_ms: u64,
    ) -> Option<String> {
        let HoldActivity {
            us_per_s,
            holds_per_s,
            kind,
            method,
        } = window;
        // One hold that does not end has another cause, and another remedy.
        let extent = if *us_per_s > HELD_LIMIT_US_PER_S && *holds_per_s > 0.0 {
            format!("{} % of the time", us_per_s / 10_000)
        } else if is_standalone && *holds_per_s > STANDALONE_LIMIT_PER_S {
            format!("{holds_per_s:.0} times a second, which a cluster may not sustain")
        } else {
            return None;
        };
        let warned_ms = &mut self.lock().warned_ms;
        warned_ms.retain(|_, at_ms| at_ms.abs_diff(now_ms) < QUIET_MS);
        if warned_ms.len() >= WARNING_LIMIT || warned_ms.contains_key(&grain) {
            return None;
        }
        warned_ms.insert(grain, now_ms);
        Some(format!(
            "transactions hold this grain {extent}, above all `{kind}.{method}`: send it a message or call it from a task instead"
        ))
    }

    /// Notes that a grain still has an old intent. Returns whether that is new.
    pub(super) fn note_intent(&self, grain: GrainId, since_ms: u64, now_ms: u64) -> bool {
        let before = self.lock().intents.insert(grain, (since_ms, now_ms));
        before.is_none_or(|(before_ms, _)| before_ms != since_ms)
    }

    pub(super) fn forget_intent(&self, grain: GrainId) {
        self.lock().intents.remove(&grain);
    }

    /// The number of old intents, and the age of the oldest.
    pub(super) fn old_intents(&self, now_ms: u64) -> (u64, u64) {
        let intents = &mut self.lock().intents;
        intents.retain(|_, (_, seen_ms)| seen_ms.abs_diff(now_ms) <= INTENT_LIFETIME_MS);
        let ages = intents.values().map(|(since_ms, _)| now_ms.saturating_sub(*since_ms));
        (intents.len() as u64, ages.max().unwrap_or(0))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::GrainType;

    use super::*;

    const GRAIN: GrainId = GrainId([0; 16]);

    fn window(us_per_s: u64, holds_per_s: f64) -> HoldActivity {
        let (kind, method) = (GrainType::new("bank").unwrap(), "pay".to_owned());
        HoldActivity {
            us_per_s,
            holds_per_s,
            kind,
            method,
        }
    }

    #[test]
    fn the_share_counts_everywhere_and_the_rate_on_one_host() {
        for (window, expected) in [
            (window(500_000, 200.0), [false, false]),
            (window(510_000, 1.0), [true, true]),
            (window(1000, 201.0), [true, false]),
            (window(1_000_000, 0.0), [false, false]),
        ] {
            let warns = |is_standalone| {
                HoldWarnings::default()
                    .of_window(GRAIN, &window, is_standalone, 0)
                    .is_some()
            };
            assert_eq!([true, false].map(warns), expected, "{window:?}");
        }
    }

    #[test]
    fn warnings_are_limited_per_grain_and_per_host() {
        let (warnings, hot) = (HoldWarnings::default(), window(900_000, 9.0));
        let warns = |grain, now_ms| warnings.of_window(GrainId([grain; 16]), &hot, false, now_ms).is_some();
        assert_eq!([0, QUIET_MS - 1, QUIET_MS].map(|ms| warns(0, ms)), [true, false, true]);
        assert_eq!(
            (0..100).filter(|grain| warns(*grain, 2 * QUIET_MS)).count(),
            WARNING_LIMIT
        );
    }

    #[test]
    fn an_old_intent_is_logged_once_and_expires_unless_it_is_seen() {
        let warnings = HoldWarnings::default();
        assert_eq!(
            [20, 30].map(|now_ms| warnings.note_intent(GRAIN, 5, now_ms)),
            [true, false]
        );
        assert_eq!(
            warnings.old_intents(30 + INTENT_LIFETIME_MS),
            (1, 25 + INTENT_LIFETIME_MS)
        );
        assert_eq!(warnings.old_intents(31 + INTENT_LIFETIME_MS), (0, 0));
    }
}
