//! Escapes the text of users and guests for the log and for commands' output, so that it cannot control a terminal, start
//! a line of its own or pass for other text.
//!
//! [`output`](crate::output) applies [`for_terminal`] to everything. It cannot tell a command's line breaks and tabs from
//! a user's, so a command also passes each such field through [`key`], [`line()`] or [`indented`].

use std::fmt::Write;

/// Whether a record must not hold a character as it is. Such a character ends a line for some reader, moves a
/// terminal's cursor, or turns the direction of the line's rest.
pub(crate) fn is_unseen(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// A key or name as it is, or in quotes if it needs escapes or starts with a quote. No two keys have the same result.
pub(crate) fn key(key: &str) -> String {
    if !key.starts_with('"') && !key.contains(is_unseen) {
        return key.to_owned();
    }
    let mut shown = String::new();
    quoted(key, &mut shown);
    shown
}

/// A text on one line.
pub(crate) fn line(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    plain(text, &mut shown);
    shown
}

/// A text whose further lines, such as a stack, are indented so that they do not read as entries of a list.
pub(crate) fn indented(text: &str) -> String {
    text.lines().map(line).collect::<Vec<_>>().join("\n    ")
}

/// Output with its unseen characters escaped, except for line breaks and tabs. JSON strings keep their value.
pub(crate) fn for_terminal(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.replace("\r\n", "\n").chars() {
        match c {
            '\n' | '\t' => shown.push(c),
            c if is_unseen(c) => write!(shown, "\\u{:04x}", u32::from(c)).expect("writing to a string cannot fail"),
            c => shown.push(c),
        }
    }
    shown
}

/// Appends a text with its unseen characters escaped.
pub(crate) fn plain(text: &str, to: &mut String) {
    for c in text.chars() {
        named(c, to);
    }
}

/// Appends a text in quotes.
pub(crate) fn quoted(text: &str, to: &mut String) {
    to.push('"');
    for c in text.chars() {
        if matches!(c, '"' | '\\') {
            to.push('\\');
        }
        named(c, to);
    }
    to.push('"');
}

fn named(c: char, to: &mut String) {
    match c {
        '\n' => to.push_str("\\n"),
        '\r' => to.push_str("\\r"),
        '\t' => to.push_str("\\t"),
        c if is_unseen(c) => write!(to, "\\u{{{:x}}}", u32::from(c)).expect("a string takes all"),
        c => to.push(c),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_keys_look_different_and_ordinary_ones_are_unchanged() {
        let keys = ["a\nb", r"a\nb", r#""a\nb""#, "a\tb", "ü \"x\"/y", "\u{202e}a"];
        let shown = [
            r#""a\nb""#,
            r"a\nb",
            r#""\"a\\nb\"""#,
            r#""a\tb""#,
            "ü \"x\"/y",
            r#""\u{202e}a""#,
        ];
        assert_eq!(keys.map(key), shown);
        assert_eq!(indented("a\rb\n  at c\n"), "a\\rb\n      at c");
    }

    #[test]
    fn json_keeps_its_value_on_a_terminal() {
        let value = serde_json::json!({"a\u{9b}2J": "\u{1b}\u{7f}\u{202e}\n한"});
        let shown = for_terminal(&value.to_string());
        assert!(!shown.contains(is_unseen));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }

    #[test]
    fn no_text_leaves_its_line_or_its_quotes() {
        let nasty = "a\nb\r\n\u{1b}[2Jc\u{85}d\u{2028}e\u{202e}f\u{7f}\" x=\"y\\ ü";
        let (mut bare, mut in_quotes) = (String::new(), String::new());
        plain(nasty, &mut bare);
        quoted(nasty, &mut in_quotes);
        assert_eq!(bare, r#"a\nb\r\n\u{1b}[2Jc\u{85}d\u{2028}e\u{202e}f\u{7f}" x="y\ ü"#);
        assert_eq!(
            in_quotes,
            r#""a\nb\r\n\u{1b}[2Jc\u{85}d\u{2028}e\u{202e}f\u{7f}\" x=\"y\\ ü""#
        );
        assert!(!bare.contains(is_unseen) && !in_quotes.contains(is_unseen));
    }
}
