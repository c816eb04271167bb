//! Reads the form. A length allocates nothing before its elements are there, since the bytes may be wrong.
//!
//! A type that expects something else than was written gets what JSON would give it. A value that wasn't optional is
//! `Some`. A variant without content may be read as a string, a key that is a number as its text.
//!
//! A type that takes any value gets what JSON would give it, too, for it may be a buffer that other types are read
//! from. Where JSON's value would lose something, the [`Way`] decides.

mod dropped;
mod found;
mod json;
mod parts;
mod shortcuts;
mod skip;
mod values;

use serde::de::{Deserializer, Error, Expected, IntoDeserializer, Unexpected, Visitor};

pub(crate) use self::dropped::{Unread, all_keys, dropped};
use self::found::{Number, Text};
pub(crate) use self::json::to_json;
use self::json::{RAW_VALUE, visit_raw};
use self::parts::{Items, Packed, Single, Variant, all_read};
pub(crate) use self::values::values;
use super::{FormError, MAX_DEPTH, tag};

/// How the reader serves a type that takes any value, where the form knows more of the value than JSON: see `choice`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// The value as it is.
    Exact,
    /// The value as JSON would give it.
    Json,
}

pub(crate) struct Reader<'de> {
    rest: &'de [u8],
    names: Vec<&'de str>,
    depth: usize,
    /// The next value is a map's key.
    is_key: bool,
    way: Way,
    /// The other [`Way`] would have given another value.
    had_choice: bool,
    /// The last string or name, which before a map's value is its key.
    last_text: Option<&'de str>,
    pub(super) unread: Unread,
}

impl<'de> Reader<'de> {
    pub(crate) fn new(rest: &'de [u8], way: Way) -> Self {
        Self {
            rest,
            names: Vec::new(),
            depth: 0,
            is_key: false,
            way,
            had_choice: false,
            last_text: None,
            unread: Unread::new(),
        }
    }

    /// Whether the other [`Way`] would have given another value.
    pub(crate) const fn had_choice(&self) -> bool {
        self.had_choice
    }

