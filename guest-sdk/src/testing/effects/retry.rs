//! When a failed delivery is tried again, and when it becomes a dead letter.

use crate::testing::kind::GrainKind;
use crate::testing::undo::Class;

// As on a real host, which also waits between the attempts after a panic.
const PANICS: u32 = 5;
const FIRST_BACKOFF_MS: u64 = 200;
const LONGEST_BACKOFF_MS: u64 = 10_000;
const DEFAULT_RETRY_FOR_MS: u64 = 3_600_000;

/// The failed attempts of one delivery.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retry {
    first_ms: u64,
    /// When the next attempt may run.
    pub(super) next_ms: u64,
    backoff_ms: u64,
    panics: u32,
}

impl Retry {
    /// For a delivery whose first attempt failed at this time.
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            first_ms: now_ms,
            next_ms: now_ms,
            backoff_ms: FIRST_BACKOFF_MS,
            panics: 0,
        }
    }

    /// Counts a failed attempt. `None` if it was the last.
    pub(super) fn after(mut self, class: Class, kind: Option<GrainKind>, now_ms: u64) -> Option<Self> {
        match class {
            Class::Final => None,
            Class::Panic => {
                self.panics += 1;
                (self.panics < PANICS).then_some(self)
            }
            Class::Transient => {
                self.next_ms = now_ms.saturating_add(self.backoff_ms);
                self.backoff_ms = LONGEST_BACKOFF_MS.min(2 * self.backoff_ms);
                let retry_for_ms = kind.and_then(|kind| millis(kind.retry_for?));
                (now_ms - self.first_ms < retry_for_ms.unwrap_or(DEFAULT_RETRY_FOR_MS)).then_some(self)
            }
        }
    }
}

/// Converts a duration that `#[grain]` has validated.
pub(in crate::testing) fn millis(time: &str) -> Option<u64> {
    let units = [('s', 1_000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
    let mut units = units.into_iter();
    units.find_map(|(name, unit)| time.strip_suffix(name)?.parse::<u64>().ok()?.checked_mul(unit))
}
