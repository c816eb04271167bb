//! Bytes in arguments, results and states: base64 text in JSON, where a `Vec<u8>` would be a list of numbers.
//!
//! The only form is the standard alphabet with padding (RFC 4648, section 4): one value has one text.

use std::borrow::Cow;
use std::fmt;
use std::ops::{Deref, DerefMut};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::ser::{Serialize, Serializer};

/// Binary data that is encoded as a base64 string in JSON, where a `Vec<u8>` would be an array of numbers.
///
/// The encoding is the standard alphabet with padding (RFC 4648, section 4). Decoding rejects any other.
///
/// ```
/// use granary_sdk::{Bytes, serde_json};
///
/// let bytes = Bytes::from(b"foo".to_vec());
/// assert_eq!(bytes.len(), 3);
/// assert_eq!(serde_json::to_string(&bytes).unwrap(), r#""Zm9v""#);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bytes(pub Vec<u8>);

impl Deref for Bytes {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for Bytes {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl Visitor<'_> for Text {
            type Value = Bytes;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a padded base64 string")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Bytes, E> {
                let bytes = decode(text.as_bytes());
                bytes
                    .map(Bytes)
                    .ok_or_else(|| E::custom("invalid base64: expected a padded base64 string"))
            }
        }

        deserializer.deserialize_str(Text)
    }
}

impl JsonSchema for Bytes {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        Cow::Borrowed("Bytes")
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "contentEncoding": "base64" })
    }
}

pub(crate) fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn decode(text: &[u8]) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_text_for_the_same_bytes_is_refused() {
        for text in [
            "Zg", "Zg=", "Zh==", "Zm9=", "Z===", "====", "=", "Zg==Zg==", "Zm 9", "Zm-_",
        ] {
            assert_eq!(decode(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn json_is_text() {
        let json = serde_json::to_string(&Bytes(b"foo".to_vec())).unwrap();
        assert_eq!(json, "\"Zm9v\"");
        assert_eq!(serde_json::from_str::<Bytes>(&json).unwrap().as_slice(), b"foo");
        let error = serde_json::from_str::<Bytes>("[1]").unwrap_err().to_string();
        assert!(error.contains("expected a padded base64 string"), "{error}");
    }
}
