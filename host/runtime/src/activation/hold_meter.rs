//! Measures for how long transactions hold a grain, and by which methods.
//!
//! **Not here:** when a hold begins and ends (`driver/holds.rs`).

use std::sync::Arc;

use granary_core::id::GrainType;
use granary_core::system::Transaction;
use granary_core::time::Time;
use serde::{Deserialize, Serialize};

const SECOND_NANOS: u64 = 1_000_000_000;
/// Long enough that one burst or one fail-over causes no warning.
const WINDOW_NANOS: u64 = 10 * SECOND_NANOS;

/// How much transactions have held a grain lately.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HoldActivity {
    /// Microseconds of each second in which the grain was held.
    pub us_per_s: u64,
    /// Holds that have ended per second, with a commit or without.
    pub holds_per_s: f64,
    /// The type of the root method that has held it for longest.
    pub kind: GrainType,
    /// That method.
    pub method: String,
}

#[derive(Debug)]
pub(super) struct HoldMeter {
    /// The holder, and since when it holds the grain.
    holder: Option<(Arc<Transaction>, Time)>,
    counted_to: Time,
    previous: Window,
    current: Window,
    /// Whether [`HoldMeter::take_window`] has yet to return `previous`.
    has_new_window: bool,
}

#[derive(Clone, Debug, Default)]
struct Window {
    nanos: u64,
    holds: u32,
    /// Nanoseconds by root method. Keys are left out, so the deployed code bounds this list.
    held: Vec<(GrainType, Arc<str>, u64)>,
}

impl HoldMeter {
    pub(super) fn new(now: Time) -> HoldMeter {
        HoldMeter {
            holder: None,
            counted_to: now,
            previous: Window::default(),
            current: Window::default(),
            has_new_window: false,
        }
    }

    pub(super) fn holder(&self) -> Option<&(Arc<Transaction>, Time)> {
        self.holder.as_ref()
    }

    /// Ends the present hold, if there is one, and begins that of `holder`.
    pub(super) fn set_holder(&mut self, now: Time, holder: Option<&Arc<Transaction>>) {
        self.advance(now);
        self.current.holds += u32::from(self.holder.is_some());
        self.holder = holder.map(|holder| (holder.clone(), now));
    }

    /// Covers the running window and the one before it.
    pub(super) fn activity(&mut self, now: Time) -> Option<HoldActivity> {
        self.advance(now);
        let mut both = self.previous.clone();
        both.nanos += self.current.nanos;
        both.holds += self.current.holds;
        for (kind, method, nanos) in &self.current.held {
            both.add(kind, method, *nanos);
        }
        both.activity()
    }

    /// Returns the last complete window, once.
    pub(super) fn take_window(&mut self) -> Option<HoldActivity> {
        std::mem::take(&mut self.has_new_window).then(|| self.previous.activity())?
    }

    fn advance(&mut self, now: Time) {
        // Anything earlier would leave both windows again.
        let mut left = now.nanos_since(self.counted_to).min(2 * WINDOW_NANOS);
        self.counted_to = now;
        while left > 0 {
            let nanos = left.min(WINDOW_NANOS - self.current.nanos);
            left -= nanos;
            self.current.nanos += nanos;
            if let Some((holder, _)) = &self.holder {
                self.current.add(&holder.root.kind, &holder.method, nanos);
            }
            if self.current.nanos == WINDOW_NANOS {
                (self.previous, self.has_new_window) = (std::mem::take(&mut self.current), true);
            }
        }
    }
}

impl Window {
    fn add(&mut self, kind: &GrainType, method: &Arc<str>, nanos: u64) {
        match self.held.iter_mut().find(|it| it.0 == *kind && it.1 == *method) {
            Some((.., total)) => *total += nanos,
            None => self.held.push((kind.clone(), method.clone(), nanos)),
        }
    }

    fn activity(&self) -> Option<HoldActivity> {
        let (kind, method, _) = self.held.iter().max_by_key(|(.., nanos)| *nanos)?;
        let held: u64 = self.held.iter().map(|(.., nanos)| nanos).sum();
        // A meter begins with a hold, which would otherwise look like all of the time.
        let nanos = self.nanos.max(SECOND_NANOS);
        Some(HoldActivity {
            us_per_s: (held * 1_000_000).div_ceil(nanos),
            holds_per_s: f64::from(self.holds) * SECOND_NANOS as f64 / nanos as f64,
            kind: kind.clone(),
            method: method.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{CallId, GrainKey, GrainName};
    use granary_core::system::RunHistory;

    use super::*;

    fn at(seconds: u64) -> Time {
        Time(seconds * SECOND_NANOS)
    }

    fn hold(meter: &mut HoldMeter, seconds: u64, method: &str) {
        let transaction = Transaction {
            id: CallId([0; 16]),
            root: GrainName::new(
                GrainType::new("bank").unwrap(),
                GrainKey::new(&seconds.to_string()).unwrap(),
            ),
            method: method.into(),
            history: RunHistory::default(),
        };
        meter.set_holder(at(seconds), Some(&Arc::new(transaction)));
    }

    #[test]
    fn holds_add_up_by_method_and_are_forgotten() {
        let mut meter = HoldMeter::new(at(0));
        for (seconds, method) in [(5, "pay"), (7, "audit"), (10, "pay")] {
            hold(&mut meter, seconds, method);
        }
        meter.set_holder(at(12), None);
        let found = meter.activity(at(14)).unwrap();
        assert_eq!((found.us_per_s, &*found.method), (500_000, "pay"));
        let first = meter.take_window().unwrap();
        assert_eq!((first.holds_per_s, &*first.method), (0.1, "audit"));
        assert_eq!(meter.take_window(), None);
        assert_eq!(meter.activity(at(3600)), None);
    }

    #[test]
    fn a_hold_counts_while_it_lasts() {
        let mut meter = HoldMeter::new(at(0));
        hold(&mut meter, 0, "pay");
        assert_eq!(meter.activity(Time(1_000_000)).unwrap().us_per_s, 1000);
        assert_eq!(meter.activity(at(3600)).unwrap().us_per_s, 1_000_000);
    }
}
