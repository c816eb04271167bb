//! Buckets of a histogram: 1 to 2, 2 to 5, 5 to 10, 10 to 20 and so on, the same below 1 and below 0, and one for 0. They
//! fit numbers of any size, and all hosts have the same ones.

use super::decimal::Decimal;

/// The first bounds of the three buckets between one power of ten and the next.
const STEPS: [i32; 3] = [1, 2, 5];
/// The bucket from 1 to 2; those of smaller positive numbers come before it.
const ONE: i32 = 1_000;

/// Returns the number of the bucket that has `number`. Buckets of negative numbers have negative numbers.
pub(super) fn bucket(number: &Decimal) -> i32 {
    let digit = number.leading_digit();
    let step = STEPS.iter().rposition(|step| *step <= digit.abs());
    step.map_or(0, |step| {
        digit.signum() * (ONE + 3 * number.decade() as i32 + step as i32)
    })
}

/// Returns the bucket's bounds as JSON. The one that is nearer to 0 belongs to the bucket.
pub(super) fn bounds(bucket: i32) -> (String, String) {
    let bound = |further: i32| {
        let at = bucket.saturating_abs() - ONE + further;
        Decimal::scaled(bucket.signum() * STEPS[at.rem_euclid(3) as usize], at.div_euclid(3)).to_json()
    };
    if bucket < 0 {
        (bound(1), bound(0))
    } else {
        (bound(0), bound(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_between_its_bucket_s_bounds() {
        for (number, expect) in [
            ("0", "0 0"),
            ("-0.00", "0 0"),
            ("1", "1 2"),
            ("2", "2 5"),
            ("4.99", "2 5"),
            ("5", "5 10"),
            ("999", "500 1000"),
            ("1000", "1000 2000"),
            ("0.3", "0.2 0.5"),
            ("0.20", "0.2 0.5"),
            ("0.19999999999999999999", "0.1 0.2"),
            ("-1", "-2 -1"),
            ("-3", "-5 -2"),
            ("999999999999999999", "500000000000000000 1000000000000000000"),
            ("1000000000000000000", "1000000000000000000 2000000000000000000"),
            ("5e-324", "5e-324 1e-323"),
            ("1.7e308", "1e308 2e308"),
        ] {
            let (from, to) = bounds(bucket(&Decimal::read(number).unwrap()));
            assert_eq!(format!("{from} {to}"), expect, "{number}");
        }
    }
}
