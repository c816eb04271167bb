//! Describes an error in a TOML file, including causes that its line does not show.

/// The parser's message with the line at fault. Text pasted from a web page or a chat can contain characters that look
/// like valid syntax, so these are named.
pub(crate) fn describe(mut error: toml::de::Error, text: &str) -> String {
    // The line is shown, and a database URL may have a password.
    let line_of = |at: usize| {
        text.get(..at)
            .and_then(|before| text.lines().nth(before.matches('\n').count()))
    };
    let start = error.span().map(|span| span.start);
    if let Some(at) = start.filter(|at| line_of(*at).is_some_and(|line| line.contains("postgres"))) {
        return format!("line {}: {}", text[..at].matches('\n').count() + 1, error.message());
    }
    error.set_input(Some(text));
    let line = start.and_then(line_of);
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
