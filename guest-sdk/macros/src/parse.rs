//! Reads a `#[grain]` block: the role of each function, and the mistakes in it.
//!
//! All mistakes are reported at once, each at its place. A function with a mistake is left out of the parsed block.

use syn::punctuated::Punctuated;
use syn::{Attribute, Error, Ident, ImplItem, ImplItemFn, ItemImpl, Meta, Path, Result, Token, Type, Visibility};

use crate::caught_errors;
use crate::docs;
use crate::effects::restrict;
use crate::formerly;
use crate::handlers;
use crate::options::{NAME_RULE, Options, ReadOptions, is_type_name};
use crate::presence;
use crate::rows;
use crate::signature::{Activate, Method, parse_activate, parse_check, parse_method, plain};
use crate::sockets;
use crate::tasks;
use crate::transactions;
use crate::types::bare;
use crate::users::{self, Topic};

/// A parsed `#[grain]` block.
#[derive(Debug)]
pub(crate) struct GrainBlock {
    pub(crate) name: String,
    pub(crate) options: Options,
    /// The struct's own name.
    pub(crate) ident: Ident,
    pub(crate) doc: String,
    pub(crate) methods: Vec<Method>,
    pub(crate) topics: Vec<Topic>,
    pub(crate) activate: Option<Activate>,
    pub(crate) check: Option<Ident>,
    /// The block as it was written, without this macro's own attributes.
    pub(crate) block: ItemImpl,
}

/// Collects mistakes, to report them together.
#[derive(Default)]
pub(crate) struct Mistakes {
    found: Option<Error>,
    /// The compiler reports these, in the block as it was written.
    plain: bool,
}

impl Mistakes {
    pub(crate) fn any(&self) -> bool {
        self.found.is_some() || self.plain
    }

    pub(crate) fn all(self) -> Option<Error> {
        self.found
    }

    pub(crate) fn add(&mut self, mistake: Error) {
        match &mut self.found {
            Some(first) => first.combine(mistake),
            none => *none = Some(mistake),
        }
    }

    pub(crate) fn keep<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|mistake| self.add(mistake)).ok()
    }
}

impl GrainBlock {
    /// The methods that typed clients have: all but HTTP handlers and socket hooks.
    pub(crate) fn callable(&self) -> impl Iterator<Item = &Method> {
        self.methods
            .iter()
            .filter(|method| !method.is_handler && method.socket.is_none())
    }

    /// Leaves out mistaken functions. Fails if the block isn't a type's own.
    pub(crate) fn parse(options: Options, mut block: ItemImpl, mistakes: &mut Mistakes) -> Result<Self> {
        // Options with a mistake have been replaced by the defaults, which must not cause a second error.
        let written = (!mistakes.any()).then_some(&options);
        let ident = self_type(&block)?;
        refuse_transaction_marks(&mut block, mistakes);
        let name = options.name.clone().unwrap_or_else(|| kebab(&plain(&ident)));
        if !is_type_name(&name) {
            mistakes.add(Error::new_spanned(
                &ident,
                format!("invalid grain type name `{name}`: {NAME_RULE}. Set one with `#[grain(name = \"...\")]`"),
            ));
        }
        let mut methods: Vec<Method> = Vec::new();
        let mut activate = None;
        let mut check = None;
        for item in &mut block.items {
            let ImplItem::Fn(function) = item else {
                continue;
            };
            let marks = Marks::take(&mut function.attrs);
            if let Err(mistake) = marks.check_placement(function) {
                mistakes.add(mistake);
                continue;
            }
            match role(function, &marks) {
                Role::Activate => activate = mistakes.keep(parse_activate(function, &ident)),
                Role::Check if check.is_some() => mistakes.add(Error::new_spanned(
                    &function.sig.ident,
                    "a grain can have only one `#[check]` method",
                )),
                Role::Check => check = mistakes.keep(parse_check(function)),
                Role::Method => {
                    let method = mistakes.keep(marks.method(function, &ident, written, &methods));
                    let is_second = method.as_ref().is_some_and(|method| has_namesake(method, &methods));
                    mistakes.plain |= is_second;
                    methods.extend(method.filter(|_| !is_second));
                }
                Role::Plain => {
                    if let Some(read) = marks.read {
                        mistakes.add(Error::new_spanned(
                            &read,
                            "`#[read]` must be on a `pub fn` that takes `&self`",
                        ));
                    }
                }
            }
        }
        formerly::check(&methods, mistakes);
        if !mistakes.any() {
            mistakes.keep(transactions::check_calls(&block, &methods));
            mistakes.keep(caught_errors::check(&block, &methods));
        }
        tasks::check(&methods, &options.tasks, mistakes);
        if methods.is_empty() && !mistakes.any() {
            mistakes.add(Error::new_spanned(
                &ident,
                "this grain has no callable methods: add a `pub fn` that takes `&self` or `&mut self`",
            ));
        }
        Ok(Self {
            topics: topics(&mut block, &methods, mistakes),
            name,
            options,
            ident,
            doc: docs::text(&block.attrs),
            methods,
            activate,
            check,
            block,
        })
    }
}

