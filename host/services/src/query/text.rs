//! Reads the strings and keys of grains' values, which may contain lone surrogates.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Visitor};
use serde_json::value::RawValue;

/// The text of a JSON string, with U+FFFD for each lone surrogate.
pub(super) fn string(json: &str) -> Option<String> {
    serde_json::from_str(json).ok().map(|Text(text)| text)
}

/// The members of a JSON object, whose keys are read like [`string`].
pub(super) fn members(json: &str) -> Option<impl Iterator<Item = (String, &RawValue)>> {
    let members: BTreeMap<Text, &RawValue> = serde_json::from_str(json).ok()?;
    Some(members.into_iter().map(|(Text(name), value)| (name, value)))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        // serde_json refuses a lone surrogate in a string, but gives it as WTF-8 in bytes.
        deserializer.deserialize_bytes(Wtf8)
    }
}

struct Wtf8;

impl Visitor<'_> for Wtf8 {
    type Value = Text;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Text, E> {
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            // Each of a surrogate's three bytes is a chunk of its own, and only the first is 0xED.
            if chunk.invalid().starts_with(&[0xED]) {
                text.push(char::REPLACEMENT_CHARACTER);
            }
        }
        Ok(Text(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_surrogate_spoils_neither_its_string_nor_its_object() {
        let text = string(r#""한\ud83c a\udc00\ud800\ud83d\ude00\ud800\n""#).unwrap();
        assert_eq!(text, "한\u{fffd} a\u{fffd}\u{fffd}😀\u{fffd}\n");
        let members = members(r#"{"\ud83c": 1, "a": "\udc00"}"#).unwrap();
        let members: Vec<String> = members.map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(members, [r#"a="\udc00""#, "\u{fffd}=1"]);
    }
}
