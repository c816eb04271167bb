//! Converts a JSON state to the binary format, so that one reader can find the dropped fields of both.

use std::fmt;

use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Error, Serialize, SerializeMap, SerializeSeq, Serializer};
use serde_json::value::RawValue;

use super::{FormError, write};

/// Returns a JSON text in the binary format.
pub(crate) fn from_json(json: &[u8]) -> Result<Vec<u8>, FormError> {
    write(&Json(serde_json::from_slice(json).map_err(Error::custom)?))
}

/// Converts one element at a time, because a tree of `Value`s takes many times the memory of the state.
struct Json<'a>(&'a RawValue);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.0.get();
        match text.as_bytes().first() {
            Some(b'{' | b'[') => serde_json::Deserializer::from_slice(text.as_bytes())
                .deserialize_any(Container(serializer))
                .map_err(Error::custom),
            Some(b'"') => {
                serializer.serialize_str(&serde_json::from_slice::<String>(text.as_bytes()).map_err(Error::custom)?)
            }
            Some(b'n') => serializer.serialize_none(),
            Some(first @ (b't' | b'f')) => serializer.serialize_bool(*first == b't'),
            _ => match (text.parse::<u128>(), text.parse::<i128>()) {
                (Ok(number), _) => match u64::try_from(number) {
                    Ok(short) => serializer.serialize_u64(short),
                    Err(_) => serializer.serialize_u128(number),
                },
                (_, Ok(number)) => match i64::try_from(number) {
                    Ok(short) => serializer.serialize_i64(short),
                    Err(_) => serializer.serialize_i128(number),
                },
                _ => serializer.serialize_f64(serde_json::from_slice(text.as_bytes()).map_err(Error::custom)?),
            },
        }
    }
}

struct Container<S>(S);

impl<'de, S: Serializer> Visitor<'de> for Container<S> {
    type Value = S::Ok;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array or object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<S::Ok, A::Error> {
        let mut out = self.0.serialize_seq(None).map_err(de::Error::custom)?;
        while let Some(item) = items.next_element()? {
            out.serialize_element(&Json(item)).map_err(de::Error::custom)?;
        }
        out.end().map_err(de::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<S::Ok, A::Error> {
        let mut out = self.0.serialize_map(None).map_err(de::Error::custom)?;
        while let Some((key, value)) = entries.next_entry::<String, _>()? {
            out.serialize_entry(&key, &Json(value)).map_err(de::Error::custom)?;
        }
        out.end().map_err(de::Error::custom)
    }
}
