//! Checks on JSON from guests and clients that do not decode its values.

use std::borrow::Cow;

use serde_json::value::RawValue;

/// A guest's JSON, checked and on one line, so that it cannot break out of the frame that carries it.
pub fn one_line(json: &[u8]) -> Result<Cow<'_, str>, serde_json::Error> {
    let text = serde_json::from_slice::<&RawValue>(json)?.get();
    // Within strings these are escaped, so here they are whitespace.
    Ok(match text.contains(['\n', '\r']) {
        true => text.replace(['\n', '\r'], " ").into(),
        false => text.into(),
    })
}

/// The most levels that are open at any place; exact for JSON, a bound on what a reader opens for anything else. It does
/// not recurse, so that a limit can protect the readers that do.
pub fn depth(text: &[u8]) -> usize {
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
            assert_eq!(depth(text.as_bytes()), levels, "{text}");
        }
    }
}
