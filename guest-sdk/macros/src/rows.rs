//! Reads `#[row]`, and writes `Grain::ROW` and the typed access to the indexes.

mod declaration;

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Error, GenericArgument, ImplItemFn, PathArguments, Result, Type};

use crate::client;
use crate::options::Options;
use crate::parse::GrainBlock;
use crate::signature::{Method, plain, type_of};
use crate::types::{bare, is_named};
pub(crate) use declaration::Index;
use declaration::{Field, UserRule};

/// Refuses `&mut self` before the method is parsed, whose message would be about a `#[read]` that nobody wrote.
pub(crate) fn check_receiver(function: &ImplItemFn) -> Result<()> {
    let is_shared = |ty: &Type| matches!(bare(ty), Type::Reference(reference) if reference.mutability.is_none());
    match function.sig.receiver() {
        Some(receiver) if is_shared(&type_of(receiver)) => Ok(()),
        _ => Err(Error::new_spanned(
            &function.sig.ident,
            "a `#[row]` method must take `&self`: it only reads the state",
        )),
    }
}

/// Applies a method's `#[row]` attributes, after all others. `earlier` are the block's methods so far.
pub(crate) fn mark(
    mut method: Method,
    marks: &[Attribute],
    options: Option<&Options>,
    earlier: &[Method],
) -> Result<Method> {
    let Some(mark) = marks.first() else { return Ok(method) };
    let is_rival = |other: &Method| other.indexes.is_some() && (other.cfgs.is_empty() || method.cfgs.is_empty());
    let why = if options.is_some_and(|options| options.stateless || options.durability == "Volatile") {
        "a stateless or volatile grain cannot have a row, because a row is part of a commit"
    } else if earlier.iter().any(is_rival) {
        "a grain has at most one `#[row]` method: declare all indexes on it"
    } else if method.is_handler || !method.params.is_empty() {
        "a `#[row]` method takes no arguments, because the host calls it after every turn"
    } else if !can_be_struct(row_type(&method)) {
        "a `#[row]` method must return a struct with named fields, or an `Option` of one"
    } else {
        let (indexes, version) = declaration::parse(marks)?;
        (method.indexes, method.row_version) = (Some(indexes), version);
        return Ok(method);
    };
    Err(Error::new_spanned(mark, why))
}

/// The constant of `Grain`, unless it has its default.
pub(crate) fn constant(methods: &[Method]) -> TokenStream {
    let constants = methods.iter().filter_map(|method| {
        let (cfgs, name, row) = (&method.cfgs, method.name(), row_type(method));
        let indexes = method.indexes.as_ref()?.iter().map(|index| describe(index, row));
        let version = method.row_version.unwrap_or(1);
        Some(quote! {
            #(#cfgs)*
            const ROW: ::core::option::Option<fn() -> ::granary_sdk::__private::RowDescription> =
                ::core::option::Option::Some(|| {
                    #[allow(unused_imports, reason = "a struct with renamed fields has its own list")]
                    use ::granary_sdk::__private::NotRenamed as _;
                    ::granary_sdk::__private::RowDescription { method: #name, indexes: ::std::vec![#(#indexes),*], version: #version }
                });
        })
    });
    constants.collect()
}

/// The implementation of `Indexed`, and its types.
pub(crate) fn clients(grain: &GrainBlock) -> TokenStream {
    let methods = grain.methods.iter();
    methods
        .filter_map(|method| Some(clients_of(grain, method, method.indexes.as_ref()?)))
        .collect()
}

fn clients_of(grain: &GrainBlock, method: &Method, indexes: &[Index]) -> TokenStream {
    let (ident, name, cfgs) = (&grain.ident, &grain.name, &method.cfgs);
    let home = format_ident!("{}_rows", client::home(grain));
    let (finder, claimer) = (format_ident!("{ident}Indexes"), format_ident!("{ident}Claims"));
    let finder_doc = format!("The indexes of `{name}`; [`Context::find`](::granary_sdk::Context::find) returns it.");
    let claimer_doc =
        format!("The unique indexes of `{name}`; [`Context::claim`](::granary_sdk::Context::claim) returns it.");
    let lookups = indexes.iter().map(|index| lookup_method(name, index, row_type(method)));
    let unique = indexes.iter().filter(|index| index.is_unique);
    let claims = unique.map(|index| claim_method(name, index));
    let remote = crate::remote::indexes(grain, cfgs, indexes, row_type(method));
    quote! {
        #remote

        #(#cfgs)*
        #[allow(dead_code, reason = "a type need not have indexes of both kinds")]
        mod #home {
            #[doc = #finder_doc]
            #[derive(Debug, Clone, Copy)]
            pub struct #finder<'c>(pub(super) &'c ::granary_sdk::Context);

            #[doc = #claimer_doc]
            #[derive(Debug, Clone, Copy)]
            pub struct #claimer<'c>(pub(super) &'c ::granary_sdk::Context);
        }

        #(#cfgs)*
        #[allow(unused_imports, reason = "few name these types: `Context` makes them")]
        pub use #home::*;

        #(#cfgs)*
        #[allow(dead_code, clippy::too_many_arguments, reason = "a crate need not use every index of its own grain")]
        const _: () = {
            impl<'c> #home::#finder<'c> {
                #(#lookups)*
            }

            impl #home::#claimer<'_> {
                #(#claims)*
            }

            #[automatically_derived]
            impl ::granary_sdk::rows::Indexed for #ident {
                type Indexes<'c> = #home::#finder<'c>;
                type Claims<'c> = #home::#claimer<'c>;

                fn indexes(ctx: &::granary_sdk::Context) -> Self::Indexes<'_> {
                    #home::#finder(ctx)
                }

                fn claims(ctx: &::granary_sdk::Context) -> Self::Claims<'_> {
                    #home::#claimer(ctx)
                }
            }
        };
    }
}

