//! Refuses NaN and infinity. JSON cannot represent them, and serde_json writes `null` instead.

use std::fmt;

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

/// Serializes a value, unless it contains a float that is not finite.
#[inline]
pub(crate) fn to_json<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    check_written(value, &json)?;
    Ok(json)
}

/// As [`to_json`], for a builder, which reports the reason only when it is used. `what` names the value.
pub(crate) fn to_json_or_reason<T: Serialize + ?Sized>(
    value: &T,
    what: fmt::Arguments<'_>,
) -> (Vec<u8>, Option<String>) {
    match to_json(value) {
        Ok(json) => (json, None),
        Err(error) => (
            Vec::new(),
            Some(format!("{what} cannot be serialized as JSON: {error}")),
        ),
    }
}

/// As [`check`]. Most values need no second pass, because their JSON has no `null`.
fn check_written<T: Serialize + ?Sized>(value: &T, json: &[u8]) -> Result<()> {
    match json.windows(4).any(|bytes| bytes == b"null") {
        true => check(value),
        false => Ok(()),
    }
}

/// Fails if the value contains a float that is not finite.
pub(crate) fn check<T: Serialize + ?Sized>(value: &T) -> Result<()> {
    value.serialize(Check)
}

/// A serializer that writes nothing.
struct Check;

macro_rules! accept {
    ($result:ty = $value:expr; $($method:ident($($param:ty),*),)+) => {$(
        fn $method(self, $(_: $param),*) -> Result<$result> {
            Ok($value)
        }
    )+};
}

macro_rules! descend {
    ($($method:ident($($param:ty),*),)+) => {$(
        fn $method<T: Serialize + ?Sized>(self, $(_: $param,)* value: &T) -> Result<()> {
            check(value)
        }
    )+};
}

macro_rules! compound {
    ($($name:ident { $($method:ident($($param:ty)?)),+ })+) => {$(
        impl ser::$name for Check {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $param,)? value: &T) -> Result<()> {
                check(value)
            })+

            fn end(self) -> Result<()> {
                Ok(())
            }
        }
    )+};
}

impl Serializer for Check {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, value: f32) -> Result<()> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<()> {
        // Fixed texts keep the code that formats floats out of the module.
        match value {
            _ if value.is_nan() => Err(Error::custom("JSON cannot represent NaN")),
            _ if value.is_infinite() => Err(Error::custom("JSON cannot represent infinity")),
            _ => Ok(()),
        }
    }

    accept! {
        () = ();
        serialize_bool(bool),
        serialize_i8(i8),
        serialize_i16(i16),
        serialize_i32(i32),
        serialize_i64(i64),
        serialize_i128(i128),
        serialize_u8(u8),
        serialize_u16(u16),
        serialize_u32(u32),
        serialize_u64(u64),
        serialize_u128(u128),
        serialize_char(char),
        serialize_str(&str),
        serialize_bytes(&[u8]),
        serialize_none(),
        serialize_unit(),
        serialize_unit_struct(&'static str),
        serialize_unit_variant(&'static str, u32, &'static str),
    }

    accept! {
        Self = Self;
        serialize_seq(Option<usize>),
        serialize_tuple(usize),
        serialize_tuple_struct(&'static str, usize),
        serialize_tuple_variant(&'static str, u32, &'static str, usize),
        serialize_map(Option<usize>),
        serialize_struct(&'static str, usize),
        serialize_struct_variant(&'static str, u32, &'static str, usize),
    }

    descend! {
        serialize_some(),
        serialize_newtype_struct(&'static str),
        serialize_newtype_variant(&'static str, u32, &'static str),
    }
}

compound! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeStructVariant { serialize_field(&'static str) }
}
