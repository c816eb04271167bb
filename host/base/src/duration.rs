//! Parses durations in flags, settings, headers and query strings.

use std::time::Duration;

use humantime::DurationError;

const EXPECTED: &str = "expected a number with a unit (ms, s, m, h or d), such as `500ms`, `2s` or `10m`";
const OUT_OF_RANGE: &str = "out of range; use a whole number of milliseconds below 2^64";

/// Parses `250ms`, `1.5s`, `5min`, `1h30m` or `2 d 5 h`. The error is the cause, for a message that names the setting.
///
/// The host counts in milliseconds, so the result is rounded up to them: `500us` must not become "no time at all".
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    let mut rest = text.trim();
    let mut nanos = 0_u128;
    // Terms are added here because humantime panics if their sum is exactly 2^64 seconds.
    loop {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len()));
        nanos = nanos.saturating_add(term(number.trim_end(), unit)?.as_nanos());
        rest = tail.trim_start();
        if rest.is_empty() {
            let millis = u64::try_from(nanos.div_ceil(1_000_000)).map_err(|_| OUT_OF_RANGE)?;
            return Ok(Duration::from_millis(millis));
        }
    }
}

fn term(number: &str, unit: &str) -> Result<Duration, &'static str> {
    // humantime converts milliseconds to 64-bit nanoseconds, which would narrow their range.
    if let ("ms", Ok(millis)) = (unit, number.parse()) {
        return Ok(Duration::from_millis(millis));
    }
    if unit == "M" {
        return Err("`M` is ambiguous (minutes or months); use m for minutes or d for days");
    }
    // humantime would read `1 30m` as 130 minutes.
    if number.contains(|c: char| c == ',' || c.is_whitespace()) {
        return Err("the number is ambiguous; write it without commas or spaces, such as `1.5s` or `1500ms`");
    }
    humantime::parse_duration(&format!("{number}{}", unit.to_ascii_lowercase())).map_err(|error| match error {
        DurationError::NumberOverflow => OUT_OF_RANGE,
        _ => EXPECTED,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_are_read() {
        for (text, millis) in [
            ("0", 0),
            ("0s", 0),
            ("250ms", 250),
            ("02s", 2_000),
            (" 2 s ", 2_000),
            ("30S", 30_000),
            ("5m", 300_000),
            ("5min", 300_000),
            ("5 Minutes", 300_000),
            ("1h", 3_600_000),
            ("1.5s", 1_500),
            ("1h30m", 5_400_000),
            ("3 h 20 min", 12_000_000),
            ("1d", 86_400_000),
            ("9.1ms", 10),
            ("500 µs", 1),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused_with_its_cause() {
        for (text, cause) in [
            ("", "with a unit"),
            ("5", "with a unit"),
            ("1h30", "with a unit"),
            ("s", "with a unit"),
            ("-1s", "with a unit"),
            ("5M", "minutes or months"),
            ("1,5s", "commas or spaces"),
            ("1 30m", "commas or spaces"),
            ("18446744073709551615s", "out of range"),
            ("18446744073709551615s1000ms", "out of range"),
            ("99999999999999999999s", "out of range"),
            ("18446744073709551615h", "out of range"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