fn lookup_method(grain_type: &str, index: &Index, row: &Type) -> TokenStream {
    let (ident, name) = (&index.name, plain(&index.name));
    let doc = lookup_doc(index);
    quote! {
        #[doc = #doc]
        pub fn #ident(self) -> ::granary_sdk::rows::Lookup<'c, #row> {
            self.0.find_in(#grain_type, #name)
        }
    }
}

pub(crate) fn lookup_doc(index: &Index) -> String {
    format!("Starts a lookup by {}.", listed(&index.fields))
}

fn claim_method(grain_type: &str, index: &Index) -> TokenStream {
    let (ident, name) = (&index.name, plain(&index.name));
    let doc = format!("Claims this {} for the running grain.", listed(&index.fields));
    let params = index.fields.iter().enumerate().map(|(place, field)| match field {
        Field::Rust(ident) => ident.clone(),
        Field::Json(_) => format_ident!("value_{place}"),
    });
    let params: Vec<_> = params.collect();
    quote! {
        #[doc = #doc]
        ///
        /// # Errors
        /// `duplicate` if another grain has the value.
        pub fn #ident(
            self,
            #(#params: impl ::granary_sdk::serde::Serialize),*
        ) -> ::core::result::Result<(), ::granary_sdk::CallError> {
            ::granary_sdk::__private::claim(self.0, #grain_type, #name, &(#(#params,)*))
        }
    }
}

fn listed(fields: &[Field]) -> String {
    let names: Vec<String> = fields.iter().map(|field| format!("`{}`", field.name())).collect();
    names.join(", ")
}

fn describe(index: &Index, row: &Type) -> TokenStream {
    let (name, unique) = (plain(&index.name), index.is_unique);
    let fields = index.fields.iter().map(|field| json_name(field, row));
    let users = match &index.users {
        Some(rule) => describe_rule(rule, row),
        None => quote!(::core::option::Option::None),
    };
    quote! {
        ::granary_sdk::__private::IndexDescription {
            name: #name,
            fields: ::std::vec![#(#fields),*],
            unique: #unique,
            users: #users,
        }
    }
}

fn describe_rule(rule: &UserRule, row: &Type) -> TokenStream {
    let claims = rule.claims.iter().map(|(field, claim)| {
        let field = json_name(field, row);
        quote!((#field, #claim))
    });
    let fields = rule.fields.iter().map(|field| json_name(field, row));
    let visitors = rule.visitors;
    quote! {
        ::core::option::Option::Some(::granary_sdk::__private::IndexRule {
            claims: ::std::collections::BTreeMap::from([#(#claims),*]),
            fields: ::std::vec![#(#fields),*],
            visitors: #visitors,
        })
    }
}

/// The expression for a field's name in JSON. It mentions the field, so that the compiler reports a misspelt one.
fn json_name(field: &Field, row: &Type) -> TokenStream {
    match field {
        Field::Json(name) => quote!(#name),
        Field::Rust(ident) => {
            let name = plain(ident);
            let renamed = quote_spanned!(row.span()=> <#row>::GRANARY_RENAMED);
            quote!(::granary_sdk::__private::json_name(#renamed, #name, |row: &#row| { let _ = &row.#ident; }))
        }
    }
}

/// The type of the method's value, without its `Option`.
fn row_type(method: &Method) -> &Type {
    if let Type::Path(path) = bare(&method.value)
        && let Some(last) = path.path.segments.last().filter(|last| last.ident == "Option")
        && let PathArguments::AngleBracketed(arguments) = &last.arguments
        && let Some(GenericArgument::Type(row)) = arguments.args.first()
    {
        return row;
    }
    &method.value
}

/// The macro sees only names, so this catches the usual mistakes. The description's schema decides in the end.
fn can_be_struct(ty: &Type) -> bool {
    const OTHERS: [&str; 12] = [
        "String", "Vec", "Option", "HashMap", "BTreeMap", "bool", "i32", "i64", "u32", "u64", "usize", "f64",
    ];
    matches!(bare(ty), Type::Path(_)) && !OTHERS.iter().any(|name| is_named(ty, name))
}
