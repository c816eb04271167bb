//! Refuses NaN and infinity in edition 2. JSON cannot represent them, and serde_json writes `null` instead.

use std::fmt;

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

use crate::{Context, current_turn};

/// The edition that applies where no grain type is at hand.
pub(crate) const PROJECT_EDITION: u32 = if cfg!(feature = "edition-2") { 2 } else { 1 };

/// Serializes a value by the rules of an edition.
#[inline]
pub(crate) fn to_json<T: Serialize + ?Sized>(value: &T, edition: u32) -> Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    if edition >= 2 {
        check_written(value, &json)?;
    }
    Ok(json)
}

/// Why the value of a prepared call or request may not be sent. It is serialized before its sender is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Objection {
    pub(crate) why: String,
    /// For a float that is not finite, the edition of a sender that is no grain, such as a test. `None` if the value has
    /// no JSON at all.
    outside_edition: Option<u32>,
}

impl Objection {
    /// Serializes a value, which `what` names.
    pub(crate) fn to_json<T: Serialize + ?Sized>(
        value: &T,
        outside_edition: u32,
        what: fmt::Arguments<'_>,
    ) -> (Vec<u8>, Option<Self>) {
        let (json, error, outside_edition) = match serde_json::to_vec(value) {
            // Edition 1 serializes each value only once, which may be all that its `Serialize` allows.
            Ok(json) if outside_edition.max(current_turn::edition()) < 2 => return (json, None),
            Ok(json) => match check_written(value, &json) {
                Ok(()) => return (json, None),
                Err(error) => (json, error, Some(outside_edition)),
            },
            Err(error) => (Vec::new(), error, None),
        };
        let why = format!("{what} cannot be serialized as JSON: {error}");
        (json, Some(Self { why, outside_edition }))
    }

    /// Fails with the reason if the objection applies to this sender.
    pub(crate) fn raise(objection: Option<&Self>, ctx: &Context) -> std::result::Result<(), String> {
        let applying = objection.filter(|objection| match (objection.outside_edition, ctx.grain_type.get()) {
            (None, _) => true,
            (Some(_), Some(_)) => ctx.causes.is_started(),
            (Some(edition), None) => edition >= 2,
        });
        applying.map_or(Ok(()), |objection| Err(objection.why.clone()))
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
