//! `#[boxed]`. async-trait does the same only in traits, and async-recursion not with `self: &Arc<Self>`.

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{ItemFn, Lifetime, Receiver, ReceiverKind, ReturnType, TypeReference, parse_macro_input, parse_quote};

/// Makes an `async fn` that is not generic return a boxed future.
///
/// Otherwise the function and all that it awaits are compiled again in each crate that awaits it. It costs an allocation,
/// so the path of a call does without. As in any `async move` block, an argument that the body does not use is dropped
/// before the future runs.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, function: TokenStream) -> TokenStream {
    let mut function = parse_macro_input!(function as ItemFn);
    let signature = &mut function.sig;
    let mut lifetimes = OneLifetime::default();
    lifetimes.visit_signature_mut(signature);
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => output.to_token_stream(),
    };
    let bound = lifetimes.is_used.then(|| quote!(+ 'call));
    if lifetimes.is_used {
        signature.generics.params.push(parse_quote!('call));
    }
    signature.asyncness = None;
    signature.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send #bound>>);
    let body = &function.block;
    function.block = parse_quote!({ Box::pin(async move #body) });
    function.into_token_stream().into()
}

/// Gives all elided lifetimes of a signature the one for which the future may borrow its arguments.
#[derive(Default)]
struct OneLifetime {
    is_used: bool,
}

impl VisitMut for OneLifetime {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
            self.is_used = true;
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }
}
