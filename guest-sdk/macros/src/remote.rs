//! Writes the typed methods that `granary-client` calls a grain with. A module does not contain them.
//!
//! The generated types are not re-exported and have no methods but the grain's own, so they collide with no user's name.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Ident, Type};

use crate::client;
use crate::effects::Access;
use crate::parse::GrainBlock;
use crate::rows::Index;
use crate::signature::{Method, Param, plain};

/// The associated type for the `Grain` implementation.
pub(crate) fn associated_type(grain: &GrainBlock) -> TokenStream {
    let (home, name) = names(grain);
    quote! {
        #[cfg(not(target_arch = "wasm32"))]
        type RemoteMethods<__Backend> = #home::#name<__Backend>;
    }
}

fn names(grain: &GrainBlock) -> (Ident, Ident) {
    let span = Span::call_site();
    (
        format_ident!("{}_remote", client::home(grain), span = span),
        format_ident!("{}Remote", grain.ident, span = span),
    )
}

/// The type that it names.
pub(crate) fn methods(grain: &GrainBlock) -> TokenStream {
    let (home, name) = names(grain);
    let public = grain.callable().filter(|method| method.access == Access::Public);
    let methods = public.map(method);
    quote! {
        #[cfg(not(target_arch = "wasm32"))]
        #[allow(dead_code, unnameable_types, reason = "only a client makes this type")]
        mod #home {
            /// Has the grain's public methods, as requests of a client.
            #[derive(Debug, Clone)]
            pub struct #name<B>(pub(super) B);

            impl<B> ::core::convert::From<B> for #name<B> {
                fn from(backend: B) -> Self {
                    Self(backend)
                }
            }
        }

        #[cfg(not(target_arch = "wasm32"))]
        #[allow(dead_code, clippy::too_many_arguments, reason = "mirrors the grain's own methods")]
        impl<__Backend: ::granary_sdk::remote::Backend> #home::#name<__Backend> {
            #(#methods)*
        }
    }
}

fn method(method: &Method) -> TokenStream {
    let Method {
        ident, attrs, value, ..
    } = method;
    let kind = match &method.read {
        _ if method.is_task() => quote!(::granary_sdk::remote::Task),
        Some(_) => quote!(::granary_sdk::remote::Read),
        None => quote!(::granary_sdk::remote::Write),
    };
    let (error, place) = client::error(method);
    let request = quote_spanned!(place=> __Backend::Request<#value, #error, #kind>);
    let (receiver, params) = (client::receiver(method), client::params(method));
    let call = client::prepared(method, &quote!(__Backend::target(&self.0)));
    let names = method.params.iter().map(Param::name);
    quote! {
        #(#attrs)*
        pub fn #ident(#receiver, #(#params),*) -> #request {
            #[allow(unused_imports, reason = "only a mistake takes this")]
            use ::granary_sdk::__private::Mistaken as _;
            __Backend::request(&self.0, #call, &[#(#names),*])
        }
    }
}

/// `cfgs` are those of the row method.
pub(crate) fn indexes(grain: &GrainBlock, cfgs: &[syn::Attribute], indexes: &[Index], row: &Type) -> TokenStream {
    let (ident, grain_type, span) = (&grain.ident, &grain.name, Span::call_site());
    let home = format_ident!("{}_remote_rows", client::home(grain), span = span);
    let name = format_ident!("{ident}RemoteIndexes", span = span);
    let lookups = indexes.iter().map(|index| {
        let (ident, name, doc) = (&index.name, plain(&index.name), crate::rows::lookup_doc(index));
        quote! {
            #[doc = #doc]
            pub fn #ident(self) -> __Finder::Lookup<#row> {
                __Finder::lookup(self.0, #grain_type, #name)
            }
        }
    });
    let cfgs = quote!(#(#cfgs)* #[cfg(not(target_arch = "wasm32"))]);
    quote! {
        #cfgs
        #[allow(dead_code, unnameable_types, reason = "only a client makes this type")]
        mod #home {
            /// Has the grain type's indexes, as lookups of a client.
            #[derive(Debug, Clone)]
            pub struct #name<F>(pub(super) F);
        }

        #cfgs
        #[allow(dead_code, reason = "a crate need not use every index of its own grain")]
        impl<__Finder: ::granary_sdk::remote::Finder> #home::#name<__Finder> {
            #(#lookups)*
        }

        #cfgs
        #[automatically_derived]
        impl ::granary_sdk::remote::RemoteIndexes for #ident {
            type Indexes<__Finder> = #home::#name<__Finder>;

            fn indexes<__Finder>(finder: __Finder) -> #home::#name<__Finder> {
                #home::#name(finder)
            }
        }
    }
}
