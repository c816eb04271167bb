//! JSON inside the binary format (`RawValue`), and conversion of the binary format to JSON.
//!
//! `RawValue` serializes as a struct with one specially named field that holds its text. Any type can be decoded from
//! that text, and any value can be decoded as a `RawValue`, as if the whole state were JSON.

use serde::Serialize;
use serde::de::value::MapDeserializer;
use serde::de::{Error, Visitor};

use super::{Number, Reader, Text, Way};
use crate::form::{FormError, body, tag};

/// The struct and field name by which `serde_json` marks a `RawValue`.
pub(super) const RAW_VALUE: &str = "$serde_json::private::RawValue";

/// Returns the JSON that `serde_json` would have written for a saved state.
pub(crate) fn to_json(state: &[u8]) -> Result<Vec<u8>, FormError> {
    let mut reader = Reader::new(body(state)?, Way::Exact);
    let mut json = Json::default();
    reader.transcode(&mut json)?;
    reader.end()?;
    Ok(json.bytes)
}

/// Passes JSON text to `RawValue`'s visitor.
pub(super) fn visit_raw<'de, V: Visitor<'de>>(text: String, visitor: V) -> Result<V::Value, FormError> {
    visitor.visit_map(MapDeserializer::new(std::iter::once((RAW_VALUE, text))))
}

#[derive(Default)]
struct Json {
    bytes: Vec<u8>,
    /// Whether a NaN or an infinity was written as `null`.
    lost_float: bool,
}

impl Json {
    fn write(&mut self, value: impl Serialize) -> Result<(), FormError> {
        serde_json::to_writer(&mut self.bytes, &value).map_err(Error::custom)
    }

    fn float(&mut self, float: impl Serialize + Copy + Into<f64>) -> Result<(), FormError> {
        self.lost_float |= !float.into().is_finite();
        self.write(float)
    }

    /// Turns the value written at `start` into an object key.
    fn end_key(&mut self, start: usize) -> Result<(), FormError> {
        match self.bytes.get(start) {
            Some(b'"') => {}
            Some(b'-' | b'0'..=b'9' | b't' | b'f') => {
                self.bytes.insert(start, b'"');
                self.bytes.push(b'"');
            }
            _ => return Err(Error::custom("a JSON key must be a string, number or boolean")),
        }
        self.bytes.push(b':');
        Ok(())
    }
}

impl<'de> Reader<'de> {
    /// Consumes the next value if it is a `RawValue`, possibly inside `Some`, and returns its text.
    pub(super) fn raw_value(&mut self) -> Result<Option<&'de str>, FormError> {
        let (start, names) = (self.rest, self.names.len());
        let somes = start.iter().take_while(|byte| **byte == tag::SOME).count();
        let [tag::MAP, 1, tag::NAME, rest @ ..] = &start[somes..] else {
            return Ok(None);
        };
        self.rest = rest;
        if self.name()? == RAW_VALUE && self.byte()? == tag::STR {
            self.is_key = false;
            return self.text().map(Some);
        }
        self.rest = start;
        self.names.truncate(names);
        Ok(None)
    }

    /// Reads the next value, of any type, as the text of a `RawValue`.
    pub(super) fn json_text(&mut self) -> Result<String, FormError> {
        let mut json = Json::default();
        self.transcode(&mut json)?;
        if json.lost_float {
            return Err(Error::custom("a `RawValue` cannot represent NaN or infinity"));
        }
        String::from_utf8(json.bytes).map_err(Error::custom)
    }

    fn transcode(&mut self, json: &mut Json) -> Result<(), FormError> {
        let tag = self.unwrap_some();
        if let Some(text) = self.raw_value()? {
            json.bytes.extend_from_slice(text.as_bytes());
            return Ok(());
        }
        if let Some(number) = self.number()? {
            return match number {
                Number::Unsigned(number) => json.write(number),
                Number::Signed(number) => json.write(number),
                Number::LongUnsigned(number) => json.write(number),
                Number::LongSigned(number) => json.write(number),
                Number::Short(number) => json.float(number),
                Number::Float(number) => json.float(number),
            };
        }
        if let Some(text) = self.text_value()? {
            return match text {
                Text::Borrowed(text) => json.write(text),
                Text::Owned(text) => json.write(text),
                Text::Char(letter) => json.write(letter),
            };
        }
        if let Some(bytes) = self.bytes_value()? {
            return json.write(bytes);
        }
        if matches!(tag, tag::SEQ | tag::MAP | tag::VARIANT) {
            return self.transcode_container(tag, json);
        }
        match self.byte()? {
            tag::UNIT | tag::NONE => json.write(()),
            tag::FALSE | tag::TRUE => json.write(tag == tag::TRUE),
            other => Err(super::unknown(other)),
        }
    }

    fn transcode_container(&mut self, tag: u8, json: &mut Json) -> Result<(), FormError> {
        let [open, close] = if tag == tag::SEQ { *b"[]" } else { *b"{}" };
        json.bytes.push(open);
        let count = if tag == tag::VARIANT {
            json.write(self.begin_variant()?)?;
            json.bytes.push(b':');
            1
        } else {
            self.begin()?
        };
        for index in 0..count {
            if index > 0 {
                json.bytes.push(b',');
            }
            if tag == tag::MAP {
                let start = json.bytes.len();
                self.transcode(json)?;
                json.end_key(start)?;
            }
            self.transcode(json)?;
        }
        self.depth -= 1;
        json.bytes.push(close);
        Ok(())
    }
}
