//! Writes the typed client: one type that calls and waits, one that prepares calls.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Ident, parse_quote};

use crate::expand::typed;
use crate::parse::GrainBlock;
use crate::signature::{Method, plain};

/// The names of the client's and the prepared calls' type.
pub(crate) fn names(grain: &Ident) -> (Ident, Ident) {
    (format_ident!("{grain}Client"), format_ident!("{grain}Calls"))
}

pub(crate) fn expand(grain: &GrainBlock) -> TokenStream {
    let (client, calls) = names(&grain.ident);
    let home = home(grain);
    let client_doc = format!(
        "Calls one `{}` grain and waits for its reply; [`Context::grain`](::granary_sdk::Context::grain) returns it.",
        grain.name
    );
    let calls_doc = format!(
        "Prepares calls to one `{}` grain; [`Context::prepare`](::granary_sdk::Context::prepare) returns it.",
        grain.name
    );
    let call_methods = grain
        .callable()
        // An ordinary turn cannot wait for a task.
        .filter(|method| !method.is_task())
        .map(|method| call_method(method, &quote!(#home::#calls)));
    // The fields of a type with only HTTP handlers are never read.
    let unused = grain.callable().next().is_none() && !grain.methods.is_empty();
    let unused = unused.then(|| quote!(#[allow(dead_code, reason = "the type has no method to call")]));
    let prepare_methods = grain.callable().map(prepare_method);
    quote! {
        #unused
        mod #home {
            #[doc = #client_doc]
            #[derive(Debug, Clone)]
            pub struct #client<'c> {
                pub(super) ctx: &'c ::granary_sdk::Context,
                pub(super) calls: #calls,
            }

            #[doc = #calls_doc]
            #[derive(Debug, Clone)]
            pub struct #calls {
                pub(super) to: ::granary_sdk::__private::CallTo,
            }
        }

        #[allow(unused_imports, reason = "few name these types: `Context` makes them")]
        pub use #home::*;

        #[allow(clippy::too_many_arguments, reason = "as many as the grain's own methods take")]
        impl #home::#client<'_> {
            #(#call_methods)*
        }

        #[allow(clippy::too_many_arguments, reason = "as many as the grain's own methods take")]
        impl #home::#calls {
            #(#prepare_methods)*
        }
    }
}

/// The name of a module that only this block makes. So a second `#[grain]` block of the type gives one error, about two
/// implementations, and none for each name in both.
pub(crate) fn home(grain: &GrainBlock) -> Ident {
    let names: Vec<String> = grain.methods.iter().map(Method::name).collect();
    let name = format!(
        "__{}_{:08x}",
        plain(&grain.ident).to_lowercase(),
        hash(&names.join(","))
    );
    Ident::new(&name, grain.ident.span())
}

/// FNV-1a in 32 bits: the same in every build.
fn hash(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// Methods by value that every type has from the prelude's traits. A client's method of such a name with `&self` would
/// never be found.
const BY_VALUE: [&str; 2] = ["into", "try_into"];

pub(crate) fn receiver(method: &Method) -> TokenStream {
    if BY_VALUE.contains(&method.name().as_str()) {
        quote!(self)
    } else {
        quote!(&self)
    }
}

fn call_method(method: &Method, calls: &TokenStream) -> TokenStream {
    let Method {
        ident, attrs, value, ..
    } = method;
    let (error, place) = error(method);
    let result = quote_spanned!(place=> ::core::result::Result<#value, ::granary_sdk::CallError<#error>>);
    let params = params(method);
    let args = method.params.iter().map(|param| &param.ident);
    let receiver = receiver(method);
    let typed = quote_spanned!(place=> ::granary_sdk::__private::Typed::<::granary_sdk::Call<#value, #error>>::new());
    let to = if BY_VALUE.contains(&method.name().as_str()) {
        quote!(self.calls)
    } else {
        quote!(&self.calls)
    };
    quote! {
        #(#attrs)*
        ///
        /// # Errors
        /// [`CallError`](::granary_sdk::CallError) if the call fails or the method returns an error.
        #[allow(dead_code, deprecated, reason = "a crate need not call every method of its own grain")]
        pub fn #ident(#receiver, #(#params),*) -> #result {
            #[allow(unused_imports, reason = "only a mistake takes this")]
            use ::granary_sdk::__private::MistakenCall as _;
            #typed.run(self.ctx, #calls::#ident(#to, #(#args),*))
        }
    }
}

fn prepare_method(method: &Method) -> TokenStream {
    let Method {
        ident, attrs, value, ..
    } = method;
    let (error, place) = error(method);
    let call = quote_spanned!(place=> ::granary_sdk::Call<#value, #error>);
    let params = params(method);
    let receiver = receiver(method);
    let prepared = prepared(method, &quote!(&self.to));
    quote! {
        #(#attrs)*
        #[allow(dead_code, reason = "a crate need not call every method of its own grain")]
        pub fn #ident(#receiver, #(#params),*) -> #call {
            #[allow(unused_imports, reason = "only a mistake takes these")]
            use ::granary_sdk::__private::Mistaken as _;
            #prepared
        }
    }
}

/// The expression that prepares a call from the method's parameters. `to` is a `&CallTo`.
pub(crate) fn prepared(method: &Method, to: &TokenStream) -> TokenStream {
    let name = method.name();
    let args = method.params.iter().map(|param| &param.ident);
    let types = method.params.iter().map(|param| &param.ty);
    let (typed, args) = if method.params.is_empty() {
        // A unit is `null` in JSON.
        (typed(&parse_quote!([(); 0])), quote!(&[(); 0]))
    } else {
        (typed(&parse_quote!((#(#types,)*))), quote!(&(#(#args,)*)))
    };
    quote!(#typed.call(#to, #name, #args))
}

pub(crate) fn params(method: &Method) -> Vec<TokenStream> {
    let typed = method.params.iter().map(|param| {
        let (ident, ty) = (&param.ident, &param.ty);
        quote!(#ident: #ty)
    });
    typed.collect()
}

/// The error's type in `CallError::Guest`, and where the method names it. A mistake there is reported once, however
/// many types contain it.
pub(crate) fn error(method: &Method) -> (TokenStream, Span) {
    match &method.error {
        None => (quote!(::granary_sdk::AnyError), Span::call_site()),
        Some(error) => {
            let place = error.span();
            (
                quote_spanned!(place=> <#error as ::granary_sdk::MethodError>::Callee),
                place,
            )
        }
    }
}
