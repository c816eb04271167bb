//! Lists the fields that serde writes under another name. `#[row]` names Rust fields, and cannot see their attributes.

use proc_macro2::TokenStream;
use quote::quote;
use syn::punctuated::Punctuated;
use syn::{Attribute, Data, DeriveInput, Expr, Lit, Meta, MetaNameValue, Token};

use super::options;
use crate::signature::plain;

/// An inherent constant, which wins over the empty one of the SDK's `NotRenamed`.
pub(super) fn constant(input: &DeriveInput) -> Option<TokenStream> {
    let Data::Struct(data) = &input.data else { return None };
    let rule = serialized(&input.attrs, "rename_all");
    let pairs = data.fields.iter().filter_map(|field| {
        let own = plain(field.ident.as_ref()?);
        let json = serialized(&field.attrs, "rename").or_else(|| Some(apply(rule.as_ref()?, &own)))?;
        (json != own).then(|| quote!((#own, #json)))
    });
    let pairs: Vec<_> = pairs.collect();
    (!pairs.is_empty()).then(|| {
        quote! {
            #[doc(hidden)]
            pub const GRANARY_RENAMED: &'static [(&'static str, &'static str)] = &[#(#pairs),*];
        }
    })
}

/// The text of `option = "text"` or `option(serialize = "text")`.
fn serialized(attrs: &[Attribute], option: &str) -> Option<String> {
    let mut metas = options(attrs, "serde").filter(|meta| meta.path().is_ident(option));
    let pair = metas.find_map(|meta| match meta {
        Meta::NameValue(pair) => Some(pair),
        Meta::List(list) => {
            let pairs = list.parse_args_with(Punctuated::<MetaNameValue, Token![,]>::parse_terminated);
            pairs.ok()?.into_iter().find(|pair| pair.path.is_ident("serialize"))
        }
        Meta::Path(_) => None,
    })?;
    match pair.value {
        Expr::Lit(syn::ExprLit {
            lit: Lit::Str(text), ..
        }) => Some(text.value()),
        _ => None,
    }
}

/// serde's rules for the names of fields.
fn apply(rule: &str, field: &str) -> String {
    let with_first = |word: &str, change: fn(&char) -> char| -> String {
        let mut letters = word.chars();
        letters.next().iter().map(change).chain(letters).collect()
    };
    let words = field.split('_');
    let pascal: String = words.map(|word| with_first(word, char::to_ascii_uppercase)).collect();
    match rule {
        "UPPERCASE" | "SCREAMING_SNAKE_CASE" => field.to_ascii_uppercase(),
        "PascalCase" => pascal,
        "camelCase" => with_first(&pascal, char::to_ascii_lowercase),
        "kebab-case" => field.replace('_', "-"),
        "SCREAMING-KEBAB-CASE" => field.to_ascii_uppercase().replace('_', "-"),
        _ => field.to_owned(),
    }
}
