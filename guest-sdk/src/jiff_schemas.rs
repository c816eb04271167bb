//! Schemas for the types of jiff 1, which neither jiff nor schemars provides.
//!
//! This crate may not implement `JsonSchema` for another crate's type. So wherever the macros need the schema of a type
//! with one of jiff's names, they ask for that of `__described!(T)`: [`Described<T>`] if it is jiff's, and otherwise `T`.

use std::borrow::Cow;
use std::marker::PhantomData;

use jiff::civil::{Date, DateTime, Time};
use jiff::{SignedDuration, Span, Timestamp, ZonedDateTime};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// The type whose schema describes `$ty`.
#[doc(hidden)]
#[macro_export]
macro_rules! __described {
    ($ty:ty) => {
        <$crate::__private::Probe<$ty> as $crate::__private::StandIn<
            {
                #[allow(unused_imports, reason = "jiff's types have a constant of their own")]
                use $crate::__private::NotOfJiff as _;
                $crate::__private::Probe::<$ty>::IS_OF_JIFF
            },
        >>::Type
    };
}

/// One of jiff's types, with a schema. It has the traits that a map needs of its keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Described<T>(T);

/// Tells whether `T` is jiff's: an inherent constant takes precedence over that of [`NotOfJiff`].
#[derive(Debug)]
pub struct Probe<T>(PhantomData<T>);

pub trait NotOfJiff {
    const IS_OF_JIFF: bool = false;
}

impl<T> NotOfJiff for Probe<T> {}

pub trait StandIn<const IS_OF_JIFF: bool> {
    type Type;
}

impl<T> StandIn<false> for Probe<T> {
    type Type = T;
}

impl<T> StandIn<true> for Probe<T> {
    type Type = Described<T>;
}

macro_rules! formats {
    ($($ty:ident: $format:literal,)+) => {$(
        impl Probe<$ty> {
            pub const IS_OF_JIFF: bool = true;
        }

        impl JsonSchema for Described<$ty> {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($ty).into()
            }

            fn schema_id() -> Cow<'static, str> {
                concat!("jiff::", stringify!($ty)).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "format": $format })
            }
        }
    )+};
}

// The formats that schemars gives to jiff 0.2, so that moving to jiff 1 changes no deployed API.
formats! {
    Date: "date",
    DateTime: "partial-date-time",
    SignedDuration: "duration",
    Span: "duration",
    Time: "partial-time",
    Timestamp: "date-time",
    ZonedDateTime: "zoned-date-time",
}
