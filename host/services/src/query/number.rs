//! Numbers in grains' values: integers and decimal strings exactly, others as floating point.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::decimal::Decimal;

/// A number of a JSON value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Number {
    /// A whole number, exactly.
    Int(i128),
    /// Any other: finite.
    Float(f64),
    /// A string that the schema calls a decimal.
    Decimal(Decimal),
}

impl Number {
    /// Reads a JSON number, or a string if `is_decimal`; `None` for any other value.
    pub(super) fn read(json: &str, is_decimal: bool) -> Option<Number> {
        let json = json.trim();
        if is_decimal && let Ok(text) = serde_json::from_str::<String>(json) {
            return Decimal::read(&text).map(Number::Decimal);
        }
        if !json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
            return None;
        }
        let float = || {
            json.parse()
                .ok()
                .filter(|float: &f64| float.is_finite())
                .map(Number::Float)
        };
        json.parse().ok().map(Number::Int).or_else(float)
    }

    /// The number with the digits that it was written with; `None` for a sum that has overflowed.
    pub(super) fn exact(&self) -> Option<Decimal> {
        match self {
            Number::Decimal(decimal) => Some(decimal.clone()),
            _ => Decimal::read(&self.to_string()),
        }
    }

    /// The nearest floating point number.
    fn as_float(&self) -> f64 {
        match self {
            Number::Int(int) => *int as f64,
            Number::Float(float) => *float,
            Number::Decimal(decimal) => decimal.to_string().parse().unwrap_or(f64::NAN),
        }
    }

    /// The sum of both.
    pub(super) fn plus(&self, other: &Number) -> Number {
        let exact = match (self, other) {
            (Number::Int(one), Number::Int(other)) => one.checked_add(*other).map(Number::Int),
            (Number::Decimal(one), other) | (other, Number::Decimal(one)) => {
                other.exact().map(|other| Number::Decimal(one.plus(&other)))
            }
            _ => None,
        };
        exact.unwrap_or_else(|| Number::Float(self.as_float() + other.as_float()))
    }

    /// The mean of `count` numbers that have this sum.
    pub(super) fn mean(&self, count: u64) -> Number {
        match self {
            Number::Decimal(sum) => Number::Decimal(sum.mean(count)),
            _ => Number::Float(self.as_float() / count as f64),
        }
    }
}

impl Ord for Number {
    /// Exact also between a whole number and a fraction: by way of floats two different numbers could be equal.
    fn cmp(&self, other: &Number) -> Ordering {
        match (self, other) {
            (Number::Int(one), Number::Int(other)) => one.cmp(other),
            (Number::Float(one), Number::Float(other)) => (one + 0.0).total_cmp(&(other + 0.0)),
            (Number::Int(int), Number::Float(float)) => int_and_float(*int, *float),
            (Number::Float(float), Number::Int(int)) => int_and_float(*int, *float).reverse(),
            _ => self.exact().cmp(&other.exact()),
        }
    }
}

fn int_and_float(int: i128, float: f64) -> Ordering {
    let whole = float.trunc();
    // Both ends as floats are powers of two, and exact.
    if whole >= i128::MAX as f64 {
        Ordering::Less
    } else if whole < i128::MIN as f64 {
        Ordering::Greater
    } else {
        int.cmp(&(whole as i128))
            .then_with(|| 0.0_f64.total_cmp(&(float.fract() + 0.0)))
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Number) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Number {}

impl fmt::Display for Number {
    /// Writes JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Number::Int(int) => int.fmt(f),
            // A sum may overflow, and JSON has no word for that.
            Number::Float(float) => serde_json::Value::from(*float).fmt(f),
            Number::Decimal(decimal) => write!(f, "\"{decimal}\""),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_exactly() {
        let ascending = [
            "-1e300",
            "-170141183460469231731687303715884105728",
            "-2.5",
            "-2",
            "-0.5",
            "0",
            "1e-9",
            "9007199254740992.0",
            "9007199254740993",
            "18446744073709551615",
            "1e30",
            "170141183460469231731687303715884105727",
            "1e300",
        ];
        let numbers: Vec<Number> = ascending
            .iter()
            .map(|text| Number::read(text, false).unwrap())
            .collect();
        for (at, one) in numbers.iter().enumerate() {
            for (other_at, other) in numbers.iter().enumerate() {
                assert_eq!(one.cmp(other), at.cmp(&other_at), "{one} and {other}");
            }
        }
        assert_eq!(Number::read("-0.0", false), Number::read("0", false));
        for other in ["\"1\"", "null", "true", "[1]", "", "1e999", "NaN"] {
            assert_eq!(Number::read(other, false), None, "{other}");
        }
    }

    #[test]
    fn whole_numbers_add_up_exactly() {
        let sum = |one: &str, other: &str| {
            Number::read(one, false)
                .unwrap()
                .plus(&Number::read(other, false).unwrap())
                .to_string()
        };
        assert_eq!(sum("9007199254740993", "18446744073709551615"), "18455751272964292608");
        assert_eq!(sum("1", "0.5"), "1.5");
        assert_eq!(sum("1.7e308", "1.7e308"), "null");
    }
}
