//! The two spellings of an idempotency key: bare, or a quoted string as in RFC 8941, section 3.3.3.

/// The longest key, without quotes and escapes. Keys are hashed, so this only stops nonsense.
pub const KEY_LIMIT: usize = 255;

/// Whether a header value is a key in either spelling.
pub fn is_valid_key(value: &str) -> bool {
    is_bare(value) || unquote(value).is_some()
}

/// The same key in its other spelling, if it has one.
pub(super) fn other_spelling(value: &str) -> Option<String> {
    if let Some(key) = unquote(value) {
        // Content that is itself a quoted string would be read as another key.
        return (is_bare(&key) && unquote(&key).is_none()).then_some(key);
    }
    let mut quoted = String::with_capacity(value.len() + 2);
    quoted.push('"');
    for char in value.chars() {
        if matches!(char, '"' | '\\') {
            quoted.push('\\');
        }
        quoted.push(char);
    }
    quoted.push('"');
    Some(quoted)
}

fn is_bare(value: &str) -> bool {
    (1..=KEY_LIMIT).contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic())
}

fn unquote(value: &str) -> Option<String> {
    let mut chars = value.strip_prefix('"')?.strip_suffix('"')?.chars();
    let mut key = String::new();
    while let Some(char) = chars.next() {
        key.push(match char {
            '\\' => chars.next().filter(|escaped| matches!(escaped, '"' | '\\'))?,
            ' '..='~' if char != '"' => char,
            _ => return None,
        });
    }
    (1..=KEY_LIMIT).contains(&key.len()).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_come_in_pairs() {
        let (long, long_quoted) = ("k".repeat(KEY_LIMIT), format!("\"{}\"", "k".repeat(KEY_LIMIT)));
        for (bare, quoted) in [
            ("abc", r#""abc""#),
            (r#"a"b\c"#, r#""a\"b\\c""#),
            (r#""open"#, r#""\"open""#),
            (r#""""#, r#""\"\"""#),
            (&long, &long_quoted),
        ] {
            assert!(is_valid_key(bare) && is_valid_key(quoted), "{bare}");
            assert_eq!(other_spelling(bare).as_deref(), Some(quoted));
            assert_eq!(other_spelling(quoted).as_deref(), Some(bare));
        }
        for only_quoted in [r#""a b""#, r#""\"abc\"""#] {
            assert!(is_valid_key(only_quoted));
            assert_eq!(other_spelling(only_quoted), None);
        }
        for invalid in [
            "",
            "a b",
            "\"a b",
            "\"a\tb\"",
            "\"ü\"",
            r#""a\ b""#,
            &format!("\"k{long}\""),
        ] {
            assert!(!is_valid_key(invalid), "{invalid}");
        }
    }
}
