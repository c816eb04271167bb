//! Reads `#[users]` on methods and `#[topic]` on the block, and writes their parts of the description.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::parse::{ParseStream, Parser};
use syn::spanned::Spanned;
use syn::{Attribute, Error, Ident, LitStr, Meta, Result, Token, Type, token};

use crate::effects::Access;
use crate::expand::typed;
use crate::signature::{Method, plain};
use crate::types::is_named;

const RULE: &str = "expected `users`, `users(key = \"sub\")`, `users(hook = METHOD)` or `users(visitors)`";
const TOPIC: &str = "expected `#[topic(\"name\")]`, optionally with `event = TYPE` and `users` or `users(...)`";

/// The conditions of `users(...)`.
#[derive(Debug, Default)]
pub(crate) struct UserRule {
    key: Option<LitStr>,
    hook: Option<Ident>,
    visitors: bool,
}

/// `#[topic("name", event = Type, users(...))]`.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: LitStr,
    pub(crate) event: Option<Type>,
    pub(crate) users: Option<UserRule>,
}

/// Applies a method's `#[users]` attribute.
pub(crate) fn open(mut method: Method, users: Option<Attribute>) -> Result<Method> {
    let Some(users) = users else { return Ok(method) };
    if method.access != Access::Public {
        let why = "an `#[internal]` method cannot be open to users";
        return Err(Error::new_spanned(users, why));
    }
    let rule = method.users.insert(UserRule::default());
    match &users.meta {
        Meta::Path(_) => {}
        Meta::List(_) => users.parse_nested_meta(|meta| rule.set(&meta))?,
        Meta::NameValue(_) => return Err(Error::new_spanned(users, RULE)),
    }
    Ok(method)
}

impl UserRule {
    fn set(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        let explain = |error: Error| Error::new(error.span(), RULE);
        if meta.path.is_ident("key") && self.key.is_none() {
            let claim: LitStr = meta.value().and_then(|value| value.parse()).map_err(explain)?;
            if claim.value().is_empty() {
                return Err(Error::new_spanned(claim, "`key` must name a claim, such as \"sub\""));
            }
            self.key = Some(claim);
        } else if meta.path.is_ident("hook") && self.hook.is_none() {
            self.hook = Some(meta.value().and_then(|value| value.parse()).map_err(explain)?);
        } else if meta.path.is_ident("visitors") && !self.visitors && is_flag(meta) {
            self.visitors = true;
        } else {
            return Err(meta.error(RULE));
        }
        Ok(())
    }

    /// Refuses a hook that is none of `methods`, or that the host could not call.
    pub(crate) fn check_hook(&self, methods: &[Method]) -> Result<()> {
        let Some(hook) = &self.hook else { return Ok(()) };
        let is_hook = |method: &Method| {
            let takes_action = match method.params.as_slice() {
                [] => true,
                [action] => is_named(&action.ty, "Action"),
                _ => false,
            };
            method.ident == *hook && method.read.is_some() && takes_action && is_named(&method.value, "bool")
        };
        if methods.iter().any(is_hook) {
            return Ok(());
        }
        let why = format!(
            "the hook must be a method of this grain: `#[read] pub fn {hook}(&self, ctx: &Context) -> bool`, \
             optionally with `action: Action`"
        );
        Err(Error::new_spanned(hook, why))
    }
}

fn is_flag(meta: &ParseNestedMeta<'_>) -> bool {
    meta.input.is_empty() || meta.input.peek(Token![,])
}

/// The call that adds the rule to a method or topic of the description.
impl ToTokens for UserRule {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        let optional = |text: Option<String>| match text {
            Some(text) => quote!(::core::option::Option::Some(#text)),
            None => quote!(::core::option::Option::None),
        };
        let key = optional(self.key.as_ref().map(LitStr::value));
        let hook = optional(self.hook.as_ref().map(plain));
        let visitors = self.visitors.then(|| quote!(.visitors()));
        tokens.extend(quote!(.users(#key, #hook) #visitors));
    }
}

impl Topic {
    /// Parses a `#[topic]` attribute. `earlier` are the block's topics so far.
    pub(crate) fn parse(attribute: &Attribute, earlier: &[Self]) -> Result<Self> {
        let name_and_options = |input: ParseStream<'_>| {
            let name: LitStr = input.parse()?;
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
            Ok((name, input.parse::<TokenStream>()?))
        };
        let parsed = attribute.parse_args_with(name_and_options);
        let (name, options) = parsed.map_err(|error| Error::new(error.span(), TOPIC))?;
        let text = name.value();
        let is_allowed = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-' | '.');
        if !(1..=128).contains(&text.len()) || !text.chars().all(is_allowed) {
            let why = "a topic's name must be 1 to 128 bytes of letters, digits, `_`, `-` and `.`";
            return Err(Error::new_spanned(name, why));
        }
        if earlier.iter().any(|topic| topic.name.value() == text) {
            return Err(Error::new_spanned(name, "duplicate topic"));
        }
        let mut topic = Self {
            name,
            event: None,
            users: None,
        };
        syn::meta::parser(|meta| topic.set(&meta)).parse2(options)?;
        Ok(topic)
    }

    fn set(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if meta.path.is_ident("event") && self.event.is_none() {
            self.event = Some(meta.value()?.parse()?);
        } else if meta.path.is_ident("users") && self.users.is_none() {
            let rule = self.users.insert(UserRule::default());
            if meta.input.peek(token::Paren) {
                meta.parse_nested_meta(|meta| rule.set(&meta))?;
            }
        } else {
            return Err(meta.error(TOPIC));
        }
        Ok(())
    }
}

/// The statement that adds the topic to `description`.
impl ToTokens for Topic {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        let Self { name, event, users } = self;
        let event = event.as_ref().map(|event| {
            let typed = typed(&crate::jiff::described(event));
            quote_spanned!(event.span()=> .event(#typed.schema_written()))
        });
        tokens.extend(quote!(description.topics.push(::granary_sdk::describe::Topic::new(#name) #event #users);));
    }
}
