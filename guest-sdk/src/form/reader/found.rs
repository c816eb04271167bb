//! A text or a number that the reader has found and not yet handed to its type.

use std::borrow::Cow;

use serde::de::value::CowStrDeserializer;
use serde::de::{IntoDeserializer, Visitor};

use crate::form::FormError;

pub(super) enum Text<'de> {
    Borrowed(&'de str),
    Owned(String),
    Char(char),
}

impl<'de> Text<'de> {
    #[inline(always)]
    pub(super) fn visit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        match self {
            Text::Borrowed(text) => visitor.visit_borrowed_str(text),
            Text::Owned(text) => visitor.visit_string(text),
            // As in JSON: a type that wants a letter takes a text of one.
            Text::Char(letter) => visitor.visit_str(letter.encode_utf8(&mut [0; 4])),
        }
    }
}

impl<'de> IntoDeserializer<'de, FormError> for Text<'de> {
    type Deserializer = CowStrDeserializer<'de, FormError>;

    fn into_deserializer(self) -> Self::Deserializer {
        let text = match self {
            Text::Borrowed(text) => Cow::Borrowed(text),
            Text::Owned(text) => Cow::Owned(text),
            Text::Char(letter) => Cow::Owned(letter.to_string()),
        };
        text.into_deserializer()
    }
}

pub(super) enum Number {
    Unsigned(u64),
    Signed(i64),
    LongUnsigned(u128),
    LongSigned(i128),
    Short(f32),
    Float(f64),
}

impl Number {
    /// The number with exactly this text. Another text, as "05", would be another key of a map.
    pub(super) fn of_text(text: &str) -> Option<Self> {
        let short = text.parse().map(Number::Unsigned);
        let number = short
            .or_else(|_| text.parse().map(Number::Signed))
            .or_else(|_| text.parse().map(Number::LongUnsigned))
            .or_else(|_| text.parse().map(Number::LongSigned));
        number.ok().filter(|number| number.to_string() == text)
    }

    /// A text that equal numbers of all types share. A float that is no whole number gives the text of its bits.
    pub(super) fn plain_text(&self) -> String {
        let float = match self {
            Number::Short(number) => f64::from(*number),
            Number::Float(number) => *number,
            integer => return integer.to_string(),
        };
        let whole = float as i128;
        if whole as f64 == float {
            whole.to_string()
        } else {
            format!("{:x}", float.to_bits())
        }
    }

    #[inline(always)]
    pub(super) fn visit<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        match self {
            Number::Unsigned(number) => visitor.visit_u64(number),
            Number::Signed(number) => visitor.visit_i64(number),
            // A type that reads any value, as flattened fields do, often knows no longer numbers.
            Number::LongUnsigned(number) => match u64::try_from(number) {
                Ok(short) => visitor.visit_u64(short),
                Err(_) => visitor.visit_u128(number),
            },
            Number::LongSigned(number) => match (i64::try_from(number), u64::try_from(number)) {
                (Ok(short), _) => visitor.visit_i64(short),
                (_, Ok(short)) => visitor.visit_u64(short),
                _ => visitor.visit_i128(number),
            },
            Number::Short(number) => visitor.visit_f32(number),
            Number::Float(number) => visitor.visit_f64(number),
        }
    }
}

/// Writes integers only: no float is a key that was written as text.
impl std::fmt::Display for Number {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Number::Unsigned(number) => number.fmt(formatter),
            Number::Signed(number) => number.fmt(formatter),
            Number::LongUnsigned(number) => number.fmt(formatter),
            Number::LongSigned(number) => number.fmt(formatter),
            Number::Short(_) | Number::Float(_) => Ok(()),
        }
    }
}
