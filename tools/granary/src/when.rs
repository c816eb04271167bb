//! The flags by which a command selects an earlier state of a grain.

use std::time::Duration;

use clap::Args;
use granary_host::clock::wall_millis;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::units;

/// Selects an earlier state of a grain.
#[derive(Args, Clone, Debug)]
#[group(id = "when", multiple = false)]
pub(crate) struct When {
    /// Use the archived state at this time: RFC 3339, or a duration before now such as 10m
    #[arg(long, value_name = "TIME", value_parser = |text: &str| time_of("--at", text))]
    at: Option<u64>,
    /// Use the archived state after this commit: its number, or its position such as 12.0 from `granary history`
    #[arg(long, value_name = "COMMIT", value_parser = position)]
    commit: Option<String>,
}

impl When {
    pub(crate) fn is_given(&self) -> bool {
        self.at.is_some() || self.commit.is_some()
    }

    /// The query parameter, with a leading `&`; empty for the current state.
    pub(crate) fn query(&self) -> String {
        moment(self.at, self.commit.as_deref())
    }
}

/// The query parameter that selects a time or commit, with a leading `&`; empty without either.
pub(crate) fn moment(at_ms: Option<u64>, commit: Option<&str>) -> String {
    match (at_ms, commit) {
        (_, Some(position)) if position.contains('.') => format!("&position={position}"),
        (_, Some(seq)) => format!("&commit={seq}"),
        (Some(at_ms), None) => format!("&at_ms={at_ms}"),
        (None, None) => String::new(),
    }
}

/// Accepts `7` and `12.0`.
pub(crate) fn position(text: &str) -> Result<String, &'static str> {
    let is_valid = text
        .splitn(2, '.')
        .all(|number| !number.starts_with('+') && number.parse::<u64>().is_ok());
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a number such as 7, or a position such as 12.0")
}

/// Parses a time in RFC 3339, or a duration that says how long ago, into Unix milliseconds.
pub(crate) fn time_of(flag: &str, text: &str) -> Result<u64, String> {
    let trimmed = text.trim();
    if let Ok(time) = OffsetDateTime::parse(&trimmed.replacen(' ', "T", 1), &Rfc3339) {
        return Ok(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0));
    }
    let ago = units::duration(trimmed.trim_end_matches("ago").trim_end()).map_err(|_| {
        let expected = "expected a time with its zone, such as 2026-03-01T12:00:00Z, or how long ago, such as 10m";
        units::invalid(flag, text, expected)
    })?;
    Ok(Duration::from_millis(wall_millis()).saturating_sub(ago).as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_zone_or_says_how_long_ago() {
        for text in ["1970-01-01T00:01:00.5Z", " 1970-01-01 01:01:00.500+01:00"] {
            assert_eq!(time_of("--at", text), Ok(60_500), "{text}");
        }
        for text in ["10m", "10m ago"] {
            let (before, time, after) = (wall_millis(), time_of("--at", text).unwrap(), wall_millis());
            assert!((before..=after).contains(&(time + 600_000)), "{text}");
        }
        for text in ["", "yesterday", "2026-03-01", "2026-03-01T12:00:00", "1772366400"] {
            assert!(time_of("--at", text).unwrap_err().contains("with its zone"), "{text}");
        }
    }
}
