//! Reads `#[internal]`, and writes the typed methods behind `ctx.send`, `ctx.schedule` and `upload_url`.
//!
//! The generated types are not re-exported and have no methods but the grain's own, so they collide with no user's name.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::{Attribute, DataEnum, DeriveInput, Error, Ident, Meta, Result, Type, parse_quote};

use crate::client;
use crate::expand::typed;
use crate::parse::GrainBlock;
use crate::signature::Method;
use crate::types::is_named;

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Public,
    /// `#[internal]`: grains and schedules.
    Internal,
}

/// Applies a method's `#[internal]` attribute.
pub(crate) fn restrict(mut method: Method, internal: Option<Attribute>) -> Result<Method> {
    let Some(mark) = internal else { return Ok(method) };
    if !matches!(mark.meta, Meta::Path(_)) {
        return Err(Error::new_spanned(mark, "this attribute takes no options"));
    }
    method.access = Access::Internal;
    Ok(method)
}

/// The associated types for the `Grain` implementation.
pub(crate) fn associated_types(grain: &GrainBlock) -> TokenStream {
    let (home, messages, uploads) = names(grain);
    quote! {
        type MessageMethods<__Sink> = #home::#messages<__Sink>;
        type UploadMethods<__Sink> = #home::#uploads<__Sink>;
    }
}

/// The types that those name.
pub(crate) fn expand(grain: &GrainBlock) -> TokenStream {
    let (home, messages, uploads) = names(grain);
    let writes = grain.callable().filter(|method| method.read.is_none());
    let message_methods = writes.map(effect_method);
    let upload_methods = upload_methods(grain, &quote!(#home::#uploads));
    let types = [
        (&messages, "Has the grain's methods, except for reads."),
        (&uploads, "Has the grain's methods that can complete an upload."),
    ];
    let types = types.map(|(name, doc)| {
        quote! {
            #[doc = #doc]
            #[derive(Debug, Clone)]
            #[must_use = "nothing happens until one of the grain's methods is called on this"]
            pub struct #name<S>(pub(super) S);

            impl<S> ::core::convert::From<S> for #name<S> {
                fn from(sink: S) -> Self {
                    Self(sink)
                }
            }
        }
    });
    quote! {
        #[allow(dead_code, unnameable_types, reason = "only `Context` makes these types, and only if a crate asks")]
        mod #home {
            #(#types)*
        }

        #[allow(dead_code, clippy::too_many_arguments, reason = "mirrors the grain's own methods")]
        impl<__Sink: ::granary_sdk::__private::Sink> #home::#messages<__Sink> {
            #(#message_methods)*
        }

        #upload_methods
    }
}

/// The methods behind `upload_url`: one for each writing method whose only parameter is a `BlobInfo`.
fn upload_methods(grain: &GrainBlock, uploads: &TokenStream) -> Option<TokenStream> {
    let completes_upload = |method: &&Method| {
        let takes_info = matches!(&method.params[..], [param] if is_named(&param.ty, "BlobInfo"));
        takes_info && method.read.is_none() && method.task_role.is_none()
    };
    let methods = Vec::from_iter(grain.callable().filter(completes_upload).map(|method| {
        let (Method { ident, attrs, .. }, name, receiver) = (method, method.name(), client::receiver(method));
        quote! {
            #(#attrs)*
            pub fn #ident(#receiver)
                -> ::core::result::Result<::std::string::String, ::granary_sdk::effects::EffectError>
            {
                self.0.create(#name)
            }
        }
    }));
    (!methods.is_empty()).then(|| {
        quote! {
            #[allow(dead_code, reason = "mirrors the grain's own methods")]
            impl #uploads<::granary_sdk::blobs::NewUpload<'_>> {
                #(#methods)*
            }
        }
    })
}

/// Lets `?` put an `EffectError` or a `WaitError` into the `#[from]` variant for failed calls, unless it has a variant
/// of its own.
pub(crate) fn from_sdk_errors(input: &DeriveInput, data: &DataEnum, variant: &Ident) -> TokenStream {
    let ident = &input.ident;
    let (impl_generics, ty_generics, where_clause) = input.generics.split_for_impl();
    let errors = [
        ("EffectError", quote!(::granary_sdk::effects::EffectError)),
        ("WaitError", quote!(::granary_sdk::tasks::WaitError)),
    ];
    let fields = || data.variants.iter().flat_map(|variant| &variant.fields);
    let without_variant = errors
        .iter()
        .filter(|(name, _)| !fields().any(|field| is_named(&field.ty, name)));
    let froms = without_variant.map(|(_, error)| {
        quote! {
            #[automatically_derived]
            impl #impl_generics ::core::convert::From<#error> for #ident #ty_generics #where_clause {
                fn from(refusal: #error) -> Self {
                    Self::#variant(::core::convert::From::from(refusal))
                }
            }
        }
    });
    froms.collect()
}

fn names(grain: &GrainBlock) -> (Ident, Ident, Ident) {
    let ident = &grain.ident;
    let span = Span::call_site();
    (
        format_ident!("{}_effects", client::home(grain), span = span),
        format_ident!("{ident}Messages", span = span),
        format_ident!("{ident}Uploads", span = span),
    )
}

fn effect_method(method: &Method) -> TokenStream {
    let Method { ident, attrs, .. } = method;
    let name = method.name();
    let params = &method.params;
    let args: Vec<&Ident> = params.iter().map(|param| &param.ident).collect();
    let types: Vec<&Type> = params.iter().map(|param| &param.ty).collect();
    let (typed, tuple) = if params.is_empty() {
        // A unit is `null` in JSON.
        (typed(&parse_quote!([(); 0])), quote!(&[(); 0]))
    } else {
        (typed(&parse_quote!((#(#types,)*))), quote!(&(#(#args,)*)))
    };
    let receiver = client::receiver(method);
    quote! {
        #(#attrs)*
        pub fn #ident(#receiver, #(#args: #types),*)
            -> ::core::result::Result<(), ::granary_sdk::effects::EffectError>
        {
            #[allow(unused_imports, reason = "only a mistake takes this")]
            use ::granary_sdk::__private::Mistaken as _;
            __Sink::record(&self.0, #typed.call(__Sink::target(&self.0), #name, #tuple))
        }
    }
}
