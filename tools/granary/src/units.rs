//! Durations and sizes as people write them.

use std::time::Duration;

use bytesize::ByteSize;

/// Parses a duration: `250ms`, `1.5s`, `5m`, `1h30m`, `2d`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    // humantime converts milliseconds to 64-bit nanoseconds, which would narrow their range.
    if let Some(Ok(millis)) = text.strip_suffix("ms").map(str::parse) {
        return Ok(Duration::from_millis(millis));
    }
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err("`M` is ambiguous (minutes or months); use m for minutes or d for days".to_owned());
    }
    match humantime::parse_duration(text) {
        // The host counts in 64-bit milliseconds, where `500us` would silently become 0.
        Ok(time) if u64::try_from(time.as_millis()).map(Duration::from_millis) == Ok(time) => Ok(time),
        Ok(_) | Err(humantime::DurationError::NumberOverflow) => {
            Err("out of range; use a whole number of milliseconds below 2^64".to_owned())
        }
        Err(_) => Err("expected a number with a unit (ms, s, m, h or d), for example 250ms".to_owned()),
    }
}

/// Parses a size in bytes: `4096`, `64KiB`, `1.5GiB`, `500MB`.
fn bytes(text: &str) -> Result<u64, String> {
    let expected = "expected a number of bytes below 2^64 or a size in KiB, MiB or GiB, for example 64MiB";
    let ByteSize(bytes) = text.parse().map_err(|_| expected)?;
    let unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
    if unit.is_empty() {
        return Ok(bytes);
    }
    // bytesize reads `512m` and `512mb` as decimal, whereas Docker reads both as binary.
    if !(unit == "b" || unit.ends_with('B') || unit.contains(['i', 'I'])) {
        let prefix = unit[..1].to_uppercase();
        return Err(format!(
            "`{unit}` is ambiguous; use {prefix}iB for powers of 1024 or {prefix}B for powers of 1000"
        ));
    }
    // bytesize saturates on overflow.
    if bytes == u64::MAX {
        return Err("out of range; use a size below 16EiB".to_owned());
    }
    Ok(bytes)
}

/// The error for a bad value of a flag, or of the setting or environment variable that corresponds to it.
pub(crate) fn invalid(flag: &str, text: &str, cause: &str) -> String {
    format!("invalid {flag} `{text}`: {cause}")
}

/// Parses a flag's value as a duration.
pub(crate) fn duration_of(flag: &str, text: &str) -> Result<Duration, String> {
    duration(text).map_err(|cause| invalid(flag, text, &cause))
}

/// Parses a flag's value as a duration other than 0.
pub(crate) fn timeout_of(flag: &str, text: &str) -> Result<Duration, String> {
    match duration_of(flag, text)? {
        Duration::ZERO => Err(invalid(flag, text, "must be longer than 0")),
        time => Ok(time),
    }
}

/// Parses a flag's value as a size in bytes.
pub(crate) fn bytes_of<T: TryFrom<u64>>(flag: &str, text: &str) -> Result<T, String> {
    let bytes = bytes(text).map_err(|cause| invalid(flag, text, &cause))?;
    T::try_from(bytes).map_err(|_| invalid(flag, text, "too large for this machine"))
}

/// A duration for people: `12 s`, `5 min`, `3 h 20 min`, `2 d 5 h`.
pub(crate) fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        seconds => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// Bytes for people: `512 B`, `64.0 KiB`, `1.2 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit = units.iter().find(|(_, shift)| bytes >> shift > 0);
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, shift)| format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn for_people() {
        let shown = [59, 60, 12_000, 200_000].map(|seconds| span(Duration::from_secs(seconds)));
        assert_eq!(shown, ["59 s", "1 min", "3 h 20 min", "2 d 7 h"]);
        assert_eq!(
            [0, 1023, 65_536, 1 << 30].map(size),
            ["0 B", "1023 B", "64.0 KiB", "1.0 GiB"]
        );
    }

    #[test]
    fn durations() {
        for (text, millis) in [
            ("0s", 0),
            ("250ms", 250),
            ("02s", 2_000),
            ("5m", 300_000),
            ("1h", 3_600_000),
            ("1.5s", 1_500),
            ("1h30m", 5_400_000),
            ("1d", 86_400_000),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert!(duration("5M").unwrap_err().contains("minutes or months"));
        for bad in [
            "",
            "5",
            "s",
            "-1s",
            "500us",
            "18446744073709551615s",
            "99999999999999999999s",
            "18446744073709551615h",
        ] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes() {
        assert_eq!(bytes("4096"), Ok(4096));
        assert_eq!(bytes("64MiB"), Ok(64 << 20));
        assert_eq!(bytes("1.5GiB"), Ok(3 << 29));
        assert_eq!(bytes("1MB"), Ok(1_000_000));
        assert_eq!(bytes("18014398509481983KiB"), Ok(u64::MAX - 1023));
        assert_eq!(bytes("18446744073709551615"), Ok(u64::MAX));
        for ambiguous in ["512m", "512mb", "2 G"] {
            assert!(bytes(ambiguous).unwrap_err().contains("ambiguous"), "{ambiguous}");
        }
        for bad in [
            "",
            "MiB",
            "17179869184GiB",
            "18446744073709551616",
            "-1",
            "99999999999999999999GiB",
        ] {
            assert!(bytes(bad).is_err(), "{bad}");
        }
    }
}
