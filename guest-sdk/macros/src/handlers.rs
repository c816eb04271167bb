//! Reads `#[http]`, and writes the conversions between a handler's types and those that travel as JSON.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Error, Meta, Result, parse_quote_spanned};

use crate::effects::Access;
use crate::signature::Method;
use crate::types::is_named;

/// Applies a method's `#[http]` attribute, after all others.
pub(crate) fn mark(mut method: Method, mark: Option<Attribute>) -> Result<Method> {
    let Some(mark) = mark else { return Ok(method) };
    let why = if !cfg!(feature = "http") {
        "`#[http]` requires granary-sdk's feature `http`: add it in Cargo.toml"
    } else if !matches!(mark.meta, Meta::Path(_)) {
        "this attribute takes no options: `granary mount` gives a handler its path"
    } else if method.access != Access::Public || (method.task_role.is_some() && !method.is_task()) {
        "an HTTP handler cannot be internal, a hook or a signal"
    } else if method.params.len() != 1 || !is_named(&method.value, "Response") {
        "an HTTP handler takes `request: Request` and returns `Response` or `Result<Response, E>`, both from \
         `granary_sdk::handlers`"
    } else {
        let request = &mut method.params[0].ty;
        *request = parse_quote_spanned!(request.span()=> ::granary_sdk::__private::WireRequest);
        method.value = parse_quote_spanned!(method.value.span()=> ::granary_sdk::__private::WireResponse);
        method.is_handler = true;
        return Ok(method);
    };
    Err(Error::new_spanned(mark, why))
}

/// The constant of `Grain`, unless it has its default.
pub(crate) fn constant(methods: &[Method]) -> Option<TokenStream> {
    let names = methods.iter().filter(|method| method.is_handler).map(|method| {
        let (cfgs, name) = (&method.cfgs, method.name());
        quote!(#(#cfgs)* #name)
    });
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then(|| quote!(const HANDLERS: &'static [&'static str] = &[#(#names),*];))
}

/// What follows the expression for a method's decoded argument.
pub(crate) fn request(method: &Method) -> Option<TokenStream> {
    let param = method.params.first().filter(|_| method.is_handler)?;
    Some(quote_spanned!(param.ty.span()=> .decode()?))
}

/// What `call` returns, as a value that can be encoded.
pub(crate) fn response(method: &Method, call: &TokenStream) -> TokenStream {
    let wire = &method.value;
    match (method.is_handler, &method.error) {
        (false, _) => call.clone(),
        (true, None) => quote!(#wire::encode::<Self, _>(#call)),
        (true, Some(_)) => quote!(::core::result::Result::map(#call, #wire::encode::<Self, _>)),
    }
}
