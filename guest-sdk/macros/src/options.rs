//! The options in the brackets of `#[grain(...)]` and `#[read(...)]`.

use proc_macro2::{TokenStream, TokenTree};
use syn::parse::{Parse, ParseBuffer, ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::{
    Attribute, ExprPath, Ident, LitInt, LitStr, Meta, Result, Token, Type, meta::ParseNestedMeta, parenthesized, token,
};

use crate::tasks::TaskOptions;
use crate::upgrade::UpgradeOptions;

/// The options as written, with their defaults.
#[derive(Debug)]
pub(crate) struct Options {
    /// None: the type's name in kebab-case.
    pub(crate) name: Option<String>,
    /// The variant of `granary_sdk::Durability`.
    pub(crate) durability: &'static str,
    /// The variant of `granary_sdk::Placement`.
    pub(crate) placement: &'static str,
    pub(crate) idempotency_window: Option<String>,
    pub(crate) retry_for: Option<String>,
    pub(crate) stateless: bool,
    pub(crate) init: Option<ExprPath>,
    pub(crate) socket_state: Option<Type>,
    pub(crate) version: u32,
    pub(crate) migrate: Option<Migrate>,
    pub(crate) upgrade: UpgradeOptions,
    pub(crate) tasks: TaskOptions,
}

/// How states of other versions become ones of this version.
#[derive(Debug)]
pub(crate) enum Migrate {
    /// `migrate = path`: one function for older versions.
    Older(ExprPath),
    /// `migrate(1 => path, 2 => path)`: a function for each version.
    Each(Vec<Step>),
}

/// A migration, `1 => path`.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) version: u32,
    literal: LitInt,
    pub(crate) path: ExprPath,
}

/// The options of `#[read]`.
#[derive(Debug, Default)]
pub(crate) struct ReadOptions {
    /// How old a reply may be, in milliseconds.
    pub(crate) stale_ms: Option<u32>,
}

/// The oldest reply that a method may allow, in milliseconds.
const STALE_MS_LIMIT: u32 = 60_000;

impl ReadOptions {
    pub(crate) fn parse(read: &Attribute) -> Result<Self> {
        let mut options = Self::default();
        if matches!(read.meta, Meta::Path(_)) {
            return Ok(options);
        }
        read.parse_nested_meta(|meta| {
            if !meta.path.is_ident("stale_ms") || options.stale_ms.is_some() {
                return Err(meta.error("unknown option: expected `#[read(stale_ms = N)]`"));
            }
            let rule = format!(
                "`stale_ms` must be 1 to {STALE_MS_LIMIT} milliseconds; use a plain `#[read]` to see every \
                 acknowledged write"
            );
            let literal: LitInt = value(&meta, &rule)?;
            let stale_ms = literal
                .base10_parse()
                .ok()
                .filter(|ms| (1..=STALE_MS_LIMIT).contains(ms));
            options.stale_ms = Some(stale_ms.ok_or_else(|| syn::Error::new(literal.span(), rule))?);
            Ok(())
        })?;
        Ok(options)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            name: None,
            durability: "Committed",
            placement: "Primary",
            idempotency_window: None,
            retry_for: None,
            stateless: false,
            init: None,
            socket_state: None,
            version: 1,
            migrate: None,
            upgrade: UpgradeOptions::default(),
            tasks: TaskOptions::default(),
        }
    }
}

impl Options {
    pub(crate) fn parse(tokens: TokenStream) -> Result<Self> {
        let mut options = Self::default();
        let mut seen: Vec<Ident> = Vec::new();
        if let Some(TokenTree::Literal(literal)) = tokens.clone().into_iter().next() {
            return Err(syn::Error::new(literal.span(), UNKNOWN));
        }
        let parser = syn::meta::parser(|meta| {
            let Some(option) = meta.path.get_ident() else {
                return Err(meta.error(UNKNOWN));
            };
            if seen.contains(option) {
                return Err(meta.error(format!("duplicate option `{option}`")));
            }
            seen.push(option.clone());
            options.set(&option.to_string(), &meta)
        });
        parser.parse2(tokens)?;
        let is_of_tasks = |option: &&Ident| TaskOptions::NAMES.iter().any(|name| *option == name);
        options.tasks.first = seen.iter().find(is_of_tasks).cloned();
        let is_of_state = |option: &&Ident| {
            [
                "durability",
                "placement",
                "idempotency_window",
                "socket_state",
                "version",
                "migrate",
            ]
            .iter()
            .chain(&UpgradeOptions::NAMES)
            .any(|of| **option == of)
        };
        if let Some(option) = seen.iter().find(is_of_state).filter(|_| options.stateless) {
            return Err(syn::Error::new(
                option.span(),
                format!("a `stateless` grain has no state, so it cannot use `{option}`"),
            ));
        }
        if let Some(retry_for) = seen.iter().find(|option| *option == "retry_for" && options.stateless) {
            let why = "a `stateless` grain receives no messages, so it cannot use `retry_for`";
            return Err(syn::Error::new(retry_for.span(), why));
        }
        if let Some(migrate) = seen.iter().find(|option| *option == "migrate") {
            let has_version = seen.iter().any(|option| option == "version");
            options.check_migrate(migrate, has_version)?;
        }
        Ok(options)
    }