/// Otherwise the compiler would say that the attribute does not exist.
fn refuse_transaction_marks(block: &mut ItemImpl, mistakes: &mut Mistakes) {
    for name in transactions::MARKS {
        for mark in block.attrs.extract_if(.., |attr| is_mark(attr.path(), name)) {
            let why = format!("`#[{name}]` cannot be on the block: put it on each method that needs it");
            mistakes.add(Error::new_spanned(mark, why));
        }
    }
}

/// Takes the `#[topic]` attributes off the block, and checks all rules for users.
fn topics(block: &mut ItemImpl, methods: &[Method], mistakes: &mut Mistakes) -> Vec<Topic> {
    let mut topics = Vec::new();
    for attribute in block.attrs.extract_if(.., |attr| is_mark(attr.path(), "topic")) {
        let topic = mistakes.keep(Topic::parse(&attribute, &topics));
        topics.extend(topic);
    }
    // A hook that has a mistake of its own is not among the methods.
    if !mistakes.any() {
        let of_topics = topics.iter().map(|topic| &topic.users);
        for rule in of_topics.chain(methods.iter().map(|method| &method.users)).flatten() {
            mistakes.keep(rule.check_hook(methods));
        }
    }
    topics
}

/// Whether a method before this one has its name. Under conditions both may, since one of them stays.
fn has_namesake(method: &Method, before: &[Method]) -> bool {
    let mut namesakes = before.iter().filter(|before| before.ident == method.ident);
    namesakes.any(|before| before.cfgs.is_empty() && method.cfgs.is_empty())
}

/// This macro's own attributes on a function.
pub(crate) struct Marks {
    read: Option<Attribute>,
    check: Option<Attribute>,
    internal: Option<Attribute>,
    /// Only recognized so that its error can say what replaces it.
    callback: Option<Attribute>,
    users: Option<Attribute>,
    http: Option<Attribute>,
    presence: [Option<Attribute>; 3],
    /// `#[on_message]` and `#[on_close]`.
    socket: [Option<Attribute>; 2],
    /// `#[task]` and `#[signal]`.
    task_role: [Option<Attribute>; 2],
    /// `#[non_atomic]` and `#[serializable]`.
    transaction: [Option<Attribute>; 2],
    conditional_transaction: Option<Attribute>,
    formerly: Vec<Attribute>,
    row: Vec<Attribute>,
    conditional_row: Option<Attribute>,
    /// One of these inside a `#[cfg_attr]`.
    conditional: Option<Attribute>,
}

