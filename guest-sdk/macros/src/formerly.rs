//! Reads `#[formerly("old_name", ...)]`, and writes `Grain::FORMER_NAMES`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::punctuated::Punctuated;
use syn::{Attribute, Error, LitStr, Result, Token};

use crate::parse::Mistakes;
use crate::signature::Method;

const SYNTAX: &str = "list the method's former names as strings: `#[formerly(\"old_name\")]`";

/// Applies a method's `#[formerly]` attributes.
pub(crate) fn rename(mut method: Method, marks: &[Attribute]) -> Result<Method> {
    for mark in marks {
        let names = mark.parse_args_with(Punctuated::<LitStr, Token![,]>::parse_terminated);
        let names = names.ok().filter(|names| !names.is_empty());
        for name in names.ok_or_else(|| Error::new_spanned(mark, SYNTAX))? {
            let text = name.value();
            let is_allowed = |letter: char| letter.is_alphanumeric() || letter == '_';
            if !(1..=128).contains(&text.len()) || !text.chars().all(is_allowed) {
                let why = "a method's name must be 1 to 128 bytes of letters, digits and `_`";
                return Err(Error::new_spanned(name, why));
            }
            method.formerly.push(name);
        }
    }
    Ok(method)
}

/// Refuses a former name that would stand for two methods.
pub(crate) fn check(methods: &[Method], mistakes: &mut Mistakes) {
    let mut claimed: Vec<(String, &Method)> = Vec::new();
    for method in methods {
        // Of two methods under conditions, only one may be compiled.
        let coexists = |other: &Method| std::ptr::eq(method, other) || method.cfgs.is_empty() || other.cfgs.is_empty();
        for literal in &method.formerly {
            let name = literal.value();
            let rival = claimed.iter().find(|(taken, other)| *taken == name && coexists(other));
            let why = if methods.iter().any(|other| other.name() == name && coexists(other)) {
                format!("`{name}` is the name of a current method, so it cannot be a former name")
            } else if let Some((_, other)) = rival {
                format!("`{name}` is already a former name of `{}`", other.name())
            } else {
                claimed.push((name, method));
                continue;
            };
            mistakes.add(Error::new_spanned(literal, why));
        }
    }
}

/// The constant of `Grain`, unless it has its default.
pub(crate) fn constant(methods: &[Method]) -> Option<TokenStream> {
    let pairs = methods.iter().flat_map(|method| {
        let (cfgs, name) = (&method.cfgs, method.name());
        method
            .formerly
            .iter()
            .map(move |former| quote!(#(#cfgs)* (#former, #name)))
    });
    let pairs: Vec<_> = pairs.collect();
    (!pairs.is_empty()).then(|| quote!(const FORMER_NAMES: &'static [(&'static str, &'static str)] = &[#(#pairs),*];))
}
