//! The character encoding of JSON bodies.

/// Returns a body's text without the byte order mark that Windows tools write, or says why it is not UTF-8.
pub(crate) fn text(body: &[u8]) -> Result<&str, &'static str> {
    // JSON starts with an ASCII character, so the zero bytes identify an encoding that has no mark.
    match body {
        [0, 0, 0xfe, 0xff, ..] | [0xff, 0xfe, 0, 0, ..] | [0, 0, 0, 1..=0x7f, ..] | [1..=0x7f, 0, 0, 0, ..] => {
            Err("the body is UTF-32: send it as UTF-8")
        }
        [0xfe, 0xff, ..] | [0xff, 0xfe, ..] | [0, 1..=0x7f, 0, ..] | [1..=0x7f, 0, _, 0, ..] => {
            Err("the body is UTF-16: send it as UTF-8")
        }
        _ => {
            let text = std::str::from_utf8(body).map_err(|_| "the body is not UTF-8")?;
            Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
        }
    }
}

/// Parses a JSON body.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    serde_json::from_str(text(body)?).map_err(|error| error.to_string())
}
