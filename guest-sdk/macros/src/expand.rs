//! Writes what `#[grain]` stands for: the block itself, the `Grain` implementation, and the client's types.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Error, Ident, Item, ItemImpl, Result, Type, parse_quote};

use crate::client;
use crate::effects::{self, Access};
use crate::handlers;
use crate::jiff;
use crate::options::{Migrate, Options, Step};
use crate::parse::{GrainBlock, Marks, Mistakes};
use crate::signature::{Method, Param};
use crate::tasks;

/// `#[grain(options)] block`.
pub(crate) fn grain(options: TokenStream, block: TokenStream) -> TokenStream {
    let expanded = expand(options, block.clone());
    expanded.unwrap_or_else(|mistakes| {
        // The block stays: without it every use of its functions would be a mistake, too.
        let mistakes = mistakes.into_compile_error();
        let block = without_marks(block);
        quote!(#block #mistakes)
    })
}

/// `#[read]` outside of a `#[grain]` block.
pub(crate) fn stray_read(item: TokenStream) -> TokenStream {
    let mistake =
        Error::new(item.span(), "`#[read]` must be on a method inside a `#[grain]` block").into_compile_error();
    quote!(#mistake #item)
}

fn expand(options: TokenStream, block: TokenStream) -> Result<TokenStream> {
    let block: ItemImpl = syn::parse2(block.clone()).map_err(|error| misplaced(block, error))?;
    let mut mistakes = Mistakes::default();
    let options = mistakes.keep(Options::parse(options)).unwrap_or_default();
    let grain = GrainBlock::parse(options, block, &mut mistakes)?;
    let implementation = implementation(&grain, mistakes.any());
    let mistakes = mistakes.all().map(Error::into_compile_error);
    let mut block = grain.block.clone();
    crate::propagate::rewrite(&mut block);
    let client = client::expand(&grain);
    let effects = effects::expand(&grain);
    let task_client = tasks::client(&grain);
    let rows = crate::rows::clients(&grain);
    let remote = crate::remote::methods(&grain);
    Ok(quote! {
        #block
        #implementation
        #client
        #effects
        #task_client
        #rows
        #remote
        #mistakes
    })
}

/// Why an item is no `impl` block: it's something else, or it has an error that the parser has found.
fn misplaced(item: TokenStream, error: Error) -> Error {
    let counter = Ident::new("Counter", Span::call_site());
    let (name, place) = match syn::parse2(item.clone()) {
        Ok(Item::Struct(item)) => (item.ident.clone(), item.ident.into_token_stream()),
        Ok(Item::Enum(item)) => (item.ident.clone(), item.ident.into_token_stream()),
        Ok(_) => (counter, item),
        Err(_) => return error,
    };
    Error::new_spanned(
        place,
        format!("`#[grain]` must be on an `impl` block: `#[grain] impl {name} {{ ... }}`"),
    )
}

fn without_marks(block: TokenStream) -> TokenStream {
    let Ok(mut parsed) = syn::parse2::<ItemImpl>(block.clone()) else {
        return block;
    };
    for item in &mut parsed.items {
        if let syn::ImplItem::Fn(function) = item {
            Marks::take(&mut function.attrs);
        }
    }
    quote!(#parsed)
}

/// The `Grain` implementation. A block with a mistake gets one that does nothing: the type stays a grain for its users,
/// and the mistake is the only error.
fn implementation(grain: &GrainBlock, is_mistaken: bool) -> TokenStream {
    let GrainBlock { name, ident, .. } = grain;
    let durability = format_ident!("{}", grain.options.durability);
    let placement = format_ident!("{}", grain.options.placement);
    let version = grain.options.version;
    let stateless = grain.options.stateless.then(|| {
        quote!(
            const STATELESS: bool = true;
        )
    });
    let window = grain.options.idempotency_window.as_ref().map(|window| {
        quote!(const IDEMPOTENCY_WINDOW: ::core::option::Option<&'static str> = ::core::option::Option::Some(#window);)
    });
    let retry_for = grain.options.retry_for.as_ref().map(
        |time| quote!(const RETRY_FOR: ::core::option::Option<&'static str> = ::core::option::Option::Some(#time);),
    );
    let init = grain.options.init.as_ref().map(|path| {
        quote_spanned!(path.span()=> const INIT_HOOK: ::core::option::Option<fn()> = ::core::option::Option::Some(#path);)
    });
    let (client, calls) = client::names(ident);
    let home = client::home(grain);
    let (client, calls) = (quote!(#home::#client), quote!(#home::#calls));
    let effect_types = effects::associated_types(grain);
    let remote_type = crate::remote::associated_type(grain);
    let (task_home, task_client) = tasks::client_name(grain);
    let acts = if is_mistaken { nothing() } else { acts(grain) };
    let passage = quote_spanned!(ident.span()=> ::granary_sdk::__private::Typed::<Self>::new().passage());
    quote! {
        #[automatically_derived]
        impl ::granary_sdk::Grain for #ident {
            const NAME: &'static str = #name;
            const VERSION: u32 = #version;
            const DURABILITY: ::granary_sdk::Durability = ::granary_sdk::Durability::#durability;
            const PLACEMENT: ::granary_sdk::Placement = ::granary_sdk::Placement::#placement;
            #window
            #retry_for
            #stateless
            #init

            type Client<'c> = #client<'c>;
            type Calls = #calls;
            #effect_types
            #remote_type
            type TaskClient = #task_home::#task_client;

            fn client(ctx: &::granary_sdk::Context, key: ::std::string::String) -> #client<'_> {
                #client { ctx, calls: <Self as ::granary_sdk::Grain>::calls(key) }
            }

            fn calls(key: ::std::string::String) -> #calls {
                #calls { to: ::granary_sdk::__private::CallTo::new::<Self>(key) }
            }

            fn passage() -> ::granary_sdk::__private::Passage<Self> {
                #[allow(unused_imports, reason = "only a mistake takes this")]
                use ::granary_sdk::__private::NotSaved as _;
                #passage
            }

            #acts
        }
    }
}

fn acts(grain: &GrainBlock) -> TokenStream {
    let describe = describe(grain);
    let activate = activate(grain);
    let dispatch = dispatch(grain);
    let check = grain.check.as_ref().map(|check| {
        let checked = quote_spanned!(check.span()=> ::granary_sdk::__private::Checked::checked(Self::#check(self)));
        quote! {
            fn check_loaded(&self) -> ::core::result::Result<(), ::granary_sdk::Fault> {
                #checked
            }
        }
    });
    let migrate = grain.options.migrate.as_ref().map(migrate);
    let upgrade = &grain.options.upgrade;
    let former_names = crate::formerly::constant(&grain.methods);
    let handlers = handlers::constant(&grain.methods);
    let transaction_marks = crate::transactions::constant(&grain.methods);
    let socket_hooks = crate::sockets::constant(&grain.methods);
    let socket_state = crate::sockets::state_constant(&grain.options);
    let row = crate::rows::constant(&grain.methods);
    let tasks = tasks::implementation(grain);
    quote! {
        #upgrade
        #former_names
        #handlers
        #transaction_marks
        #socket_hooks
        #socket_state
        #row
        #describe
        #activate
        #dispatch
        #tasks
        #migrate
        #check
    }
}

/// The functions for a block with a mistake.
fn nothing() -> TokenStream {
    quote! {
        fn describe() -> ::granary_sdk::__private::Description {
            ::core::unreachable!()
        }

        fn activate_first(_: &::granary_sdk::Context) -> ::core::result::Result<Self, ::granary_sdk::Fault> {
            ::core::unreachable!()
        }

        fn dispatch(
            &mut self,
            _: &::granary_sdk::Context,
            _: &str,
            _: &[u8],
        ) -> ::core::result::Result<::std::vec::Vec<u8>, ::granary_sdk::Fault> {
            ::core::unreachable!()
        }
    }
}

fn describe(grain: &GrainBlock) -> TokenStream {
    let doc = &grain.doc;
    let methods = grain.methods.iter().map(|method| {
        let name = method.name();
        let Method {
            doc,
            cfgs,
            value,
            error,
            ..
        } = method;
        let kind = if method.read.is_some() {
            quote!(read)
        } else {
            quote!(write)
        };
        let stale_ms = method.read.as_ref().and_then(|read| read.stale_ms);
        let stale_ms = stale_ms.map(|ms| quote!(.stale_ms(#ms)));
        let internal = (method.access != Access::Public).then(|| quote!(.internal()));
        let users = &method.users;
        let presence = method.presence.map(|presence| quote!(.presence(#presence)));
        let params = method.params.iter().map(|param| {
            let name = param.name();
            let (described, typed) = (typed(&jiff::described(&param.ty)), typed(&param.ty));
            quote_spanned!(param.ty.span()=> .param(#name, #described.schema_read(), #typed.is_required()))
        });
        let error = error
            .iter()
            .map(|error| quote_spanned!(error.span()=> .error::<<#error as ::granary_sdk::MethodError>::Callee>()));
        let typed = typed(&jiff::described(value));
        let made = quote_spanned!(value.span()=>
            ::granary_sdk::__private::Method::#kind(#name, #doc, #typed.schema_written()));
        quote! {
            #(#cfgs)*
            description.methods.push(#made #stale_ms #internal #users #presence #(#params)* #(#error)*);
        }
    });
    let topics = &grain.topics;
    // Without a method nothing is pushed.
    let mutable = (!grain.methods.is_empty()).then(|| quote!(mut));
    quote! {
        fn describe() -> ::granary_sdk::__private::Description {
            #[allow(unused_imports, reason = "most types have of their own what these give to all")]
            use ::granary_sdk::__private::{NotSent as _, Required as _, Undocumented as _};
            let #mutable description =
                ::granary_sdk::__private::Description::new::<Self>(#doc, Self::GRANARY_DOC);
            #(#methods)*
            #(#topics)*
            description
        }
    }
}

fn activate(grain: &GrainBlock) -> TokenStream {
    let ident = &grain.ident;
    let (ctx, state) = match &grain.activate {
        None => (
            quote!(_),
            quote_spanned! {ident.span()=>
                #[allow(unused_imports, reason = "only a mistake takes this")]
                use ::granary_sdk::__private::NoFirstState as _;
                ::core::result::Result::Ok(::granary_sdk::__private::Typed::<Self>::new().first_state())
            },
        ),
        Some(activate) if activate.fallible => (
            quote!(ctx),
            quote!(Self::activate(ctx).map_err(|error| ::granary_sdk::MethodError::fault(&error))),
        ),
        Some(_) => (quote!(ctx), quote!(::core::result::Result::Ok(Self::activate(ctx)))),
    };
    quote! {
        fn activate_first(
            #ctx: &::granary_sdk::Context,
        ) -> ::core::result::Result<Self, ::granary_sdk::Fault> {
            #state
        }
    }
}

fn migrate(migrate: &Migrate) -> TokenStream {
    let state = match migrate {
        Migrate::Older(path) => {
            quote_spanned!(path.span()=> ::granary_sdk::__private::migrate_older::<Self, _, _>(#path, saved))
        }
        Migrate::Each(steps) => {
            let arms = steps.iter().map(|Step { version, path, .. }| {
                quote_spanned!(path.span()=> #version => ::granary_sdk::__private::migrate_one::<Self, _, _>(#path, saved),)
            });
            let versions = steps.iter().map(|step| step.version);
            quote! {
                match saved.version() {
                    #(#arms)*
                    _ => ::granary_sdk::__private::migrate_other(&saved, &[#(#versions),*]),
                }
            }
        }
    };
    quote! {
        fn migrate_saved(
            saved: ::granary_sdk::SavedState,
        ) -> ::core::result::Result<Self, ::granary_sdk::Fault> {
            #state
        }
    }
}

fn dispatch(grain: &GrainBlock) -> TokenStream {
    let ordinary = || grain.methods.iter().filter(|method| !method.is_task());
    let arms = ordinary().map(arm);
    let names = ordinary().map(|method| {
        let name = method.name();
        let cfgs = &method.cfgs;
        quote!(#(#cfgs)* #name)
    });
    quote! {
        #[allow(
            unused_variables, deprecated,
            reason = "not every grain type has methods with arguments or a context; a deprecated one is for its callers to leave"
        )]
        fn dispatch(
            &mut self,
            ctx: &::granary_sdk::Context,
            method: &str,
            args: &[u8],
        ) -> ::core::result::Result<::std::vec::Vec<u8>, ::granary_sdk::Fault> {
            #[allow(unused_imports, reason = "not every grain type has methods with arguments or values")]
            use ::granary_sdk::__private::{Mistaken as _, Required as _, Value as _};
            match method {
                #(#arms)*
                _ => ::core::result::Result::Err(::granary_sdk::Fault::unknown_method(
                    <Self as ::granary_sdk::Grain>::NAME,
                    method,
                    &[#(#names),*],
                )),
            }
        }
    }
}

/// One method of the dispatcher: reads the arguments, calls, writes the value.
fn arm(method: &Method) -> TokenStream {
    let name = method.name();
    let Method { ident, cfgs, .. } = method;
    let ctx = method.takes_context.then(|| quote!(ctx,));
    let (read, args) = arguments(method);
    let reply = reply(method, &quote!(Self::#ident(self, #ctx #(#args),*)));
    quote! {
        #(#cfgs)*
        #name => {
            #read
            #reply
        }
    }
}

/// The statement that splits `args`, and an expression for each argument.
pub(crate) fn arguments(method: &Method) -> (TokenStream, Vec<TokenStream>) {
    let name = method.name();
    let params = method.params.iter().map(|param| {
        let name = param.name();
        let typed = typed(&param.ty);
        quote_spanned!(param.ty.span()=> ::granary_sdk::__private::Param::new(#name, #typed.is_required()))
    });
    let args = method.params.iter().map(|Param { ty, .. }| {
        let (typed, decode) = (typed(ty), handlers::request(method));
        quote_spanned!(ty.span()=> #typed.take(&mut args)? #decode)
    });
    let mutable = (!method.params.is_empty()).then(|| quote!(mut));
    let read = quote!(let #mutable args = ::granary_sdk::__private::Args::read(#name, [#(#params),*], args)?;);
    (read, args.collect())
}

/// The code that encodes what `call` returns.
pub(crate) fn reply(method: &Method, call: &TokenStream) -> TokenStream {
    let name = method.name();
    let (value, call) = (&method.value, handlers::response(method, call));
    if let Some(error) = &method.error {
        let typed = typed(&parse_quote!(::core::result::Result<#value, #error>));
        quote!(#typed.reply_result(#name, #call))
    } else {
        let typed = typed(value);
        let is_value = quote_spanned!(value.span()=> #typed.is_value(););
        quote! {
            #is_value
            #typed.reply(#name, &#call)
        }
    }
}

/// Code that asks a type what it is.
pub(crate) fn typed(ty: &Type) -> TokenStream {
    quote_spanned!(ty.span()=> ::granary_sdk::__private::Typed::<#ty>::new())
}
