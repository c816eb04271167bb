//! Additions to croner.

use croner::parser::CronParser;

/// Rewrites each step from a start as a step over a range, such as `5/20` as `5-59/20`. `None` if there is none.
///
/// A start of 0 in a field of the time becomes `*`, because only that follows the clock through daylight saving.
pub(super) fn expand_steps(expression: &str) -> Option<String> {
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

/// Names the first field of an invalid expression that is also invalid on its own. croner's errors do not say which.
pub(super) fn invalid_field(parser: &CronParser, expression: &str) -> Option<&'static str> {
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