    fn check_migrate(&self, option: &Ident, has_version: bool) -> Result<()> {
        if !has_version {
            return Err(syn::Error::new(
                option.span(),
                "`migrate` requires `version = N`, where N is greater than the versions being migrated",
            ));
        }
        let Some(Migrate::Each(steps)) = &self.migrate else {
            return Ok(());
        };
        for (place, step) in steps.iter().enumerate() {
            let mistake = if step.version == self.version {
                "the current state version is loaded directly and needs no migration"
            } else if steps[..place].iter().any(|before| before.version == step.version) {
                "duplicate migration for this version"
            } else {
                continue;
            };
            return Err(syn::Error::new(step.literal.span(), mistake));
        }
        Ok(())
    }

    fn set(&mut self, option: &str, meta: &ParseNestedMeta<'_>) -> Result<()> {
        match option {
            "name" => self.name = Some(name(&value(meta, NAME)?)?),
            "durability" => self.durability = durability(&value(meta, DURABILITY)?)?,
            "placement" => self.placement = placement(&value(meta, PLACEMENT)?)?,
            "idempotency_window" => self.idempotency_window = Some(duration(meta, WINDOW)?),
            "edition" => check_edition(&value(meta, EDITION)?)?,
            "retry_for" => self.retry_for = Some(duration(meta, RETRY_FOR)?),
            "stateless" if meta.input.is_empty() || meta.input.peek(Token![,]) => self.stateless = true,
            "stateless" => return Err(meta.error("`stateless` takes no value: write `#[grain(stateless)]`")),
            "workflow" if meta.input.is_empty() || meta.input.peek(Token![,]) => self.tasks.workflow = true,
            "workflow" => return Err(meta.error("`workflow` takes no value: write `#[grain(workflow)]`")),
            "task_retention" => self.tasks.retention = Some(duration(meta, TASK_RETENTION)?),
            "task_drain" => self.tasks.drain = Some(duration(meta, TASK_DRAIN)?),
            "delete_after" => self.tasks.delete_after = Some(duration(meta, DELETE_AFTER)?),
            "init" => self.init = Some(value(meta, INIT)?),
            "socket_state" => self.socket_state = Some(value(meta, SOCKET_STATE)?),
            "version" => self.version = version(&value(meta, VERSION)?)?,
            "migrate" => self.migrate = Some(migrate(meta)?),
            _ if UpgradeOptions::NAMES.contains(&option) => self.upgrade.set(option, meta)?,
            _ => return Err(meta.error(UNKNOWN)),
        }
        Ok(())
    }
}

/// The literal after `=`. Anything else gets the option's rule.
fn value<T: Parse>(meta: &ParseNestedMeta<'_>, rule: &str) -> Result<T> {
    let literal = meta.value().and_then(ParseBuffer::parse);
    literal.map_err(|error| syn::Error::new(error.span(), rule))
}

const UNKNOWN: &str = "unknown `#[grain]` option: expected `name = \"...\"`, `durability = \"...\"`, `placement = \
 \"...\"`, `idempotency_window = \"...\"`, `retry_for = \"...\"`, `workflow`, \
 `task_retention = \"...\"`, `task_drain = \"...\"`, `delete_after = \"...\"`, `stateless`, `init = path`, `socket_state = Type`, `deny_drops`, `drops(...)`, \
 `skip_save_check`, `version = N` or `migrate = path`";

const INIT: &str = "`init` must name a function without parameters: `init = prepare`";

const SOCKET_STATE: &str = "`socket_state` must name a type: `socket_state = Member`";

const NAME: &str = "the grain type name must be a string literal: `name = \"chat-room\"`";

fn name(literal: &LitStr) -> Result<String> {
    let name = literal.value();
    if is_type_name(&name) {
        return Ok(name);
    }
    Err(syn::Error::new(literal.span(), NAME_RULE))
}

