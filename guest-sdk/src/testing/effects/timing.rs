//! When a schedule runs next. Times are Unix milliseconds.

use croner::parser::{CronParser, FixedTimeRule};
use jiff1::Timestamp;
use jiff1::tz::TimeZone;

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

/// Rewrites each step from a start as a step over a range, such as `5/20` as `5-59/20`. `None` if there is none.
fn expand_steps(expression: &str) -> Option<String> {
    let fields: Vec<&str> = expression.split_whitespace().collect();
    // Seconds, minutes, hours, day of the month, month, day of the week and year.
    let ends = [59, 59, 23, 31, 12, 6, croner::YEAR_UPPER_LIMIT];
    let expand = |item: &str, field: usize| {
        let (start, step) = item.split_once('/')?;
        // A `+` before the days of the week requires both day fields to match.
        let (plus, start) = start.split_at(usize::from(start.starts_with('+')));
        let is_name = start.len() == 3 && start.bytes().all(|byte| byte.is_ascii_alphabetic());
        let range = match (field, start.parse::<u16>()) {
            // With `*`, the times follow the clock through daylight saving even if the step is 1.
            (0..=2, Ok(0)) => "*".to_owned(),
            _ if start.is_empty() => "*".to_owned(),
            (5, Ok(7)) => "0-6".to_owned(),
            (_, Err(_)) if !is_name => return None,
            _ => format!("{start}-{}", ends.get(field)?),
        };
        Some(format!("{plus}{range}/{step}"))
    };
    let (mut expanded, mut has_changed) = (Vec::new(), false);
    for (field, text) in (usize::from(fields.len() == 5)..).zip(fields) {
        let items = text
            .split(',')
            .map(|item| expand(item, field).unwrap_or_else(|| item.to_owned()));
        let items = items.collect::<Vec<_>>().join(",");
        has_changed |= items != text;
        expanded.push(items);
    }
    has_changed.then(|| expanded.join(" "))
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

/// Names the first field of an invalid expression that is also invalid on its own. croner's errors do not say which.
fn invalid_field(parser: &CronParser, expression: &str) -> Option<&'static str> {
    const NAMES: [&str; 7] = [
        "second",
        "minute",
        "hour",
        "day of the month",
        "month",
        "day of the week",
        "year",
    ];
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let names = NAMES
        .get(usize::from(fields.len() == 5)..)
        .filter(|_| (5..=7).contains(&fields.len()))?;
    let is_invalid = |index: &usize| {
        let mut alone = vec!["*"; fields.len()];
        alone[*index] = fields[*index];
        parser.parse(&alone.join(" ")).is_err()
    };
    (0..fields.len()).find(is_invalid).map(|index| names[index])
}
