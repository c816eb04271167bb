//! Reads `#[non_atomic]` and `#[serializable]`, which only appear in the description: the host applies them.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{Attribute, Error, ImplItem, ItemImpl, Meta, Result};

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

/// Refuses `self.method(..)` unless the caller has that method's mark too. The host only sees the caller's.
pub(crate) fn check_calls(block: &ItemImpl, methods: &[Method]) -> Result<()> {
    let mark_of = |name: &Ident| methods.iter().find(|it| it.ident == *name)?.transaction_mark;
    if methods.iter().all(|method| method.transaction_mark.is_none()) {
        return Ok(());
    }
    for item in &block.items {
        let ImplItem::Fn(function) = item else { continue };
        for callee in own_calls(function.block.to_token_stream()) {
            if let Some(mark) = mark_of(&callee).filter(|mark| mark_of(&function.sig.ident) != Some(mark)) {
                let why = format!(
                    "`#[{mark}]` has no effect on a call through `self`: mark the calling method too, or move the \
                     shared code into a function without the mark"
                );
                return Err(Error::new_spanned(callee, why));
            }
        }
    }
    Ok(())
}

/// The names in `self.name(..)`. It reads tokens, and so also finds those within macros.
fn own_calls(code: TokenStream) -> Vec<Ident> {
    let (tokens, mut names) = (Vec::from_iter(code), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        if let [
            ..,
            TokenTree::Ident(receiver),
            TokenTree::Punct(dot),
            TokenTree::Ident(name),
        ] = &tokens[..at]
            && receiver == "self"
            && dot.as_char() == '.'
            && group.delimiter() == Delimiter::Parenthesis
        {
            names.push(name.clone());
        }
        names.extend(own_calls(group.stream()));
    }
    names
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
