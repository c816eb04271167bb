//! Durations and sizes as people write them.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use bytesize::ByteSize;

/// Parses a duration: `250ms`, `1.5s`, `5m`, `1h30m`, `2d`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    granary_host::duration::parse(text).map_err(str::to_owned)
}

/// Parses a number that has no upper limit worth naming in the error.
pub(crate) fn positive(text: &str) -> Result<u64, &'static str> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or("expected a whole number, at least 1")
}

/// Parses a size in bytes: `4096`, `64KiB`, `1.5GiB`, `500MB`.
fn bytes(text: &str) -> Result<u64, String> {
    let expected = "expected a number of bytes below 2^64 or a size in KiB, MiB or GiB, for example 64MiB";
    let text = text.trim();
    if text.contains(',') {
        return Err("the number is ambiguous; write it without commas, such as 1.5GiB or 1500MiB".to_owned());
    }
    let unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
    if unit.is_empty() {
        return text.parse().map_err(|_| expected.to_owned());
    }
    let ByteSize(bytes) = text.parse().map_err(|_| expected)?;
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

/// The error for a bad value of a flag. `Sources` replaces the flag with the variable or key that supplied the value.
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

/// Resolves the address of a listener.
pub(crate) fn resolve(flag: &str, listen: &str) -> Result<SocketAddr, String> {
    let found = listen.to_socket_addrs().ok().and_then(|mut found| found.next());
    found.ok_or_else(|| {
        invalid(
            flag,
            listen,
            "expected a resolvable HOST:PORT, for example 127.0.0.1:7777",
        )
    })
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
    fn what_is_printed_can_be_read() {
        for seconds in [0, 59, 60, 12_000, 198_000] {
            let time = Duration::from_secs(seconds);
            assert_eq!(duration(&span(time)), Ok(time));
            assert_eq!(duration(&format!("{time:?}")), Ok(time));
        }
        for count in [0, 1023, 65_536, 3 << 19, 29 << 29, 1 << 50] {
            assert_eq!(bytes(&size(count)), Ok(count));
        }
        assert_eq!(bytes("14.1 GiB").map(size).as_deref(), Ok("14.1 GiB"));
    }

    #[test]
    fn sizes() {
        assert_eq!(bytes("4096"), Ok(4096));
        assert_eq!(bytes("64MiB"), Ok(64 << 20));
        assert_eq!(bytes("1.5GiB"), Ok(3 << 29));
        assert_eq!(bytes("512MB"), Ok(512_000_000));
        for text in ["512Mi", "512mib", "512 MiB", " 512MiB\r"] {
            assert_eq!(bytes(text), Ok(512 << 20), "{text}");
        }
        assert_eq!(bytes("18014398509481983KiB"), Ok(u64::MAX - 1023));
        assert_eq!(bytes("18446744073709551615"), Ok(u64::MAX));
        for ambiguous in ["512m", "512mb", "2 G", "1,5GiB"] {
            assert!(bytes(ambiguous).unwrap_err().contains("ambiguous"), "{ambiguous}");
        }
        for bad in [
            "",
            "MiB",
            "17179869184GiB",
            "18446744073709551616",
            "-1",
            "1.5",
            "99999999999999999999GiB",
        ] {
            assert!(bytes(bad).is_err(), "{bad}");
        }
    }
}
