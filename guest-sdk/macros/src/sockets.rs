//! Reads `#[on_message]` and `#[on_close]`, and writes `Grain::SOCKET_HOOKS` and `Grain::SOCKET_STATE`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Error, Meta, Result, Type, parse_quote_spanned};

use crate::effects::Access;
use crate::options::Options;
use crate::signature::Method;
use crate::types::bare;

/// Each hook's name in the description, and the type of its last parameter.
const HOOKS: [(&str, &str); 2] = [("message", "Message"), ("close", "Close")];

/// Applies a method's attributes, given as `[on_message, on_close]`. `earlier` are the block's methods so far.
pub(crate) fn hook(
    mut method: Method,
    marks: [Option<Attribute>; 2],
    options: Option<&Options>,
    earlier: &[Method],
) -> Result<Method> {
    for (mark, (hook, event)) in marks.into_iter().zip(HOOKS) {
        let Some(mark) = mark else { continue };
        if let Some(why) = objection(&method, &mark, (hook, event), options, earlier) {
            return Err(Error::new_spanned(mark, why));
        }
        // The SDK's types replace the written ones, so that a grain's own `Message` is a type error and not a hook
        // that fails on every frame.
        for (param, name) in method.params.iter_mut().zip(["Socket", event]) {
            let name = format_ident!("{name}", span = param.ty.span());
            param.ty = parse_quote_spanned!(param.ty.span()=> ::granary_sdk::sockets::#name);
        }
        (method.access, method.socket) = (Access::Internal, Some(hook));
    }
    Ok(method)
}

fn objection(
    method: &Method,
    mark: &Attribute,
    (hook, event): (&str, &str),
    options: Option<&Options>,
    earlier: &[Method],
) -> Option<String> {
    let is_rival = |other: &Method| other.socket == Some(hook) && (other.cfgs.is_empty() || method.cfgs.is_empty());
    let has_other_role =
        method.read.is_some() || method.users.is_some() || method.presence.is_some() || method.task_role.is_some();
    let returns_unit = matches!(bare(&method.value), Type::Tuple(tuple) if tuple.elems.is_empty());
    Some(if !cfg!(feature = "http") {
        format!("`#[on_{hook}]` requires granary-sdk's feature `http`: add it in Cargo.toml")
    } else if !matches!(mark.meta, Meta::Path(_)) {
        "this attribute takes no options".to_owned()
    } else if options.is_some_and(|options| options.stateless || options.durability == "Volatile") {
        "a stateless or volatile grain cannot have sockets, because they are part of its commits".to_owned()
    } else if method.socket.is_some() || earlier.iter().any(is_rival) {
        "a grain has at most one `#[on_message]` method and one other `#[on_close]` method".to_owned()
    } else if has_other_role {
        "a socket hook cannot be a read, a task, a signal or a presence hook. `#[users]` belongs on the handler \
         that accepts the socket"
            .to_owned()
    } else if method.params.len() != 2 || !returns_unit {
        format!(
            "this hook must look like `fn {}(&mut self, ctx: &Context, socket: Socket, {hook}: {event})`, with the \
             types of `granary_sdk::sockets`. It may return `Result<(), E>`",
            method.ident
        )
    } else {
        return None;
    })
}

/// The constant of `Grain`, unless it has its default.
pub(crate) fn constant(methods: &[Method]) -> Option<TokenStream> {
    let pairs = methods.iter().filter_map(|method| {
        let (cfgs, hook, name) = (&method.cfgs, method.socket?, method.name());
        Some(quote!(#(#cfgs)* (#hook, #name)))
    });
    let pairs: Vec<_> = pairs.collect();
    (!pairs.is_empty()).then(|| quote!(const SOCKET_HOOKS: &'static [(&'static str, &'static str)] = &[#(#pairs),*];))
}

/// The same for the option `socket_state`.
pub(crate) fn state_constant(options: &Options) -> Option<TokenStream> {
    let state = crate::jiff::described(options.socket_state.as_ref()?);
    let schema = quote_spanned!(state.span()=> ::granary_sdk::describe::socket_state::<#state>);
    Some(quote! {
        const SOCKET_STATE: ::core::option::Option<fn() -> ::granary_sdk::schemars::Schema> =
            ::core::option::Option::Some(#schema);
    })
}