impl Marks {
    /// Takes the marks off a function: outside of this macro they are mistakes.
    pub(crate) fn take(attrs: &mut Vec<Attribute>) -> Self {
        let formerly = attrs.extract_if(.., |attr| is_mark(attr.path(), "formerly")).collect();
        let row = attrs.extract_if(.., |attr| is_mark(attr.path(), "row")).collect();
        let mut take = |is_it: fn(&Attribute) -> bool| {
            let place = attrs.iter().position(is_it)?;
            Some(attrs.remove(place))
        };
        Self {
            read: take(|attr| is_mark(attr.path(), "read")),
            check: take(|attr| is_mark(attr.path(), "check")),
            internal: take(|attr| is_mark(attr.path(), "internal")),
            callback: take(|attr| is_mark(attr.path(), "callback")),
            users: take(|attr| is_mark(attr.path(), "users")),
            http: take(|attr| is_mark(attr.path(), "http")),
            presence: [
                take(|attr| is_mark(attr.path(), "on_join")),
                take(|attr| is_mark(attr.path(), "on_leave")),
                take(|attr| is_mark(attr.path(), "on_disconnect")),
            ],
            socket: [
                take(|attr| is_mark(attr.path(), "on_message")),
                take(|attr| is_mark(attr.path(), "on_close")),
            ],
            task_role: [
                take(|attr| is_mark(attr.path(), "task")),
                take(|attr| is_mark(attr.path(), "signal")),
            ],
            transaction: [
                take(|attr| is_mark(attr.path(), "non_atomic")),
                take(|attr| is_mark(attr.path(), "serializable")),
            ],
            conditional_transaction: take(|attr| is_conditional_mark(attr, &transactions::MARKS)),
            formerly,
            row,
            conditional_row: take(|attr| is_conditional_mark(attr, &["row"])),
            conditional: take(|attr| is_conditional_mark(attr, &["read", "check", "internal"])),
        }
    }

    /// Parses a method and applies its marks. `earlier` are the block's methods so far.
    fn method(
        self,
        function: &ImplItemFn,
        grain: &Ident,
        options: Option<&Options>,
        earlier: &[Method],
    ) -> Result<Method> {
        let mut read = self.read.as_ref().map(ReadOptions::parse).transpose()?;
        if !self.row.is_empty() {
            rows::check_receiver(function)?;
            read.get_or_insert_default();
        }
        let method = parse_method(function, read, self.task_role[0].is_some(), grain)?;
        let method = restrict(method, self.internal)?;
        let method = users::open(method, self.users)?;
        let method = presence::hook(method, self.presence, earlier)?;
        let method = formerly::rename(method, &self.formerly)?;
        let method = tasks::mark(method, self.task_role, options)?;
        let method = sockets::hook(method, self.socket, options, earlier)?;
        let method = handlers::mark(method, self.http)?;
        let method = rows::mark(method, &self.row, options, earlier)?;
        transactions::mark(method, self.transaction, options)
    }

    fn check_placement(&self, function: &ImplItemFn) -> Result<()> {
        if let Some(callback) = &self.callback {
            let why = "`#[callback]` was removed: await `task.fetch` or `task.fetch_stream` in a `#[task]`. See 0.6.0 in \
                       Granary's CHANGELOG.md";
            return Err(Error::new_spanned(callback, why));
        }
        if let Some(conditional) = &self.conditional {
            return Err(Error::new_spanned(
                conditional,
                "`#[read]`, `#[check]` and `#[internal]` cannot be conditional: write the method twice, each with its \
                 own `#[cfg]`",
            ));
        }
        if let Some(conditional) = &self.conditional_row {
            let why = "`#[row]` cannot be conditional: write the method twice, each with its own `#[cfg]`";
            return Err(Error::new_spanned(conditional, why));
        }
        if let Some(conditional) = &self.conditional_transaction {
            let why = "`#[non_atomic]` and `#[serializable]` cannot be conditional: write the method twice, each with \
                       its own `#[cfg]`";
            return Err(Error::new_spanned(conditional, why));
        }
        if matches!(role(function, self), Role::Method) {
            return Ok(());
        }
        let for_methods = [
            (self.row.first(), "`#[row]` must be on a `pub fn` that takes `&self`"),
            (
                self.users.as_ref(),
                "`#[users]` must be on a `pub fn` that takes `&self` or `&mut self`",
            ),
            (
                self.formerly.first(),
                "`#[formerly]` must be on a `pub fn` that takes `&self` or `&mut self`",
            ),
            (
                self.http.as_ref(),
                "`#[http]` must be on a task, or on a `pub fn` that takes `&self` or `&mut self`",
            ),
            (
                self.task_role[1].as_ref(),
                "`#[signal]` must be on a `pub fn` that takes `&mut self`",
            ),
            (
                self.presence.iter().flatten().next(),
                "a presence hook must be a `pub fn` that takes `&mut self`",
            ),
            (
                self.socket.iter().flatten().next(),
                "a socket hook must be a function that takes `&mut self`",
            ),
            (
                self.internal.as_ref(),
                "`#[internal]` must be on a `pub fn` that takes `&self` or `&mut self`",
            ),
            (
                self.transaction.iter().flatten().next(),
                "`#[non_atomic]` and `#[serializable]` must be on a `pub fn` that takes `&self` or `&mut self`",
            ),
        ];
        let misplaced = for_methods
            .into_iter()
            .find_map(|(mark, why)| Some(Error::new_spanned(mark?, why)));
        misplaced.map_or(Ok(()), Err)
    }
}

