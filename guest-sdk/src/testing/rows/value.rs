//! The values of indexed fields, in the order that `docs/reference/rows.md` specifies.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

/// How a field's values are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    Boolean,
    Number,
    Instant,
    Text,
}

/// All values of a field are `Null` or of one other variant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Scalar {
    Null,
    Boolean(bool),
    Number(Decimal),
    /// Nanoseconds since 1970.
    Instant(i128),
    Text(String),
}

/// `sign * 0.digits * 10^exponent`, without leading or trailing zeros, so that equal numbers have equal fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Decimal {
    sign: i8,
    exponent: i64,
    digits: String,
}

impl ValueKind {
    /// Reads one JSON value. A number or a boolean may be in a string.
    pub(super) fn read(self, json: &str) -> Option<Scalar> {
        if json == "null" {
            return Some(Scalar::Null);
        }
        let text: Option<String> = serde_json::from_str(json).ok();
        match self {
            Self::Boolean => text.as_deref().unwrap_or(json).parse().ok().map(Scalar::Boolean),
            Self::Number => Decimal::parse(text.as_deref().unwrap_or(json)).map(Scalar::Number),
            Self::Instant => nanoseconds(&text?).map(Scalar::Instant),
            Self::Text => text.map(Scalar::Text),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Boolean => "a boolean",
            Self::Number => "a number",
            Self::Instant => "a time",
            Self::Text => "a text",
        }
    }
}

impl Scalar {
    /// The bytes that count towards the limit of an entry.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Null | Self::Boolean(_) => 1,
            Self::Number(number) => number.digits.len(),
            Self::Instant(nanoseconds) => size_of_val(nanoseconds),
            Self::Text(text) => text.len(),
        }
    }
}

impl Decimal {
    fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let exponent = exponent
            .parse::<i32>()
            .ok()
            .filter(|_| is_digits(whole) && is_digits(fraction))?;
        let digits = format!("{whole}{fraction}");
        let digits = digits.trim_start_matches('0');
        if digits.is_empty() {
            return Some(Self::default());
        }
        Some(Self {
            sign,
            exponent: i64::from(exponent) + digits.len() as i64 - fraction.len() as i64,
            digits: digits.trim_end_matches('0').to_owned(),
        })
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let size = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        let size = if self.sign < 0 { size.reverse() } else { size };
        self.sign.cmp(&other.sign).then(size)
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Not through `Timestamp`, which ends a day before 9999-12-31T23:59:59Z.
fn nanoseconds(timestamp: &str) -> Option<i128> {
    let pieces = jiff1::fmt::temporal::Pieces::parse(timestamp).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    let since = local.duration_since(jiff1::civil::datetime(1970, 1, 1, 0, 0, 0, 0));
    Some(since.as_nanos() - i128::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The spellings in a group are equal, and the groups ascend.
    fn assert_order(kind: ValueKind, groups: &[&[&str]]) {
        let ranked = || {
            groups
                .iter()
                .enumerate()
                .flat_map(|(rank, group)| group.iter().map(move |json| (rank, json)))
        };
        for ((a_rank, a), (b_rank, b)) in ranked().flat_map(|a| ranked().map(move |b| (a, b))) {
            let order = kind.read(a).expect(a).cmp(&kind.read(b).expect(b));
            assert_eq!(order, a_rank.cmp(&b_rank), "{a} and {b}");
        }
    }

    #[test]
    fn numbers_are_ordered_by_their_exact_value() {
        let groups: [&[&str]; 12] = [
            &["null"],
            &["-1e30"],
            &["-10", "\"-10.00\""],
            &["-9.5"],
            &["-0.01"],
            &["0", "-0.0", "0e5"],
            &["0.05", "5e-2"],
            &["1", "1.0", "\"1\"", "0.1E1"],
            &["9"],
            &["100", "1e+2"],
            &["9007199254740992"],
            &["9007199254740993"],
        ];
        assert_order(ValueKind::Number, &groups);
        for json in ["\"\"", "\"1.\"", "\"five\"", "true", "[1]", "\"1e\""] {
            assert_eq!(ValueKind::Number.read(json), None, "{json}");
        }
    }

    #[test]
    fn times_are_ordered_by_instant_and_texts_by_code_point() {
        let noon = [r#""2026-01-01T12:00:00Z""#, r#""2026-01-01T14:00:00+02:00""#];
        assert_order(ValueKind::Instant, &[&noon, &[r#""2026-01-01T08:00:00.5-04:00""#]]);
        assert_order(
            ValueKind::Text,
            &[
                &["null"],
                &["\"\""],
                &["\"Z\""],
                &["\"a\""],
                &["\"\u{ffff}\""],
                &["\"😀\""],
            ],
        );
        assert_order(ValueKind::Boolean, &[&["false", "\"false\""], &["true"]]);
        assert_eq!(ValueKind::Text.read("5"), None);
    }
}
