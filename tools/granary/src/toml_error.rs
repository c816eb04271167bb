//! Describes an error in a TOML file, including causes that its line does not show.

/// The parser's message with the line at fault. Text pasted from a web page or a chat can contain characters that look
/// like valid syntax, so these are named.
pub(crate) fn describe(mut error: toml::de::Error, text: &str) -> String {
    error.set_input(Some(text));
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.and_then(|before| text.lines().nth(before.matches('\n').count()));
    let code = line.and_then(|line| line.split('#').next()).unwrap_or_default();
    let hint = code.chars().find_map(|c| {
        let kind = match c {
            '\u{2018}'..='\u{201f}' => "a typographic quote; replace it with \"",
            '\u{200b}' | '\u{feff}' => "an invisible character; remove it",
            _ if c.is_whitespace() && !c.is_ascii() => "a non-ASCII space; replace it with an ordinary one",
            _ => return None,
        };
        Some(format!("\nthe line contains U+{:04X}, {kind}", u32::from(c)))
    });
    error.to_string().trim_end().to_owned() + &hint.unwrap_or_default()
}
