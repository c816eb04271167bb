//! Encodes the values of an index's fields as bytes that sort like the values.
//!
//! No value is a prefix of another, so an entry is just its values followed by the grain's key. A value begins with
//! 1 (`null`) or 2, and a key is UTF-8, so 0xff after a prefix is above everything that begins with it.
//!
//! Indexes are stored in this encoding, so it must never change.

use std::fmt;

use jiff::fmt::temporal::Pieces;
use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize};

/// The encoding of `null`.
pub const NULL: u8 = 1;
/// The first byte of every other value.
pub const PRESENT: u8 = 2;
/// Sorts after every continuation of a prefix.
pub const END: u8 = 0xff;

/// How a field's values are ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// `false`, then `true`.
    Boolean,
    /// By exact value. It may be written as a string.
    Number,
    /// An RFC 3339 timestamp, by instant.
    Instant,
    /// By code point.
    Text,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Boolean => "a boolean",
            Kind::Number => "a number",
            Kind::Instant => "a timestamp such as 2026-01-31T12:00:00Z",
            Kind::Text => "a string",
        })
    }
}

impl Kind {
    /// Appends the encoding of a JSON value. Returns `None` if it is not of this kind.
    pub fn encode(self, json: &str, out: &mut Vec<u8>) -> Option<()> {
        let json = json.trim_ascii();
        if json == "null" {
            out.push(NULL);
            return Some(());
        }
        if self == Kind::Text {
            encode_prefix(json, out)?;
            out.extend([0, 1]);
            return Some(());
        }
        let unquoted = json.starts_with('"').then(|| serde_json::from_str::<String>(json).ok());
        let text = unquoted.as_ref().map_or(Some(json), Option::as_deref)?;
        out.push(PRESENT);
        match self {
            Kind::Boolean => out.push(u8::from(text.parse::<bool>().ok()?)),
            Kind::Instant => {
                // Not as a `Timestamp`, which ends a day before the usual "never", 9999-12-31T23:59:59Z.
                let pieces = Pieces::parse(text.as_bytes()).ok()?;
                let local = pieces.date().to_datetime(pieces.time()?);
                let since = local.duration_since(jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0));
                let nanos = since.as_nanos() - i128::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000_000;
                // Ten thousand years take 69 bits.
                out.extend(&(nanos + (1 << 71)).to_be_bytes()[7..]);
            }
            Kind::Number | Kind::Text => encode_number(text, out)?,
        }
        Some(())
    }
}

/// Appends what the encodings of all texts that start with this JSON string begin with.
pub fn encode_prefix(json: &str, out: &mut Vec<u8>) -> Option<()> {
    struct Escape<'a>(&'a mut Vec<u8>);

    impl Visitor<'_> for Escape<'_> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<(), E> {
            for (at, part) in bytes.split(|byte| *byte == 0).enumerate() {
                self.0.extend(&[0, 2][..if at > 0 { 2 } else { 0 }]);
                self.0.extend(part);
            }
            Ok(())
        }
    }

    out.push(PRESENT);
    // As bytes, a lone surrogate is no error, and sorts by its code point.
    let mut parser = serde_json::Deserializer::from_str(json);
    parser.deserialize_bytes(Escape(out)).ok()?;
    parser.end().ok()
}

/// Appends the sign, the exponent and the significant digits. A negative number has the last two inverted.
fn encode_number(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let (is_negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let (digits, exponent) = (whole.bytes().chain(fraction.bytes()), exponent.parse::<i32>().ok()?);
    if whole.is_empty() || !digits.clone().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let zeros = digits.clone().take_while(|digit| *digit == b'0').count();
    if zeros == whole.len() + fraction.len() {
        out.push(2);
        return Some(());
    }
    let exponent = i32::try_from(i64::from(exponent) + whole.len() as i64 - zeros as i64).ok()?;
    out.push(if is_negative { 1 } else { 3 });
    let start = out.len();
    out.extend((exponent.cast_unsigned() ^ 1 << 31).to_be_bytes());
    out.extend(digits.skip(zeros));
    while out.pop_if(|digit| *digit == b'0').is_some() {}
    out.push(0);
    if is_negative {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(kind: Kind, json: &str) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        kind.encode(json, &mut out).map(|()| out)
    }

    /// Each group holds equal values, and the groups ascend.
    fn check_order(kind: Kind, groups: &[&[&str]]) {
        let firsts: Vec<_> = groups.iter().map(|group| encoded(kind, group[0]).unwrap()).collect();
        for (pair, group) in firsts.windows(2).zip(groups) {
            assert!(pair[0] < pair[1] && !pair[1].starts_with(&pair[0]), "{group:?}");
        }
        for (first, group) in firsts.iter().zip(groups) {
            group
                .iter()
                .for_each(|json| assert_eq!(encoded(kind, json).as_ref(), Some(first), "{json}"));
        }
    }

    #[test]
    fn numbers_sort_by_exact_value() {
        check_order(
            Kind::Number,
            &[
                &["null"],
                &["-1e300"],
                &["-100", "-1e2"],
                &["-10.5"],
                &["-10"],
                &["-0.001"],
                &["0", "-0", "0.000", "0e9", "\"0\""],
                &["1e-300"],
                &["0.1", "1e-1", "\"0.10\""],
                &["1", "1.0", "10E-1", "0.1e+1"],
                &["1.01"],
                &["9007199254740992"],
                &["9007199254740993"],
            ],
        );
    }

    #[test]
    fn texts_sort_by_code_point() {
        let texts = [
            r#""""#,
            r#""\u0000""#,
            r#""\u0001""#,
            r#""A""#,
            r#""a""#,
            r#""a\u0000""#,
            r#""ab""#,
        ];
        let high = [r#""é""#, r#""\ud800""#, r#""\uffff""#, r#""😀""#];
        let groups: Vec<&[&str]> = texts.iter().chain(&high).map(std::slice::from_ref).collect();
        check_order(Kind::Text, &groups);
        check_order(Kind::Text, &[&["null"], &[r#""😀""#, r#""\ud83d\ude00""#]]);
    }

    #[test]
    fn timestamps_sort_by_instant() {
        check_order(
            Kind::Instant,
            &[
                &[r#""0001-01-01T00:00:00Z""#],
                &[r#""1969-12-31T23:59:59.999Z""#],
                &[r#""2026-01-01T00:00:00Z""#, r#""2026-01-01T01:00:00.000+01:00""#],
                &[r#""2026-01-01T00:00:00.000000001Z""#],
                &[r#""9999-12-31T23:59:59Z""#],
                &[r#""9999-12-31T23:59:59-23:00""#],
            ],
        );
    }

    #[test]
    fn a_value_of_another_kind_is_refused() {
        for (kind, json) in [
            (Kind::Text, "5"),
            (Kind::Text, "[97]"),
            (Kind::Number, "\"\""),
            (Kind::Number, "\"NaN\""),
            (Kind::Number, "1e99999999999"),
            (Kind::Boolean, "1"),
            (Kind::Instant, "\"2026-01-01\""),
            (Kind::Instant, "\"2026-01-01T00:00:00\""),
        ] {
            assert_eq!(encoded(kind, json), None, "{json}");
        }
    }
}
