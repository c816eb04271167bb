//! serde's and schemars' derives, for crates that depend on `granary-sdk` alone.
//!
//! serde's and schemars' derives name their crate by its own name, unless an attribute on the type says otherwise. A
//! guest need not have that crate among its dependencies. A derive can't add an attribute to its type, so this one
//! makes a copy of the type that has it. The copy reads and writes the original (serde's *remote* rule), which gets its
//! trait by the copy. Everything that serde's attributes mean stays serde's work.
//!
//! A type with a `remote` of its own is such a copy already, of another crate's type: see `remote`.
//!
//! Type parameters get the trait as a bound, each of them. A type that wants other bounds takes serde's own derive.

mod features;
mod readable;
mod remote;
mod renamed;

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{
    Attribute, Data, DeriveInput, Fields, Generics, Lifetime, Member, Meta, Path, Token, parse_quote,
    punctuated::Punctuated,
};

use crate::docs;
use crate::jiff;
use crate::signature::plain;
use crate::types::name_self;

pub(crate) fn derive(item: TokenStream, write: fn(&DeriveInput) -> TokenStream) -> TokenStream {
    match syn::parse2(item) {
        Ok(input) => write(&input),
        Err(error) => error.into_compile_error(),
    }
}

pub(crate) fn serialize(input: &DeriveInput) -> TokenStream {
    let copy = serde_copy(input, &parse_quote!(::granary_sdk::serde::Serialize));
    let bound = parse_quote!(::granary_sdk::serde::Serialize);
    let generics = bounded(&input.generics, &bound);
    let (impl_generics, _, where_clause) = generics.split_for_impl();
    let (_, ty_generics, _) = input.generics.split_for_impl();
    let turbofish = ty_generics.as_turbofish();
    let (ident, copy_ident) = (&input.ident, &copy.ident);
    let underived = underived(input);
    let doc = docs::text(&input.attrs);
    let features = features::checks(input, &quote!(is_serializable), Clone::clone);
    let renamed = renamed::constant(input);
    let implementation = match remote::of(input) {
        Some(remote) => remote::serialize(input, copy_ident, &remote, &generics),
        None => quote! {
            #[automatically_derived]
            impl #impl_generics ::granary_sdk::serde::Serialize for #ident #ty_generics #where_clause {
                fn serialize<__S: ::granary_sdk::serde::Serializer>(
                    &self,
                    serializer: __S,
                ) -> ::core::result::Result<__S::Ok, __S::Error> {
                    #underived
                    #copy_ident #turbofish::serialize(self, serializer)
                }
            }
        },
    };
    quote! {
        #[doc(hidden)]
        #[allow(
            dead_code, deprecated, non_camel_case_types, non_local_definitions, clippy::all, clippy::pedantic,
            reason = "a copy for serde's derive"
        )]
        const _: () = {
            #features
            #copy
            #implementation

            #[automatically_derived]
            impl #impl_generics #ident #ty_generics #where_clause {
                // `#[grain]` on an `impl` block cannot see the doc comment on the type.
                #[doc(hidden)]
                pub const GRANARY_DOC: &'static str = #doc;
                #renamed
            }
        };
    }
}

pub(crate) fn deserialize(input: &DeriveInput) -> TokenStream {
    let mut copy = serde_copy(input, &parse_quote!(::granary_sdk::serde::Deserialize));
    let readable = readable::check(input, &mut copy);
    let default = default_of_copy(input, &copy);
    let de = Lifetime::new("'de", proc_macro2::Span::call_site());
    let mut generics = bounded(&input.generics, &parse_quote!(::granary_sdk::serde::Deserialize<#de>));
    let lifetimes: Vec<Lifetime> = input.generics.lifetimes().map(|param| param.lifetime.clone()).collect();
    generics.params.insert(0, parse_quote!(#de #(: #lifetimes +)*));
    let (impl_generics, _, where_clause) = generics.split_for_impl();
    let (_, ty_generics, _) = input.generics.split_for_impl();
    let turbofish = ty_generics.as_turbofish();
    let (ident, copy_ident) = (&input.ident, &copy.ident);
    let underived = underived(input);
    let implementation = match remote::of(input) {
        Some(remote) => remote::deserialize(input, copy_ident, &remote, &generics),
        None => quote! {
            #[automatically_derived]
            impl #impl_generics ::granary_sdk::serde::Deserialize<#de> for #ident #ty_generics #where_clause {
                fn deserialize<__D: ::granary_sdk::serde::Deserializer<#de>>(
                    deserializer: __D,
                ) -> ::core::result::Result<Self, __D::Error> {
                    #underived
                    #copy_ident #turbofish::deserialize(deserializer)
                }
            }
        },
    };
    quote! {
        #[doc(hidden)]
        #[allow(
            dead_code, deprecated, non_camel_case_types, non_local_definitions, clippy::all, clippy::pedantic,
            reason = "a copy for serde's derive"
        )]
        const _: () = {
            #copy
            #default
            #readable
            #implementation
        };
    }
}

