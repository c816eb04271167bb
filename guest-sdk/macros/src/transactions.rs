//! Reads `#[non_atomic]` and `#[serializable]`, which only appear in the description: the host applies them.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Error, Meta, Result};

use crate::options::Options;
use crate::signature::Method;

/// The names of the attributes, which are also their fields in the description.
pub(crate) const MARKS: [&str; 2] = ["non_atomic", "serializable"];

/// Applies a method's attributes, given in the order of [`MARKS`], once its role is known.
pub(crate) fn mark(mut method: Method, marks: [Option<Attribute>; 2], options: Option<&Options>) -> Result<Method> {
    for (mark, name) in marks.into_iter().zip(MARKS) {
        let Some(mark) = mark else { continue };
        let why = if !matches!(mark.meta, Meta::Path(_)) {
            "takes no options"
        } else if options.is_some_and(|options| options.edition < 3) {
            "requires edition 3: enable granary-sdk's feature `edition-3`, or write `#[grain(edition = 3)]`"
        } else if method.is_task() {
            "cannot be on a task, whose steps and calls each commit on their own"
        } else if method.indexes.is_some() {
            "cannot be on the `#[row]` method, which makes no calls and changes nothing"
        } else if method.transaction_mark.is_some() {
            "cannot be combined with `#[non_atomic]`, which runs the method without a transaction"
        } else if name == "serializable" && options.is_some_and(|options| options.stateless) {
            "cannot be used in a stateless type, which cannot store the outcome of a transaction"
        } else {
            method.transaction_mark = Some(name);
            continue;
        };
        return Err(Error::new_spanned(mark, format!("`#[{name}]` {why}")));
    }
    Ok(method)
}

/// The constant of `Grain`, unless it has its default.
pub(crate) fn constant(methods: &[Method]) -> Option<TokenStream> {
    let pairs = methods.iter().filter_map(|method| {
        let (cfgs, mark, name) = (&method.cfgs, method.transaction_mark?, method.name());
        Some(quote!(#(#cfgs)* (#mark, #name)))
    });
    let pairs: Vec<_> = pairs.collect();
    (!pairs.is_empty())
        .then(|| quote!(const TRANSACTION_MARKS: &'static [(&'static str, &'static str)] = &[#(#pairs),*];))
}
