//! Dates recovery points with a clock that may be stepped.
//!
//! The search for a time takes the newest point that is not after it. So points with a time in the future do no harm
//! once the clock is right again. Those with a time in the past would hide the true points of that time, and are left
//! out of the search when the clock jumps forward again.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Hosts' clocks may differ by this much without a step, so times do not go back by less.
const BACK_MS: u64 = 5_000;

/// A point's time is taken before it is collected and stored, which may take this long.
const FORWARD_MS: u64 = 60_000;

/// Periods of a wrong clock that are remembered.
const UNDATED_LIMIT: usize = 256;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// The first point after the last step back, and the time before that step.
    set_back: Option<(u64, u64)>,
    /// The numbers of points whose times are known to be wrong.
    undated: Vec<Range<u64>>,
}

impl Timeline {
    /// The time for the point `number`. `last_ms` is that of the one before, which was `elapsed` ago if that is known.
    pub(crate) fn date(&mut self, number: u64, (last_ms, time_ms): (u64, u64), elapsed: Option<Duration>) -> u64 {
        if time_ms.saturating_add(BACK_MS) < last_ms {
            self.set_back = Some((number, last_ms));
            return time_ms;
        }
        let expected_ms = elapsed.map(|elapsed| last_ms.saturating_add(elapsed.as_millis() as u64));
        let has_jumped = expected_ms.is_some_and(|expected_ms| time_ms > expected_ms.saturating_add(FORWARD_MS));
        if let Some((first, _)) = self
            .set_back
            .take_if(|(_, before_ms)| time_ms >= *before_ms)
            .filter(|_| has_jumped)
        {
            self.undated.push(first..number);
            self.undated.drain(..self.undated.len().saturating_sub(UNDATED_LIMIT));
        }
        time_ms.max(last_ms)
    }

    pub(crate) fn is_dated(&self, point: u64) -> bool {
        !self.undated.iter().any(|points| points.contains(&point))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_points_of_a_clock_that_was_behind_leave_the_search() {
        let (mut timeline, hour, second) = (Timeline::default(), 3_600_000, Some(Duration::from_secs(1)));
        let times = [
            10 * hour,
            10 * hour - 10,
            11 * hour,
            10 * hour + 1,
            9 * hour,
            9 * hour + 1,
            10 * hour + 2,
        ];
        let (mut last_ms, mut dated) = (0, Vec::new());
        for (number, time_ms) in (0..).zip(times) {
            last_ms = timeline.date(number, (last_ms, time_ms), second);
            assert_eq!(last_ms, if number == 1 { times[0] } else { time_ms });
        }
        dated.extend((0..7).filter(|number| timeline.is_dated(*number)));
        assert_eq!(dated, [0, 1, 2, 3, 6]);
    }
}