pub(crate) fn json_schema(input: &DeriveInput) -> TokenStream {
    let mut copy = copy(input, &["serde", "schemars", "doc"]);
    describe_jiff_fields(&mut copy);
    let renamed = has(input, "schemars", "rename") || has(input, "serde", "rename");
    let name = (!renamed).then(|| plain(&input.ident));
    let name = name.iter();
    copy.attrs.insert(
        0,
        parse_quote!(#[schemars(crate = "::granary_sdk::schemars" #(, rename = #name)*)]),
    );
    copy.attrs
        .insert(0, parse_quote!(#[derive(::granary_sdk::schemars::JsonSchema)]));
    let default = default_of_copy(input, &copy);
    let features = features::checks(input, &quote!(has_schema), jiff::described);
    let generics = bounded(&input.generics, &parse_quote!(::granary_sdk::schemars::JsonSchema));
    let (impl_generics, _, where_clause) = generics.split_for_impl();
    let (_, ty_generics, _) = input.generics.split_for_impl();
    let (ident, copy_ident) = (&input.ident, &copy.ident);
    quote! {
        #[doc(hidden)]
        #[allow(
            dead_code, deprecated, non_camel_case_types, non_local_definitions, clippy::all, clippy::pedantic,
            reason = "a copy for schemars' derive"
        )]
        const _: () = {
            #features
            #copy
            #default

            #[automatically_derived]
            impl #impl_generics ::granary_sdk::schemars::JsonSchema for #ident #ty_generics #where_clause {
                fn schema_name() -> ::std::borrow::Cow<'static, str> {
                    <#copy_ident #ty_generics as ::granary_sdk::schemars::JsonSchema>::schema_name()
                }

                fn schema_id() -> ::std::borrow::Cow<'static, str> {
                    <#copy_ident #ty_generics as ::granary_sdk::schemars::JsonSchema>::schema_id()
                }

                fn inline_schema() -> bool {
                    <#copy_ident #ty_generics as ::granary_sdk::schemars::JsonSchema>::inline_schema()
                }

                fn json_schema(
                    generator: &mut ::granary_sdk::schemars::SchemaGenerator,
                ) -> ::granary_sdk::schemars::Schema {
                    <#copy_ident #ty_generics as ::granary_sdk::schemars::JsonSchema>::json_schema(generator)
                }
            }
        };
    }
}

/// Leaves alone a field that says how it is described, and a type with a parameter that is named like one of jiff's.
fn describe_jiff_fields(copy: &mut DeriveInput) {
    let parameters = Vec::from_iter(copy.generics.type_params().map(|param| param.ident.to_string()));
    let has_namesake = parameters.iter().any(|name| jiff::NAMES.contains(&name.as_str()));
    for_each_fields(&mut copy.data, |fields| {
        for field in fields.iter_mut().filter(|_| !has_namesake) {
            let is_described = (options(&field.attrs, "serde").chain(options(&field.attrs, "schemars")))
                .any(|option| option.path().is_ident("with") || option.path().is_ident("schema_with"));
            if !is_described {
                jiff::describe_field(field);
            }
        }
    });
}

/// Gives the copy functions for the case that serde's derive has refused it and made none. Its refusal is then the only
/// error. A copy with type parameters may lack them for another reason, which has to stay an error.
fn underived(input: &DeriveInput) -> Option<TokenStream> {
    input.generics.params.is_empty().then(|| {
        quote! {
            #[allow(unused_imports, reason = "only a mistake takes this")]
            use ::granary_sdk::__private::Underived as _;
        }
    })
}

