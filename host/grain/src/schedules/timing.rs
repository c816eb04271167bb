//! When schedules run. All times are Unix milliseconds.
//!
//! A schedule stores its next run as an instant, and each run computes the following one from the later of that
//! instant and the clock. So runs missed by a jump forward or an outage collapse into one. After a jump back, the
//! schedules that would skip several runs are resumed (`clock_steps`).

use std::sync::Arc;

use croner::parser::{CronParser, FixedTimeRule};
use granary_core::api::{CallFailure, Code};
use granary_core::system::{Repeat, STEP_MS, Schedule, TIME_LIMIT_MS, Timing};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::cron::{expand_steps, invalid_field};

/// The shortest interval. Every run is a commit.
const INTERVAL_LEAST_MS: u64 = 100;
/// Bytes of a cron expression or a zone name. Both are parsed again for every run.
const TEXT_LIMIT: usize = 512;

/// The first run and the ones after it.
pub fn first_run(timing: Timing, now_ms: u64) -> Result<(u64, Repeat), CallFailure> {
    let bad = |detail: String| CallFailure::before(Code::BadSchedule, detail);
    let (first_ms, repeat) = match timing {
        Timing::After(delay_ms) => (now_ms.saturating_add(delay_ms), Repeat::Never),
        Timing::At(at_ms) => (at_ms, Repeat::Never),
        Timing::Repeat(repeat) => match &repeat {
            Repeat::Never => (now_ms, repeat),
            Repeat::Every(ms) if *ms < INTERVAL_LEAST_MS => {
                return Err(bad(format!(
                    "the interval is {ms} ms: the minimum is {INTERVAL_LEAST_MS} ms"
                )));
            }
            Repeat::Every(ms) => (now_ms.saturating_add(*ms), repeat),
            Repeat::Cron { expression, zone } => {
                let expanded = (expression.len() <= TEXT_LIMIT)
                    .then(|| expand_steps(expression))
                    .flatten();
                let (expression, zone) = (expanded.map_or_else(|| expression.clone(), Arc::from), zone.clone());
                (
                    next_match(&expression, &zone, now_ms).map_err(bad)?,
                    Repeat::Cron { expression, zone },
                )
            }
        },
    };
    if first_ms > TIME_LIMIT_MS {
        return Err(bad("the time is after the year 9998: check its unit".to_owned()));
    }
    Ok((first_ms, repeat))
}

/// The run that follows the one due at `due_ms` and made at `now_ms`.
pub fn next_run(repeat: &Repeat, due_ms: u64, now_ms: u64) -> Option<u64> {
    let now_ms = now_ms.max(due_ms);
    match repeat {
        Repeat::Never => None,
        Repeat::Every(ms) => now_ms.checked_add(ms - (now_ms - due_ms).checked_rem(*ms)?),
        Repeat::Cron { expression, zone } => next_match(expression, zone, now_ms).ok(),
    }
}

/// The schedule after its run at `now_ms`, unless that was the last one.
pub(crate) fn advanced(schedule: &Schedule, now_ms: u64) -> Option<Schedule> {
    // Only the retry of a run from before the clock was set back is that early.
    let due_ms = if schedule.next_ms > now_ms.saturating_add(STEP_MS) {
        now_ms
    } else {
        schedule.next_ms
    };
    Some(Schedule {
        next_ms: next_run(&schedule.repeat, due_ms, now_ms)?,
        traps: 0,
        retry_ms: None,
        ..schedule.clone()
    })
}

