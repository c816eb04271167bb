//! When a schedule runs next. Times are Unix milliseconds.

use croner::parser::{CronParser, FixedTimeRule};
use jiff1::Timestamp;
use jiff1::tz::TimeZone;

use super::cron::{expand_steps, invalid_field};
use crate::effects::{EffectError, Timing};

/// As on a real host.
const SHORTEST_INTERVAL_MS: u64 = 100;
/// The start of the year 9999, as on a real host.
const LATEST_MS: u64 = 253_370_764_800_000;

/// The timing as a host stores it.
pub(super) fn stored(timing: &Timing) -> Timing {
    let mut timing = timing.clone();
    if let Timing::Cron { expression, .. } = &mut timing {
        *expression = expand_steps(expression).unwrap_or_else(|| expression.clone());
    }
    timing
}

pub(super) fn first_run(timing: &Timing, now: u64) -> Result<u64, EffectError> {
    let first = match timing {
        Timing::After(delay) => Ok(now.saturating_add(*delay)),
        Timing::At(time) => Ok(*time),
        Timing::Every(..SHORTEST_INTERVAL_MS) => Err(format!("an interval must be at least {SHORTEST_INTERVAL_MS} ms")),
        Timing::Every(interval) => Ok(now.saturating_add(*interval)),
        Timing::Cron { expression, zone } => next_match(expression, zone, now),
    };
    let first = first.and_then(|first| match first {
        ..=LATEST_MS => Ok(first),
        _ => Err("the time is after the year 9998".to_owned()),
    });
    first.map_err(|why| EffectError::new("bad_schedule", why))
}

/// The run that follows the one due at `due`, which starts at `now`. It is later than `now`, so missed runs collapse.
pub(super) fn next_run(timing: &Timing, due: u64, now: u64) -> Option<u64> {
    match timing {
        Timing::After(_) | Timing::At(_) => None,
        Timing::Every(interval) => (now - (now - due) % interval).checked_add(*interval),
        Timing::Cron { expression, zone } => next_match(expression, zone, now).ok(),
    }
}

fn next_match(expression: &str, zone: &str, after: u64) -> Result<u64, String> {
    // `0 1,13 * * *` names fixed times too, which daylight saving neither skips nor repeats.
    let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build();
    let cron = parser.parse(expression).map_err(|error| {
        let place = invalid_field(&parser, expression).map_or_else(String::new, |name| format!(", in the {name}"));
        format!("invalid cron expression `{expression}`{place}: {error}")
    })?;
    let zone =
        TimeZone::get(if zone.is_empty() { "UTC" } else { zone }).map_err(|_| format!("unknown time zone `{zone}`"))?;
    let after = Timestamp::from_second((after / 1000).cast_signed()).map_err(|error| error.to_string())?;
    let next = cron.find_next_occurrence(&after.to_zoned_datetime(zone), false);
    let next = next.map_err(|_| format!("the cron expression `{expression}` matches no future time"))?;
    Ok(next.timestamp().as_millisecond().cast_unsigned())
}