/// Whether a path is `name` or `granary_sdk::name`.
fn is_mark(path: &Path, name: &str) -> bool {
    let is_last = path.segments.last().is_some_and(|last| last.ident == name);
    is_last && (path.segments.len() == 1 || path.segments[0].ident == "granary_sdk")
}

fn is_conditional_mark(attr: &Attribute, names: &[&str]) -> bool {
    let parts = attr.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
    let is_mark = |meta: &Meta| names.iter().any(|name| is_mark(meta.path(), name));
    // The first part is the condition.
    attr.path().is_ident("cfg_attr") && parts.is_ok_and(|parts| parts.iter().skip(1).any(is_mark))
}

enum Role {
    Method,
    Activate,
    Check,
    Plain,
}

fn role(function: &ImplItemFn, marks: &Marks) -> Role {
    let has_self = function.sig.receiver().is_some();
    if marks.task_role[0].is_some() || tasks::looks_like_task(function) {
        Role::Method
    } else if marks.check.is_some() {
        Role::Check
    } else if !has_self && function.sig.ident == "activate" {
        Role::Activate
    } else if has_self && (matches!(function.vis, Visibility::Public(_)) || marks.socket.iter().any(Option::is_some)) {
        Role::Method
    } else {
        Role::Plain
    }
}

fn self_type(block: &ItemImpl) -> Result<Ident> {
    if let Some((path, _)) = &block.trait_ {
        return Err(Error::new_spanned(
            path,
            "`#[grain]` must be on an inherent `impl` block, not a trait implementation",
        ));
    }
    if !block.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &block.generics,
            "a grain type cannot have type parameters: a module exports one concrete type",
        ));
    }
    match bare(&block.self_ty) {
        Type::Path(path) if path.qself.is_none() => match path.path.get_ident() {
            Some(ident) => Ok(ident.clone()),
            None if path.path.segments.iter().any(|part| !part.arguments.is_none()) => Err(Error::new_spanned(
                path,
                "a grain type cannot have generic arguments: a module exports one concrete type that owns its data",
            )),
            None => Err(Error::new_spanned(
                path,
                "`#[grain]` must be in the module that defines the type: write `impl Counter`, without a path",
            )),
        },
        other => Err(Error::new_spanned(
            other,
            "`#[grain]` requires a struct or enum defined in this module",
        )),
    }
}

/// `ChatRoom` is `chat-room`, `HTTPLog2` is `http-log2`.
fn kebab(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut kebab = String::new();
    for (place, &letter) in letters.iter().enumerate() {
        let before = place.checked_sub(1).map(|before| letters[before]);
        let after = letters.get(place + 1);
        let starts_word = letter.is_uppercase()
            && before.is_some_and(|before| {
                before.is_lowercase()
                    || before.is_ascii_digit()
                    || (before.is_uppercase() && after.is_some_and(|after| after.is_lowercase()))
            });
        if starts_word {
            kebab.push('-');
        }
        if letter == '_' {
            kebab.push('-');
        } else {
            kebab.extend(letter.to_lowercase());
        }
    }
    kebab
}

#[cfg(test)]
mod tests {
    use super::kebab;

    #[test]
    fn a_type_is_named_after_its_struct() {
        for (name, expect) in [
            ("Counter", "counter"),
            ("ChatRoom", "chat-room"),
            ("HTTPLog2", "http-log2"),
            ("A", "a"),
            ("Level3Cache", "level3-cache"),
        ] {
            assert_eq!(kebab(name), expect);
        }
    }
}
