//! Detects floats that a guest's JSON parser rounded incorrectly.
//!
//! The first Rust SDK release reads about one in six floats slightly off, and its compiled modules cannot be fixed. So
//! the host compares the JSON that a guest loaded with the JSON that it then saves. Fields may have been renamed, dropped
//! or reordered, so the comparison ignores structure: a float was misread if it disappeared and a neighbour appeared.

/// An upper bound on a parser's error, in units in the last place.
const MAX_ULPS: u64 = 8;

/// The magnitudes of the floats in a JSON text, as sorted bit patterns.
pub(super) struct Floats(Vec<u64>);

impl Floats {
    /// The memory that [`Floats::of`] needs for `json`; zero if it has no floats.
    pub(super) fn bytes_for(json: &[u8]) -> u64 {
        let mut bytes = 0;
        scan(json, |_| bytes += 8);
        bytes
    }

    pub(super) fn of(json: &[u8]) -> Self {
        let mut floats = Vec::new();
        scan(json, |float| floats.push(float.abs().to_bits()));
        floats.sort_unstable();
        Self(floats)
    }

    /// Whether `after` has a neighbouring value in place of one of these floats.
    pub(super) fn misread_in(&self, mut after: Self) -> bool {
        let mut lost = self.0.clone();
        subtract(&mut lost, &after.0);
        subtract(&mut after.0, &self.0);
        lost.iter().any(|&float| {
            let above = after.0.partition_point(|&other| other < float);
            let mut nearest = after.0[above.saturating_sub(1)..].iter().take(2);
            nearest.any(|&other| are_neighbours(float, other))
        })
    }
}

/// Multiset difference of sorted lists.
fn subtract(values: &mut Vec<u64>, others: &[u64]) {
    let mut others = others.iter().peekable();
    values.retain(|value| {
        while others.next_if(|other| *other < value).is_some() {}
        others.next_if(|other| *other == value).is_none()
    });
}

fn are_neighbours(a: u64, b: u64) -> bool {
    // Parse the digits again: a cast would repeat the double rounding by which an `f32` is misread.
    let single = |bits| format!("{:e}", f64::from_bits(bits)).parse().map_or(0, f32::to_bits);
    a.abs_diff(b) <= MAX_ULPS || single(a).abs_diff(single(b)) == 1
}

/// Reports each number and object key that has a fraction or an exponent. Accepts arbitrary bytes.
fn scan(json: &[u8], mut found: impl FnMut(f64)) {
    let mut at = 0;
    while let Some(first) = json.get(at) {
        let start = at;
        at += 1;
        let token = match first {
            b'"' => {
                while let Some(&byte) = json.get(at).filter(|byte| **byte != b'"') {
                    at += if byte == b'\\' { 2 } else { 1 };
                }
                at += 1;
                if json.get(at) != Some(&b':') {
                    continue;
                }
                &json[start + 1..at - 1]
            }
            b'0'..=b'9' => {
                while matches!(json.get(at), Some(b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-')) {
                    at += 1;
                }
                &json[start..at]
            }
            _ => continue,
        };
        if token.iter().any(|byte| b".eE".contains(byte))
            && let Ok(Ok(float)) = str::from_utf8(token).map(str::parse)
        {
            found(float);
        }
    }
}

/// Fuzz target: panics if the memory estimate is wrong, or if a text that gained nothing counts as misread.
pub fn fuzz_floats(bytes: &[u8]) {
    let floats = Floats::of(bytes);
    assert_eq!(Floats::bytes_for(bytes), 8 * floats.0.len() as u64);
    assert!(!floats.misread_in(Floats::of(bytes)));
    assert!(!floats.misread_in(Floats(floats.0.iter().copied().step_by(2).collect())));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn misread(before: &str, after: &str) -> bool {
        Floats::of(before.as_bytes()).misread_in(Floats::of(after.as_bytes()))
    }

    #[test]
    fn detects_misrounded_floats() {
        assert!(misread(r#"{"a\"":-0.30000000000000004}"#, r#"{"renamed":-0.3}"#));
        assert!(misread(
            "[0.3,0.3,0.30000000000000004]",
            "[0.3,0.30000000000000004,0.30000000000000004]"
        ));
        assert!(misread(r#"{"0.3":1}"#, r#"{"0.30000000000000004":1}"#));
        assert!(misread("7.038531e-26", "7.0385313e-26"));
        assert!(misread("5e-324", "0.0"));
    }

    #[test]
    fn accepts_reordered_dropped_and_added_floats() {
        assert!(!misread("[0.3,0.30000000000000004]", "[0.30000000000000004,3e-1]"));
        assert!(!misread("[0.3,0.30000000000000004]", "[0.3,0.0]"));
    }

    #[test]
    fn ignores_integers_strings_and_malformed_input() {
        for json in [r#"{"e":[1,"0.5",true]}"#, "\"\\", "\"", "1e", ""] {
            assert_eq!(Floats::bytes_for(json.as_bytes()), 0, "{json}");
        }
    }
}
