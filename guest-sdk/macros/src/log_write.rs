//! Resolves `log::write(...)` inside a `#[grain]` block.
//!
//! The prelude's `log` is the `log` crate, which has no `write`, but sources written for the first SDK release call it
//! through the prelude.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::quote;

/// Makes each call of `log::write` fall back to the SDK's function. Returns `None` if there is no such call, so that
/// the caller keeps the original tokens and their spans.
pub(crate) fn resolve(tokens: TokenStream) -> Option<TokenStream> {
    let mut output = Vec::new();
    let mut changed = false;
    for mut token in tokens {
        if let TokenTree::Group(group) = &mut token {
            if let Some(inner) = resolve(group.stream()) {
                let span = group.span();
                *group = Group::new(group.delimiter(), inner);
                group.set_span(span);
                changed = true;
            }
            changed |= replace_callee(&mut output);
        }
        output.push(token);
    }
    changed.then(|| output.into_iter().collect())
}

fn replace_callee(tokens: &mut Vec<TokenTree>) -> bool {
    let [before @ .., TokenTree::Ident(log), _, _, TokenTree::Ident(write)] = &tokens[..] else {
        return false;
    };
    if log != "log" || write != "write" || !ends_with_colons(&tokens[..tokens.len() - 1]) || ends_with_colons(before) {
        return false;
    }
    // The inner glob wins if the guest has its own `log` module with a `write`.
    let callee = quote!(({
        #[allow(unused_imports)]
        use ::granary_sdk::log::write;
        {
            #[allow(unused_imports)]
            use #log::*;
            write
        }
    }));
    tokens.truncate(before.len());
    tokens.extend(callee);
    true
}

fn ends_with_colons(tokens: &[TokenTree]) -> bool {
    matches!(tokens, [.., TokenTree::Punct(a), TokenTree::Punct(b)] if a.as_char() == ':' && b.as_char() == ':')
}