/// The copy that serde's derive reads and writes the original by.
fn serde_copy(input: &DeriveInput, derive: &Path) -> DeriveInput {
    let mut copy = copy(input, &["serde"]);
    let original = remote::of(input).is_none().then(|| input.ident.to_string());
    let original = original.iter();
    // Internally tagged structs write their name.
    let name = (!has(input, "serde", "rename")).then(|| plain(&input.ident));
    let name = name.iter();
    copy.attrs.insert(
        0,
        parse_quote!(#[serde(crate = "::granary_sdk::serde" #(, remote = #original)* #(, rename = #name)*)]),
    );
    copy.attrs.insert(0, parse_quote!(#[derive(#derive)]));
    copy
}

/// The type under another name, with only the attributes that the derive understands.
fn copy(input: &DeriveInput, keep: &[&str]) -> DeriveInput {
    let mut copy = with_self_named(input);
    // serde's own names, of which there are many, are two underscores and a word: `__Field`.
    copy.ident = format_ident!("__GranaryCopyOf{}", input.ident);
    copy.vis = syn::Visibility::Inherited;
    let retain = |attrs: &mut Vec<Attribute>| {
        attrs.retain(|attr| keep.iter().any(|name| attr.path().is_ident(name)));
    };
    retain(&mut copy.attrs);
    for_each_fields(&mut copy.data, |fields| {
        for field in fields {
            retain(&mut field.attrs);
        }
    });
    if let Data::Enum(data) = &mut copy.data {
        for variant in &mut data.variants {
            retain(&mut variant.attrs);
            // Nobody looks at a copy's memory, and without the original's `repr` not every number is allowed.
            variant.discriminant = None;
        }
    }
    copy
}

/// The type without `Self`, which would mean the copy in the copy.
fn with_self_named(input: &DeriveInput) -> DeriveInput {
    let ident = &input.ident;
    let (_, ty_generics, _) = input.generics.split_for_impl();
    let turbofish = ty_generics.as_turbofish();
    let named = name_self(input.to_token_stream(), &quote!(#ident #turbofish));
    // A type with another name in the place of `Self` stays a type.
    syn::parse2(named).unwrap_or_else(|_| input.clone())
}

fn for_each_fields(data: &mut Data, mut visit: impl FnMut(&mut Fields)) {
    match data {
        Data::Struct(data) => visit(&mut data.fields),
        Data::Enum(data) => {
            for variant in &mut data.variants {
                visit(&mut variant.fields);
            }
        }
        Data::Union(_) => {}
    }
}

/// The copy's `Default`, which `#[serde(default)]` on a struct asks for: the original's. `default = "path"` asks that
/// function instead.
fn default_of_copy(input: &DeriveInput, copy: &DeriveInput) -> Option<TokenStream> {
    let Data::Struct(data) = &input.data else {
        return None;
    };
    let is_default = |meta: Meta| matches!(&meta, Meta::Path(path) if path.is_ident("default"));
    if !options(&input.attrs, "serde").any(is_default) && !options(&input.attrs, "schemars").any(is_default) {
        return None;
    }
    let (ident, copy_ident, fields) = (&input.ident, &copy.ident, moved(&data.fields));
    let generics = bounded(&input.generics, &parse_quote!(::core::default::Default));
    let (impl_generics, _, where_clause) = generics.split_for_impl();
    let (_, ty_generics, _) = input.generics.split_for_impl();
    Some(quote! {
        #[automatically_derived]
        impl #impl_generics ::core::default::Default for #copy_ident #ty_generics #where_clause {
            fn default() -> Self {
                let #ident #fields = ::core::default::Default::default();
                Self #fields
            }
        }
    })
}

/// Fields with a variable for each: takes a value apart as a pattern, and puts one together.
fn moved(fields: &Fields) -> TokenStream {
    let members: Vec<Member> = fields.members().collect();
    let values = (0..members.len()).map(|place| format_ident!("value_{place}"));
    quote!({ #(#members: #values),* })
}

/// Whether the type's attributes of this name have this option.
fn has(input: &DeriveInput, attribute: &str, option: &str) -> bool {
    options(&input.attrs, attribute).any(|meta| meta.path().is_ident(option))
}

/// The options in the brackets of the attributes with this name.
fn options(attrs: &[Attribute], attribute: &str) -> impl Iterator<Item = Meta> {
    let attrs = attrs.iter().filter(move |attr| attr.path().is_ident(attribute));
    let parsed = attrs.filter_map(|attr| {
        attr.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
            .ok()
    });
    parsed.flatten()
}

fn bounded(generics: &Generics, bound: &syn::TypeParamBound) -> Generics {
    let mut generics = generics.clone();
    for param in generics.type_params_mut() {
        param.default = None;
        param.bounds.push(bound.clone());
    }
    generics
}
