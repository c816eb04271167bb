//! Exact decimal numbers of a bounded size.

use std::fmt;
use std::num::NonZeroU64;

use bigdecimal::{BigDecimal, RoundingMode, Signed, Zero};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The longest number, in bytes, and the largest power of ten, which covers every float. Without them, adding 1 to
/// `1e999999999` would take a gigabyte.
const MAX_BYTES: usize = 1_000;
const MAX_DECADE: i64 = 330;
/// Significant digits of a mean, as in IEEE 754's decimal128.
const MEAN_DIGITS: NonZeroU64 = NonZeroU64::new(34).expect("not zero");
/// The largest power of ten that JSON numbers are written out for.
const PLAIN_DECADE: i64 = 40;

/// A decimal number. It keeps its trailing zeros, but they do not count in comparisons.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Decimal(BigDecimal);

impl Decimal {
    /// Reads a number in plain or scientific notation.
    pub(super) fn read(text: &str) -> Option<Decimal> {
        let is_numeric = |byte: u8| byte.is_ascii_digit() || b"+-.eE".contains(&byte);
        if text.len() > MAX_BYTES || !text.bytes().all(is_numeric) {
            return None;
        }
        let decimal = Decimal(text.parse().ok()?);
        let is_bounded = decimal.0.fractional_digit_count().unsigned_abs() <= 2 * MAX_BYTES as u64;
        (is_bounded && (decimal.0.is_zero() || decimal.decade().abs() <= MAX_DECADE)).then_some(decimal)
    }

    /// `digit` times ten to the power of `decade`.
    pub(super) fn scaled(digit: i32, decade: i32) -> Decimal {
        Decimal(BigDecimal::new(digit.into(), -i64::from(decade)))
    }

    /// The power of ten of the first digit.
    pub(super) fn decade(&self) -> i64 {
        self.0.digits() as i64 - 1 - self.0.fractional_digit_count()
    }

    /// The first digit with the number's sign; 0 only for zero.
    pub(super) fn leading_digit(&self) -> i32 {
        let (digits, _) = self.0.as_bigint_and_exponent();
        let first = i32::from(digits.magnitude().to_radix_be(10)[0]);
        if digits.is_negative() { -first } else { first }
    }

    pub(super) fn plus(&self, other: &Decimal) -> Decimal {
        // Adding zero must not lose the other's trailing zeros.
        let scale = self.0.fractional_digit_count().max(other.0.fractional_digit_count());
        Decimal((&self.0 + &other.0).with_scale(scale))
    }

    /// The mean of `count` numbers that have this sum.
    pub(super) fn mean(&self, count: u64) -> Decimal {
        let mean = &self.0 / BigDecimal::from(count.max(1));
        Decimal(mean.with_precision_round(MEAN_DIGITS, RoundingMode::HalfEven)).normalized()
    }

    /// The same number without trailing zeros.
    pub(super) fn normalized(&self) -> Decimal {
        Decimal(self.0.normalized())
    }

    /// Writes a JSON number, the same one for all equal decimals.
    pub(super) fn to_json(&self) -> String {
        let number = self.normalized();
        match number.decade().abs() <= PLAIN_DECADE {
            true => number.to_string(),
            false => number.0.to_scientific_notation(),
        }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.is_zero() && self.0.fractional_digit_count() < 0 {
            true => f.write_str("0"),
            false => f.write_str(&self.0.to_plain_string()),
        }
    }
}

/// Between hosts a decimal is its digits in two's complement and its scale.
impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (digits, scale) = self.0.as_bigint_and_exponent();
        (digits.to_signed_bytes_le(), scale as i16).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Decimal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Decimal, D::Error> {
        let (digits, scale) = <(Vec<u8>, i16)>::deserialize(deserializer)?;
        let digits = bigdecimal::num_bigint::BigInt::from_signed_bytes_le(&digits);
        Ok(Decimal(BigDecimal::new(digits, scale.into())))
    }
}

#[cfg(test)]
mod tests {
    use granary_cluster::{decode, encode};

    use super::*;

    fn read(text: &str) -> Decimal {
        Decimal::read(text).unwrap()
    }

    #[test]
    fn arithmetic_is_exact() {
        for (one, other, sum) in [
            ("0.1", "0.2", "0.3"),
            ("39.98", "0.02", "40.00"),
            ("0.00", "5", "5.00"),
            ("-1.5", "1e2", "98.5"),
            (
                "79228162514264337593543950335",
                "0.0000001",
                "79228162514264337593543950335.0000001",
            ),
        ] {
            let sent: Decimal = decode(&encode(&read(one))).unwrap();
            assert_eq!(sent.plus(&read(other)).to_string(), sum);
        }
        assert_eq!(read("5.00").mean(4).to_string(), "1.25");
        assert_eq!(read("2").mean(3).to_string(), format!("0.{}7", "6".repeat(33)));
        assert_eq!(read("-2").mean(3).to_string(), format!("-0.{}7", "6".repeat(33)));
    }

    #[test]
    fn what_is_no_number_or_too_large_is_refused() {
        let long = "1".repeat(MAX_BYTES + 1);
        for text in [
            "",
            "-",
            ".",
            "1_000",
            "1,5",
            "NaN",
            "1e",
            "1e331",
            "1e-999999999",
            "0e999999999",
            &long,
        ] {
            assert_eq!(Decimal::read(text), None, "{text}");
        }
    }
}
