//! Buckets of a histogram: 1 to 2, 2 to 5, 5 to 10, 10 to 20 and so on, the same below 1 and below 0, and one for 0. They
//! fit numbers of any size, and all hosts have the same ones.

use super::number::Number;

/// The first bounds of the three buckets between one power of ten and the next.
const STEPS: [i32; 3] = [1, 2, 5];
/// The bucket from 1 to 2; those of smaller positive numbers come before it.
const ONE: i32 = 1_000;

/// Returns the number of the bucket that has `number`. Buckets of negative numbers have negative numbers.
pub(super) fn bucket(number: Number) -> i32 {
    let size = number.as_float().abs();
    if size == 0.0 {
        return 0;
    }
    let mut bucket = ONE + 3 * size.log10().floor() as i32;
    // The logarithm isn't exact.
    while first_bound(bucket) > size {
        bucket -= 1;
    }
    while first_bound(bucket + 1) <= size {
        bucket += 1;
    }
    if number.as_float() < 0.0 { -bucket } else { bucket }
}

/// Returns the bucket's bounds. The one that is nearer to 0 belongs to the bucket.
pub(super) fn bounds(bucket: i32) -> (Number, Number) {
    let (near, far) = (first_bound(bucket.abs()), first_bound(bucket.abs() + 1));
    let number = |float: f64| match float.abs() < 1e15 && float.fract() == 0.0 {
        true => Number::Int(float as i128),
        false => Number::Float(float),
    };
    match bucket {
        0 => (Number::Int(0), Number::Int(0)),
        1.. => (number(near), number(far)),
        _ => (number(-far), number(-near)),
    }
}

fn first_bound(bucket: i32) -> f64 {
    let (decade, step) = ((bucket - ONE).div_euclid(3), (bucket - ONE).rem_euclid(3));
    // Read from text, a bound is the number that people write.
    let text = format!("{}e{decade}", STEPS[step as usize]);
    text.parse().unwrap_or(f64::INFINITY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_between_its_bucket_s_bounds() {
        let bounds = |text: &str| {
            let (from, to) = bounds(bucket(Number::read(text).unwrap()));
            format!("{from} {to}")
        };
        for (number, expect) in [
            ("0", "0 0"),
            ("1", "1 2"),
            ("2", "2 5"),
            ("4.99", "2 5"),
            ("5", "5 10"),
            ("999", "500 1000"),
            ("1000", "1000 2000"),
            ("0.3", "0.2 0.5"),
            ("-1", "-2 -1"),
            ("-3", "-5 -2"),
        ] {
            assert_eq!(bounds(number), expect, "{number}");
        }
        for text in ["5e-324", "1.7e308", "1e23", "-1e-7", "18446744073709551615"] {
            let number = Number::read(text).unwrap();
            let (from, to) = super::bounds(bucket(number));
            assert!(
                from <= number && (number <= to || to.as_float().is_infinite()),
                "{text}: {from} to {to}"
            );
        }
    }
}
