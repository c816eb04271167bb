//! Resumes repeating schedules that were last advanced by a clock that was ahead.
//!
//! A schedule that would skip only one run keeps its time: that run has been made, although early.

use std::sync::Arc;

use granary_core::system::{Edit, RetryKey, STEP_MS, Schedule};

use super::timing;
use crate::ledger::Ledger;

/// The schedules that a clock has left in the future, as they should be.
pub(crate) fn stranded(ledger: &Ledger) -> Vec<(Arc<str>, Schedule)> {
    let is_ahead = |ms: u64| ledger.wall_ms > 0 && ms > ledger.wall_ms.saturating_add(STEP_MS);
    let Some(state) = ledger.state().filter(|state| is_ahead(state.header.stamp.wall_ms)) else {
        return Vec::new();
    };
    let resumed = |(name, schedule): (&Arc<str>, &Arc<Schedule>)| {
        let mut schedule = Schedule::clone(schedule);
        match schedule.retry_ms {
            Some(retry_ms) if is_ahead(retry_ms) => schedule.retry_ms = Some(ledger.wall_ms),
            Some(_) => return None,
            None => {
                let next_ms = timing::next_run(&schedule.repeat, ledger.wall_ms, ledger.wall_ms)?;
                timing::next_run(&schedule.repeat, next_ms, next_ms)
                    .filter(|second_ms| *second_ms < schedule.next_ms)?;
                // Runs are identified by number and time, and these times may have had their runs before.
                (schedule.next_ms, schedule.number) = (next_ms, 0);
            }
        }
        Some((name.clone(), schedule))
    };
    state.schedules.iter().filter_map(resumed).collect()
}

pub(crate) fn resume_stranded(ledger: &mut Ledger) {
    for (name, mut schedule) in stranded(ledger) {
        if schedule.number == 0 {
            schedule.number = ledger.next_number();
        }
        // Editing a schedule would abandon the record of its failed attempts.
        let key = RetryKey::Schedule(name.clone());
        let retry = ledger.state().and_then(|state| state.retries.get(&key)).cloned();
        retry.iter().for_each(|_| ledger.edit(Edit::Retry(key.clone(), None)));
        ledger.edit(Edit::Schedule(name, Some(Arc::new(schedule))));
        retry
            .into_iter()
            .for_each(|retry| ledger.edit(Edit::Retry(key.clone(), Some(retry))));
    }
}
