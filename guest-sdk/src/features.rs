//! Compiler errors that name the SDK feature which a field's type needs.
//!
//! The prelude's derives call these checks for fields whose type has a name such as `Uuid`. A type that has the derived
//! trait passes, wherever it comes from.

use schemars::JsonSchema;
use serde::Serialize;

macro_rules! check {
    ($check:ident, $name:ident, $bound:ident, $message:literal) => {
        #[diagnostic::on_unimplemented(
            message = $message,
            label = "a feature of granary-sdk may be missing",
            note = "for types of uuid, chrono, jiff 1 or rust_decimal, enable granary-sdk's feature `uuid`, `chrono`, \
             `jiff` or `decimal`",
            note = "in Cargo.toml: `granary-sdk = {{ ..., features = [\"uuid\"] }}`"
        )]
        pub trait $name {}

        #[diagnostic::do_not_recommend]
        impl<T: $bound + ?Sized> $name for T {}

        pub const fn $check<T: $name + ?Sized>() {}
    };
}

check!(
    has_schema,
    HasSchema,
    JsonSchema,
    "`{Self}` does not implement `JsonSchema`"
);
check!(
    is_serializable,
    Serializable,
    Serialize,
    "`{Self}` does not implement `Serialize`"
);

/// Carries the text for `Context::new_uuid` without its feature. Nothing implements this.
#[diagnostic::on_unimplemented(
    message = "`new_uuid` needs granary-sdk's feature `uuid`",
    label = "enable the feature in Cargo.toml, or use `new_id`, which returns a `String`"
)]
pub trait UuidFeature {}
