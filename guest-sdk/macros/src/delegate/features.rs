//! Checks for fields whose type probably needs a feature of the SDK. Their errors name the feature, whereas those of
//! serde and schemars advise deriving a trait on another crate's type.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{DeriveInput, Type};

use super::{for_each_fields, options, with_self_named};

/// Types of uuid, rust_decimal, chrono and jiff.
const TYPES: [&str; 13] = [
    "Uuid",
    "Decimal",
    "DateTime",
    "NaiveDate",
    "NaiveDateTime",
    "NaiveTime",
    "Date",
    "SignedDuration",
    "Span",
    "Time",
    "Timestamp",
    "Zoned",
    "ZonedDateTime",
];

/// Options under which a field's type still needs the derived trait. With any other, the type is not checked.
const HARMLESS: [&str; 8] = [
    "alias",
    "content",
    "default",
    "deny_unknown_fields",
    "rename",
    "rename_all",
    "skip_serializing_if",
    "tag",
];

/// Calls `check`, a function of the SDK's `features`, with what `checked` makes of each such type.
pub(super) fn checks(input: &DeriveInput, check: &TokenStream, checked: fn(&Type) -> Type) -> Option<TokenStream> {
    let mut input = with_self_named(input);
    let mut is_plain = input.generics.params.is_empty() && is_harmless(&input.attrs);
    if let syn::Data::Enum(data) = &input.data {
        is_plain &= data.variants.iter().all(|variant| is_harmless(&variant.attrs));
    }
    let mut types = Vec::new();
    for_each_fields(&mut input.data, |fields| {
        for field in fields {
            if is_harmless(&field.attrs) && names_known_type(field.ty.to_token_stream()) && !types.contains(&field.ty) {
                types.push(field.ty.clone());
            }
        }
    });
    let checks = types
        .iter()
        .map(checked)
        .map(|ty| quote_spanned!(ty.span()=> ::granary_sdk::__private::#check::<#ty>();));
    (is_plain && !types.is_empty()).then(|| quote!(const _: () = { #(#checks)* };))
}

fn is_harmless(attrs: &[syn::Attribute]) -> bool {
    let mut all = options(attrs, "serde").chain(options(attrs, "schemars"));
    all.all(|option| HARMLESS.iter().any(|name| option.path().is_ident(name)))
}

fn names_known_type(tokens: TokenStream) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => TYPES.iter().any(|name| ident == name),
        TokenTree::Group(group) => names_known_type(group.stream()),
        _ => false,
    })
}