    /// Fails when bytes are left.
    pub(crate) fn end(&self) -> Result<(), FormError> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(FormError(format!("{left} trailing bytes"))),
        }
    }

    fn bytes(&mut self, len: usize) -> Result<&'de [u8], FormError> {
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or_else(ends_too_early)?;
        self.rest = rest;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FormError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(ends_too_early)?;
        self.rest = rest;
        Ok(*bytes)
    }

    fn byte(&mut self) -> Result<u8, FormError> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    #[inline]
    fn peek(&self) -> u8 {
        // A missing byte is an error once the value is read.
        self.rest.first().copied().unwrap_or(tag::UNIT)
    }

    fn varint(&mut self) -> Result<u64, FormError> {
        if let Some((number, rest)) = shortcuts::varint(self.rest) {
            self.rest = rest;
            return Ok(number);
        }
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(FormError("varint is too long".to_owned()))
    }

    fn zigzag(&mut self) -> Result<i64, FormError> {
        let number = self.varint()?;
        Ok((number >> 1) as i64 ^ -((number & 1) as i64))
    }

    fn length(&mut self) -> Result<usize, FormError> {
        usize::try_from(self.varint()?).map_err(|_| ends_too_early())
    }

    fn text(&mut self) -> Result<&'de str, FormError> {
        let len = self.length()?;
        self.last_text = std::str::from_utf8(self.bytes(len)?).ok();
        self.last_text
            .ok_or_else(|| FormError("invalid UTF-8 in a string".to_owned()))
    }

    fn name(&mut self) -> Result<&'de str, FormError> {
        let place = self.length()?;
        if place == self.names.len() {
            let name = self.text()?;
            self.names.push(name);
        }
        self.last_text = self.names.get(place).copied();
        self.last_text
            .ok_or_else(|| FormError("undefined name index".to_owned()))
    }

    fn char(&mut self) -> Result<char, FormError> {
        let number = u32::try_from(self.varint()?).ok();
        let letter = number.and_then(char::from_u32);
        letter.ok_or_else(|| FormError("invalid Unicode code point".to_owned()))
    }

    /// Goes past `Some`, for types that aren't optional. Returns the next tag.
    #[inline]
    fn unwrap_some(&mut self) -> u8 {
        self.is_key = false;
        while let [tag::SOME, rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.peek()
    }

    /// Whether `Some(None)` or `Some(())` comes, however often wrapped. JSON has `null` for all of them.
    fn is_some_of_nothing(&self) -> bool {
        let inner = self.rest.iter().position(|tag| *tag != tag::SOME);
        inner.is_some_and(|at| at > 0 && matches!(self.rest[at], tag::NONE | tag::UNIT))
    }

    /// Notes that the [`Way`]s differ here; true for JSON's.
    fn takes_json(&mut self) -> bool {
        self.had_choice = true;
        self.way == Way::Json
    }

    /// The text of a map's key, for types whose own values are no texts.
    fn key_text(&mut self) -> Result<Option<&'de str>, FormError> {
        if !std::mem::take(&mut self.is_key) {
            return Ok(None);
        }
        match self.peek() {
            tag::STR => {
                self.byte()?;
                self.text().map(Some)
            }
            tag::NAME => {
                self.byte()?;
                self.name().map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Reads the next value if it's a number. A map's key may have been written as its text.
    fn number(&mut self) -> Result<Option<Number>, FormError> {
        if let Some(text) = self.key_text()? {
            return match Number::of_text(text) {
                Some(number) => Ok(Some(number)),
                None => Err(Error::invalid_type(Unexpected::Str(text), &"a numeric key")),
            };
        }
        let tag = self.unwrap_some();
        if !matches!(tag, tag::U8..=tag::F64) {
            return Ok(None);
        }
        self.byte()?;
        Ok(Some(match tag {
            tag::U8 => Number::Unsigned(u64::from(self.byte()?)),
            tag::U16 | tag::U32 | tag::U64 => Number::Unsigned(self.varint()?),
            tag::U128 => Number::LongUnsigned(u128::from_le_bytes(self.array()?)),
            tag::I8 | tag::I16 | tag::I32 | tag::I64 => Number::Signed(self.zigzag()?),
            tag::I128 => Number::LongSigned(i128::from_le_bytes(self.array()?)),
            tag::F32 => Number::Short(f32::from_bits(u32::from_le_bytes(self.array()?))),
            tag::F64 => Number::Float(f64::from_bits(u64::from_le_bytes(self.array()?))),
            other => return Err(unknown(other)),
        }))
    }

    /// Reads the next value if it's a text. A map's key may have been written as a number or a `bool`.
    fn text_hint(&mut self) -> Result<Option<Text<'de>>, FormError> {
        let is_key = std::mem::take(&mut self.is_key);
        match self.unwrap_some() {
            tag::U8..=tag::I128 if is_key => {
                let number = self.number()?.map(|number| number.to_string());
                Ok(number.map(Text::Owned))
            }
            tag @ (tag::FALSE | tag::TRUE) if is_key => {
                self.byte()?;
                Ok(Some(Text::Borrowed(if tag == tag::TRUE { "true" } else { "false" })))
            }
            _ => self.text_value(),
        }
    }

    fn text_value(&mut self) -> Result<Option<Text<'de>>, FormError> {
        let tag = self.peek();
        if !matches!(tag, tag::STR | tag::NAME | tag::WORD | tag::CHAR) {
            return Ok(None);
        }
        self.byte()?;
        Ok(Some(match tag {
            tag::STR => Text::Borrowed(self.text()?),
            tag::CHAR => Text::Char(self.char()?),
            _ => Text::Borrowed(self.name()?),
        }))
    }

    /// The next value if it's bytes, however written.
    fn bytes_value(&mut self) -> Result<Option<&'de [u8]>, FormError> {
        if !matches!(self.peek(), tag::BYTES | tag::PACKED) {
            return Ok(None);
        }
        self.byte()?;
        let len = self.length()?;
        self.bytes(len).map(Some)
    }

    fn sequence<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, FormError> {
        if let Some(bytes) = self.bytes_value()? {
            let mut packed = Packed(bytes);
            let value = visitor.visit_seq(&mut packed)?;
            return all_read(bytes.len(), packed.0.len(), value);
        }
        if self.peek() != tag::SEQ {
            return Err(self.mismatch(&visitor));
        }
        let count = self.begin()?;
        let mut items = Items::new(self, count);
        let value = visitor.visit_seq(&mut items)?;
        let left = items.left();
        self.depth -= 1;
        all_read(count, left, value)
    }

    fn map<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, FormError> {
        match self.peek() {
            tag::MAP => {
                let count = self.begin()?;
                let mut items = Items::new(self, count);
                let value = visitor.visit_map(&mut items)?;
                let left = items.left();
                self.depth -= 1;
                all_read(count, left, value)
            }
            // For a type that reads any value, a variant is a map of one entry, as in JSON.
            tag::VARIANT => {
                let name = self.begin_variant()?;
                let value = visitor.visit_map(Single::new(self, name))?;
                self.depth -= 1;
                Ok(value)
            }
            _ => Err(self.mismatch(&visitor)),
        }
    }

    /// Goes past a container's header, one level down. The caller goes up again.
    #[inline]
    fn begin(&mut self) -> Result<usize, FormError> {
        if let [_, count @ ..0x80, rest @ ..] = self.rest
            && self.depth < MAX_DEPTH
        {
            (self.rest, self.depth) = (rest, self.depth + 1);
            return Ok(usize::from(*count));
        }
        self.begin_long()
    }

    fn begin_long(&mut self) -> Result<usize, FormError> {
        self.byte()?;
        self.deeper()?;
        self.length()
    }

    fn begin_variant(&mut self) -> Result<&'de str, FormError> {
        self.byte()?;
        self.deeper()?;
        self.name()
    }

    fn deeper(&mut self) -> Result<(), FormError> {
        if self.depth == MAX_DEPTH {
            return Err(FormError::too_deep());
        }
        self.depth += 1;
        Ok(())
    }

    /// The error for a next value that the type doesn't take.
    fn mismatch(&mut self, expected: &dyn Expected) -> FormError {
        match self.unexpected() {
            Ok(found) => Error::invalid_type(found, expected),
            Err(error) => error,
        }
    }

    fn unexpected(&mut self) -> Result<Unexpected<'de>, FormError> {
        if let Some(number) = self.number()? {
            return Ok(match number {
                Number::Unsigned(number) => Unexpected::Unsigned(number),
                Number::Signed(number) => Unexpected::Signed(number),
                Number::LongUnsigned(_) | Number::LongSigned(_) => Unexpected::Other("a 128-bit integer"),
                Number::Short(number) => Unexpected::Float(f64::from(number)),
                Number::Float(number) => Unexpected::Float(number),
            });
        }
        Ok(match self.byte()? {
            tag::UNIT => Unexpected::Unit,
            tag::NONE | tag::SOME => Unexpected::Option,
            tag::FALSE => Unexpected::Bool(false),
            tag::TRUE => Unexpected::Bool(true),
            tag::CHAR => Unexpected::Char(self.char()?),
            tag::STR => Unexpected::Str(self.text()?),
            tag::NAME | tag::WORD => Unexpected::Str(self.name()?),
            tag::BYTES => Unexpected::Other("bytes"),
            tag::PACKED | tag::SEQ => Unexpected::Seq,
            tag::MAP => Unexpected::Map,
            tag::VARIANT => Unexpected::Enum,
            other => return Err(unknown(other)),
        })
    }
}