pub(crate) const NAME_RULE: &str = "a grain type name must start with a letter a-z, contain only a-z, digits and `-`, and be \
 at most 63 characters long";

pub(crate) fn is_type_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    bytes.next().is_some_and(|first| first.is_ascii_lowercase())
        && name.len() <= 63
        && bytes.all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

const DURABILITY: &str = "durability must be \"committed\" (durable before the reply), \"relaxed\" (durable within \
 100 ms) or \"volatile\" (memory only)";

fn durability(literal: &LitStr) -> Result<&'static str> {
    match literal.value().as_str() {
        "committed" => Ok("Committed"),
        "relaxed" => Ok("Relaxed"),
        "volatile" => Ok("Volatile"),
        _ => Err(syn::Error::new(literal.span(), DURABILITY)),
    }
}

const PLACEMENT: &str = "placement must be \"primary\" (the first replica host), \"prefer-local\" (the host that \
 receives the first call), \"random\" or \"balanced\" (the less loaded of two hosts)";

fn placement(literal: &LitStr) -> Result<&'static str> {
    match literal.value().as_str() {
        "primary" => Ok("Primary"),
        "prefer-local" => Ok("PreferLocal"),
        "random" => Ok("Random"),
        "balanced" => Ok("Balanced"),
        _ => Err(syn::Error::new(literal.span(), PLACEMENT)),
    }
}

const WINDOW: &str =
    "the idempotency window must be from \"1s\" to \"30d\", such as \"90s\", \"10m\", \"24h\" or \"7d\"";

const RETRY_FOR: &str = "`retry_for` must be from \"1s\" to \"30d\", such as \"90s\", \"10m\", \"24h\" or \"7d\"";

const TASK_RETENTION: &str = "`task_retention` must be from \"1s\" to \"30d\", such as \"10m\", \"24h\" or \"7d\"";

const DELETE_AFTER: &str = "`delete_after` must be from \"1s\" to \"30d\", such as \"24h\" or \"30d\"";

const TASK_DRAIN: &str = "`task_drain` must be from \"1s\" to \"30d\", such as \"90s\" or \"10m\"";

fn duration(meta: &ParseNestedMeta<'_>, rule: &str) -> Result<String> {
    let literal: LitStr = value(meta, rule)?;
    let text = literal.value();
    let seconds = |(name, unit): (char, u32)| text.strip_suffix(name)?.parse::<u32>().ok()?.checked_mul(unit);
    match [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)]
        .into_iter()
        .find_map(seconds)
    {
        Some(1..=2_592_000) => Ok(text),
        _ => Err(syn::Error::new(literal.span(), rule)),
    }
}

const EDITION: &str = "editions were removed, and every method is now all or nothing: follow the steps for 0.6.0 in \
 Granary's CHANGELOG.md, and then remove this option";

/// Projects of 0.5.0 may say `edition = 3`, which named the only rules that remain.
fn check_edition(literal: &LitInt) -> Result<()> {
    match literal.base10_parse() {
        Ok(3_u32) => Ok(()),
        _ => Err(syn::Error::new(literal.span(), EDITION)),
    }
}

const VERSION: &str = "the state version must be an integer from 0 to 4294967295";

fn version(literal: &LitInt) -> Result<u32> {
    literal
        .base10_parse()
        .map_err(|_| syn::Error::new(literal.span(), VERSION))
}

const MIGRATE: &str = "write `migrate = Self::migrate` for a function that takes an older state, or `migrate(1 => \
 from_v1, 2 => from_v2)` for one function per version";

fn migrate(meta: &ParseNestedMeta<'_>) -> Result<Migrate> {
    if !meta.input.peek(token::Paren) {
        let path = meta.value().and_then(|value| value.parse::<ExprPath>());
        return path
            .map(Migrate::Older)
            .map_err(|error| syn::Error::new(error.span(), MIGRATE));
    }
    let content;
    parenthesized!(content in meta.input);
    let steps = Punctuated::<Step, Token![,]>::parse_terminated(&content)?;
    if steps.is_empty() {
        return Err(meta.error(MIGRATE));
    }
    Ok(Migrate::Each(steps.into_iter().collect()))
}

impl Parse for Step {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let explain = |error: syn::Error| syn::Error::new(error.span(), MIGRATE);
        let literal: LitInt = input.parse().map_err(explain)?;
        input.parse::<Token![=>]>().map_err(explain)?;
        let path = input.parse().map_err(explain)?;
        let version = version(&literal)?;
        Ok(Self { version, literal, path })
    }
}
