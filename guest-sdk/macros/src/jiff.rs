//! Replaces jiff's types with stand-ins wherever a schema is derived. The SDK's `jiff_schemas` explains why.
//!
//! A name only says where to look: the compiler decides whether the type is jiff's, and leaves any other as it is.

use quote::ToTokens;
use syn::spanned::Spanned;
use syn::visit_mut::{self, VisitMut};
use syn::{Field, Type, parse_quote, parse_quote_spanned};

pub(crate) const NAMES: [&str; 7] = [
    "Date",
    "DateTime",
    "SignedDuration",
    "Span",
    "Time",
    "Timestamp",
    "ZonedDateTime",
];

/// Returns the type whose schema describes `ty`.
pub(crate) fn described(ty: &Type) -> Type {
    let mut ty = ty.clone();
    if cfg!(feature = "jiff") {
        StandIns.visit_type_mut(&mut ty);
    }
    ty
}

/// Makes schemars' derive describe a field by [`described`].
pub(crate) fn describe_field(field: &mut Field) {
    let described = described(&field.ty);
    if described != field.ty {
        let described = described.to_token_stream().to_string();
        field.attrs.push(parse_quote!(#[schemars(with = #described)]));
    }
}

struct StandIns;

impl VisitMut for StandIns {
    fn visit_type_mut(&mut self, ty: &mut Type) {
        let Type::Path(path) = &*ty else {
            return visit_mut::visit_type_mut(self, ty);
        };
        let is_named = (path.path.segments.last()).is_some_and(|last| NAMES.iter().any(|name| last.ident == name));
        let is_plain = path.qself.is_none() && path.path.segments.iter().all(|part| part.arguments.is_none());
        if !is_named || !is_plain {
            return visit_mut::visit_type_mut(self, ty);
        }
        *ty = parse_quote_spanned!(ty.span()=> ::granary_sdk::__described!(#ty));
    }
}