/// The first time after `after_ms` that a cron expression matches.
fn next_match(expression: &str, zone: &str, after_ms: u64) -> Result<u64, String> {
    if expression.len().max(zone.len()) > TEXT_LIMIT {
        return Err(format!(
            "a cron expression or time zone has more than {TEXT_LIMIT} bytes"
        ));
    }
    // As in Vixie cron, `0 1,13 * * *` names fixed times, which daylight saving neither skips nor repeats.
    let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build();
    let cron = parser.parse(expression).map_err(|error| {
        let place = invalid_field(&parser, expression).map_or_else(String::new, |name| format!(", in the {name}"));
        format!("invalid cron expression `{expression}`{place}: {error}")
    })?;
    let zone = TimeZone::get(if zone.is_empty() { "UTC" } else { zone })
        .map_err(|_| format!("unknown time zone `{zone}`: expected an IANA name such as `Europe/Berlin`"))?;
    let never = || format!("the cron expression `{expression}` never matches again");
    let after = Timestamp::from_second((after_ms / 1000) as i64).map_err(|_| never())?;
    let next = cron.find_next_occurrence(&after.to_zoned_datetime(zone), false);
    u64::try_from(next.map_err(|_| never())?.timestamp().as_millisecond()).map_err(|_| never())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A Monday, 5 January 2026 at 00:00 UTC.
    const NOW_MS: u64 = 1_767_571_200_000;

    fn start(expression: &str) -> Result<(u64, Repeat), CallFailure> {
        let (expression, zone) = (expression.into(), "UTC".into());
        first_run(Timing::Repeat(Repeat::Cron { expression, zone }), NOW_MS)
    }

    fn runs(expression: &str) -> Vec<u64> {
        let (first_ms, repeat) = start(expression).unwrap();
        std::iter::successors(Some(first_ms), |due_ms| next_run(&repeat, *due_ms, *due_ms))
            .take(12)
            .collect()
    }

    #[test]
    fn a_step_from_a_start_matches_like_the_list_of_its_values() {
        for (stepped, listed) in [
            ("5/20 * * * * ?", "5,25,45 * * * * ?"),
            ("0/15 * * * *", "0,15,30,45 * * * *"),
            ("/15 * * * *", "0,15,30,45 * * * *"),
            ("1,50/4,2-8/3 * * * *", "1,2,5,8,50,54,58 * * * *"),
            ("0 7/8 * * *", "0 7,15,23 * * *"),
            ("0 0 1/10 * *", "0 0 1,11,21,31 * *"),
            ("0 0 1 feb/5 *", "0 0 1 2,7,12 *"),
            ("0 0 * * MON/2", "0 0 * * 1,3,5"),
            ("0 0 * * 7/3", "0 0 * * 0,3,6"),
            ("0 0 1-7 * +1/4", "0 0 1-7 * +1,5"),
            ("0 0 0 1 1 ? 2027/1000", "0 0 0 1 1 ? 2027,3027,4027"),
        ] {
            assert_eq!(runs(stepped), runs(listed), "{stepped}");
        }
    }

    #[test]
    fn only_steps_from_a_start_are_stored_in_another_spelling() {
        let stored = |expression| match start(expression) {
            Ok((_, Repeat::Cron { expression, .. })) => expression,
            other => panic!("{other:?}"),
        };
        assert_eq!(&*stored("0/1 5/6 1/1 * ?"), "*/1 5-23/6 1-31/1 * ?");
        for expression in ["*/5  1-9/2 L * mon", "@daily"] {
            assert_eq!(&*stored(expression), expression);
        }
    }

    #[test]
    fn an_error_names_the_invalid_field() {
        for (expression, place) in [
            ("61 * * * *", "`, in the minute: "),
            ("61 * * * * *", "`, in the second: "),
            ("0 9-25 L * 1#2", "`, in the hour: "),
            ("0 0 32 * ?", "`, in the day of the month: "),
            ("0 0 1 JUNE *", "`, in the month: "),
            ("0 0 * * 8", "`, in the day of the week: "),
            ("0 0 0 1 1 * x", "`, in the year: "),
            ("61 * * *", "`: "),
            ("* * * * * * * 61", "`: "),
        ] {
            let detail = start(expression).unwrap_err().detail;
            assert!(detail.contains(&format!("`{expression}{place}")), "{detail}");
        }
    }

    #[test]
    fn an_invalid_step_is_refused() {
        let long = format!("{}1 * * * *", "1/2,".repeat(100));
        for expression in [
            "60/5 * * * *",
            "5/0 * * * *",
            "5/ * * * *",
            "1/2/3 * * * *",
            "0 0 0/2 * *",
            "0 0 * * 8/2",
            "MON/2 * * * *",
            "* * * * * * * 1/2",
            "é/2",
            &long,
        ] {
            assert_eq!(start(expression).unwrap_err().code, Code::BadSchedule, "{expression}");
        }
    }
}
