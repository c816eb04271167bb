//! Measures the nesting of JSON without recursion, so that a limit can protect the readers that do recurse.
//!
//! **Not here:** whether the text is JSON at all.

/// The most levels that are open at any place; exact for JSON, a bound on what a reader opens for anything else.
pub fn of(text: &[u8]) -> usize {
    let (mut open, mut most) = (0_usize, 0);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'[' | b'{' => {
                open += 1;
                most = most.max(open);
            }
            b']' | b'}' => open = open.saturating_sub(1),
            b'"' => skip_string(&mut bytes),
            _ => {}
        }
    }
    most
}

fn skip_string(bytes: &mut std::slice::Iter<'_, u8>) {
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => return,
            b'\\' => drop(bytes.next()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_counted_outside_of_strings() {
        for (text, levels) in [
            ("", 0),
            ("5", 0),
            ("[]", 1),
            ("[[],{}]", 2),
            (r#"{"a":[{"b":[]}]}"#, 4),
            (r#"["[[[["]"#, 1),
            (r#"["\"[[\\",[]]"#, 2),
            (r#"["\\\\"]"#, 1),
            ("]]][", 1),
            ("[[[", 3),
            ("\"[[", 0),
        ] {
            assert_eq!(of(text.as_bytes()), levels, "{text}");
        }
    }
}