fn ends_too_early() -> FormError {
    FormError("unexpected end of input".to_owned())
}

fn unknown(tag: u8) -> FormError {
    FormError(format!("unknown tag {tag:#04x}"))
}

/// If the next value is a `RawValue`, returns the result of deserializing its JSON text.
macro_rules! return_if_raw {
    ($reader:ident.$method:ident($($argument:expr),*)) => {
        if $reader.may_be_raw()
            && let Some(text) = $reader.raw_value()?
        {
            let mut json = serde_json::Deserializer::from_slice(text.as_bytes());
            return json.$method($($argument),*).map_err(Error::custom);
        }
    };
}

/// Finds what a type asks for by a method of the reader's. Fails when something else comes.
macro_rules! by {
    ($common:ident, $find:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
            if let Some(found) = self.$common() {
                return found.visit(visitor);
            }
            return_if_raw!(self.$method(visitor));
            match self.$find()? {
                Some(found) => found.visit(visitor),
                None => Err(self.mismatch(&visitor)),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = FormError;

    fn is_human_readable(&self) -> bool {
        true
    }

    /// Serves above all the buffers that serde makes for `flatten`, `tag` and `untagged`. A buffer that holds a `Some`
    /// can't give a type that isn't optional, and one that holds a letter can't give a text.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        self.note_unread();
        return_if_raw!(self.deserialize_any(visitor));
        let is_key = std::mem::take(&mut self.is_key);
        if self.is_some_of_nothing() && !self.takes_json() {
            self.byte()?;
            return visitor.visit_some(self);
        }
        match self.unwrap_some() {
            tag::FALSE | tag::TRUE | tag::U8..=tag::I128 if is_key && self.takes_json() => {
                self.is_key = true;
                self.deserialize_str(visitor)
            }
            tag::UNIT | tag::NONE => self.deserialize_unit(visitor),
            tag::FALSE | tag::TRUE => self.deserialize_bool(visitor),
            tag::CHAR | tag::STR | tag::NAME | tag::WORD => self.deserialize_str(visitor),
            tag::BYTES if !self.takes_json() => self.deserialize_bytes(visitor),
            tag::BYTES | tag::PACKED | tag::SEQ => self.sequence(visitor),
            tag::MAP | tag::VARIANT => self.map(visitor),
            _ => self.deserialize_u64(visitor),
        }
    }

    by! { common_number, number:
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64
    }

    by! { known_name, text_hint: deserialize_char deserialize_str deserialize_string deserialize_identifier }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_bool(visitor));
        if let Some(text) = self.key_text()? {
            return match text.parse() {
                Ok(value) => visitor.visit_bool(value),
                Err(_) => Err(Error::invalid_type(Unexpected::Str(text), &visitor)),
            };
        }
        let value = match self.unwrap_some() {
            tag::FALSE => false,
            tag::TRUE => true,
            _ => return Err(self.mismatch(&visitor)),
        };
        self.byte()?;
        visitor.visit_bool(value)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_unit(visitor));
        if !matches!(self.unwrap_some(), tag::UNIT | tag::NONE) {
            return Err(self.mismatch(&visitor));
        }
        self.byte()?;
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        self.is_key = false;
        match self.peek() {
            // A type that reads an option may write UNIT for nothing.
            tag::NONE | tag::UNIT => {
                self.byte()?;
                visitor.visit_none()
            }
            tag::SOME if self.is_some_of_nothing() && self.takes_json() => {
                self.unwrap_some();
                self.byte()?;
                visitor.visit_none()
            }
            tag::SOME => {
                self.byte()?;
                visitor.visit_some(self)
            }
            _ => {
                return_if_raw!(self.deserialize_option(visitor));
                visitor.visit_some(self)
            }
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, FormError> {
        if name == RAW_VALUE {
            return visit_raw(self.json_text()?, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_enum(name, variants, visitor));
        if let Some(word) = self.text_hint()? {
            return visitor.visit_enum(word.into_deserializer());
        }
        let name = match self.peek() {
            tag::VARIANT => Text::Borrowed(self.begin_variant()?),
            tag::MAP => {
                let count = self.begin()?;
                self.is_key = true;
                match self.text_hint()? {
                    Some(name) if count == 1 => name,
                    _ => return Err(Error::invalid_type(Unexpected::Map, &"a map of one entry")),
                }
            }
            _ => return Err(self.mismatch(&visitor)),
        };
        let value = visitor.visit_enum(Variant::new(self, name))?;
        self.depth -= 1;
        Ok(value)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_bytes(visitor));
        self.unwrap_some();
        if let Some(bytes) = self.bytes_value()? {
            return visitor.visit_borrowed_bytes(bytes);
        }
        match self.text_value()? {
            Some(text) => text.visit(visitor),
            None => self.sequence(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_seq(visitor));
        self.unwrap_some();
        self.sequence(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, FormError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, FormError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_map(visitor));
        self.unwrap_some();
        self.map(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormError> {
        return_if_raw!(self.deserialize_struct(name, fields, visitor));
        match self.unwrap_some() {
            tag::SEQ | tag::PACKED => self.sequence(visitor),
            _ => self.map(visitor),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, FormError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        self.is_key = false;
        self.note_unread();
        self.skip()?;
        visitor.visit_unit()
    }
}
