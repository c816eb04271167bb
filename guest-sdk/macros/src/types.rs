//! Looks at types as they are written: whether values of them can travel, and what a few of them are called.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::{Error, GenericArgument, Ident, PathArguments, Result, Token, Type};

/// The type without `Self`, which means another type in the client. Fails if the type borrows or can't be named.
pub(crate) fn owned(ty: &Type, grain: &Ident, what: &str) -> Result<Type> {
    match obstacle(ty) {
        None => Ok(with_self_named(ty, grain)),
        Some(Obstacle::Borrows(place)) => Err(Error::new_spanned(
            place,
            format!(
                "{what} must be owned, because it is serialized: use `String` instead of `&str`, `Vec<T>` \
             instead of `&[T]`"
            ),
        )),
        Some(Obstacle::HasNoName(place)) => Err(Error::new_spanned(
            place,
            format!(
                "{what} must have a concrete type, because it is serialized: use `String` instead of `impl \
                 Into<String>` or `Box<dyn Error>`, `Vec<T>` instead of an iterator"
            ),
        )),
    }
}

/// Whether a type borrows nothing and can be named.
pub(crate) fn is_owned(ty: &Type) -> bool {
    obstacle(ty).is_none()
}

/// Why values of a type can't travel, with the part of the type that is in the way.
enum Obstacle<'a> {
    Borrows(&'a Type),
    HasNoName(&'a Type),
}

/// The first obstacle in a type, however deep inside.
fn obstacle(ty: &Type) -> Option<Obstacle<'_>> {
    match bare(ty) {
        Type::Reference(_) => Some(Obstacle::Borrows(ty)),
        Type::ImplTrait(_) | Type::TraitObject(_) | Type::Infer(_) => Some(Obstacle::HasNoName(ty)),
        Type::Array(array) => obstacle(&array.elem),
        Type::Slice(slice) => obstacle(&slice.elem),
        Type::Tuple(tuple) => tuple.elems.iter().find_map(obstacle),
        Type::Path(path) => path.path.segments.iter().find_map(|segment| {
            arguments(&segment.arguments).find_map(|argument| match argument {
                GenericArgument::Type(ty) => obstacle(ty),
                GenericArgument::Lifetime(lifetime) if lifetime.ident != "static" => Some(Obstacle::Borrows(ty)),
                _ => None,
            })
        }),
        _ => None,
    }
}

fn arguments(of: &PathArguments) -> impl Iterator<Item = &GenericArgument> {
    let arguments: Option<&Punctuated<GenericArgument, Token![,]>> = match of {
        PathArguments::AngleBracketed(arguments) => Some(&arguments.args),
        _ => None,
    };
    arguments.into_iter().flatten()
}

/// The type of a method's own error: owned, or the one reference that lives for ever.
pub(crate) fn error(ty: &Type, grain: &Ident) -> Result<Type> {
    let is_text = |ty: &Type| is_named(ty, "str");
    match bare(ty) {
        Type::Reference(reference) if is_text(&reference.elem) => match &reference.lifetime {
            Some(lifetime) if lifetime.ident == "static" => Ok(ty.clone()),
            _ => Err(Error::new_spanned(
                ty,
                "a method's error cannot borrow, because it is serialized: use `String` or `&'static str`",
            )),
        },
        other => owned(other, grain, "a method's error"),
    }
}

fn with_self_named(ty: &Type, grain: &Ident) -> Type {
    let tokens = name_self(ty.to_token_stream(), &grain.to_token_stream());
    // A type with another name in the place of `Self` stays a type.
    syn::parse2(tokens).unwrap_or_else(|_| ty.clone())
}

/// Puts the type's own name in the place of `Self`.
pub(crate) fn name_self(tokens: TokenStream, own: &TokenStream) -> TokenStream {
    let named = tokens.into_iter().map(|token| match token {
        TokenTree::Ident(ident) if ident == "Self" => {
            let placed = own.clone().into_iter().map(|mut token| {
                token.set_span(ident.span());
                token
            });
            placed.collect()
        }
        TokenTree::Group(group) => {
            let mut named = Group::new(group.delimiter(), name_self(group.stream(), own));
            named.set_span(group.span());
            TokenTree::Group(named).into()
        }
        other => TokenStream::from(other),
    });
    named.collect()
}

/// The type without the group that a `macro_rules!` makes of a `$name:ty`, and without parentheses around it.
pub(crate) fn bare(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => bare(&group.elem),
        Type::Paren(paren) => bare(&paren.elem),
        other => other,
    }
}

/// Whether the type is `&Context`.
pub(crate) fn is_context(ty: &Type) -> bool {
    matches!(bare(ty), Type::Reference(reference) if reference.mutability.is_none() && is_named(&reference.elem, "Context"))
}

/// Whether the type is `Context`, or a reference to it of whatever kind.
pub(crate) fn speaks_of_context(ty: &Type) -> bool {
    match bare(ty) {
        Type::Reference(reference) => is_named(&reference.elem, "Context"),
        other => is_named(other, "Context"),
    }
}

/// Whether the type's path ends with this name.
pub(crate) fn is_named(ty: &Type, name: &str) -> bool {
    matches!(bare(ty), Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == name))
}

/// The type arguments if the type's path ends with `Result`.
pub(crate) fn result_parts(ty: &Type) -> Option<impl Iterator<Item = &Type>> {
    let Type::Path(path) = bare(ty) else {
        return None;
    };
    let last = path.path.segments.last().filter(|last| last.ident == "Result")?;
    Some(arguments(&last.arguments).filter_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    }))
}
