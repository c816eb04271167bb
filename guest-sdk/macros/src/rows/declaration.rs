//! The indexes in the brackets of `#[row(...)]`, and the mistakes that show without the row's type.

use proc_macro2::Span;
use syn::parse::{Parse, ParseBuffer, ParseStream};
use syn::{Attribute, Error, Ident, LitInt, LitStr, Meta, Result, Token, parenthesized, token};

use crate::signature::plain;

// The host's limits. It would refuse the module.
const MAX_INDEXES: usize = 16;
const MAX_FIELDS: usize = 8;

const INDEX: &str = "expected `index(NAME(FIELD, ...))` or `unique(NAME(FIELD, ...))`, optionally with `users(...)` \
                     after the fields";
const RULE: &str = "expected `FIELD = \"CLAIM\"`, `fields(FIELD, ...)` or `visitors`";

/// `index(name(fields), users(...))` or `unique(...)`.
#[derive(Debug)]
pub(crate) struct Index {
    pub(crate) name: Ident,
    pub(super) fields: Vec<Field>,
    pub(super) is_unique: bool,
    pub(super) users: Option<UserRule>,
}

/// `users(field = "claim", fields(...), visitors)`.
#[derive(Debug, Default)]
pub(super) struct UserRule {
    pub(super) claims: Vec<(Field, LitStr)>,
    pub(super) fields: Vec<Field>,
    pub(super) visitors: bool,
}

#[derive(Debug)]
pub(super) enum Field {
    /// A field of the struct.
    Rust(Ident),
    /// A property of its JSON, such as one of a flattened struct.
    Json(LitStr),
}

/// One item in the brackets.
enum Item {
    Index(Index),
    Version(LitInt),
}

/// The indexes and the version in all `#[row]` attributes of a method.
pub(super) fn parse(marks: &[Attribute]) -> Result<(Vec<Index>, Option<u32>)> {
    let (mut indexes, mut version) = (Vec::<Index>::new(), None);
    for mark in marks {
        let declared = match &mark.meta {
            Meta::Path(_) => continue,
            Meta::List(_) => {
                mark.parse_args_with(|input: ParseStream<'_>| input.parse_terminated(Item::parse, Token![,]))?
            }
            Meta::NameValue(_) => return Err(Error::new_spanned(mark, INDEX)),
        };
        for item in declared {
            let index = match item {
                Item::Index(index) => index,
                Item::Version(number) => match version.replace(number.base10_parse()?) {
                    Some(_) => return Err(Error::new_spanned(number, "a row has one `version`")),
                    None => continue,
                },
            };
            if indexes.iter().any(|earlier| earlier.name == index.name) {
                let why = format!("duplicate index `{}`", index.name);
                return Err(Error::new_spanned(index.name, why));
            }
            if indexes.len() == MAX_INDEXES {
                let why = format!("a type has at most {MAX_INDEXES} indexes");
                return Err(Error::new_spanned(index.name, why));
            }
            indexes.push(index);
        }
    }
    Ok((indexes, version))
}

impl Parse for Item {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        if !input.peek2(Token![=]) || !input.fork().parse::<Ident>().is_ok_and(|word| word == "version") {
            return input.parse().map(Self::Index);
        }
        let _: (Ident, Token![=]) = (input.parse()?, input.parse()?);
        input.parse().map(Self::Version)
    }
}

impl Parse for Index {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let (kind, content) = named_group(input, INDEX)?;
        if kind != "index" && kind != "unique" {
            return Err(Error::new_spanned(kind, INDEX));
        }
        let (name, fields) = named_group(&content, INDEX)?;
        let fields = distinct_fields(&fields)?;
        if !(1..=MAX_FIELDS).contains(&fields.len()) {
            return Err(Error::new_spanned(
                name,
                format!("an index has 1 to {MAX_FIELDS} fields"),
            ));
        }
        let mut users = None;
        while has_next(&content)? {
            let (option, rule) = named_group(&content, INDEX)?;
            if option != "users" || users.is_some() {
                return Err(Error::new_spanned(option, INDEX));
            }
            let rule: UserRule = rule.parse()?;
            rule.check(&option, &fields)?;
            users = Some(rule);
        }
        Ok(Self {
            name,
            fields,
            is_unique: kind == "unique",
            users,
        })
    }
}

impl Parse for UserRule {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut rule = Self::default();
        let mut is_next = !input.is_empty();
        while is_next {
            let word: Field = input.parse().map_err(|error| Error::new(error.span(), RULE))?;
            if input.parse::<Option<Token![=]>>()?.is_some() {
                let claim: LitStr = input.parse().map_err(|error| Error::new(error.span(), RULE))?;
                if claim.value().is_empty() {
                    return Err(Error::new_spanned(claim, "expected a claim's name, such as \"sub\""));
                }
                word.check_distinct(rule.claims.iter().map(|(field, _)| field))?;
                rule.claims.push((word, claim));
            } else if word.name() == "fields" && rule.fields.is_empty() && input.peek(token::Paren) {
                let fields;
                parenthesized!(fields in input);
                rule.fields = distinct_fields(&fields)?;
            } else if word.name() == "visitors" && !rule.visitors {
                rule.visitors = true;
            } else {
                return Err(Error::new(word.span(), RULE));
            }
            is_next = has_next(input)?;
        }
        Ok(rule)
    }
}

impl UserRule {
    fn check(&self, place: &Ident, indexed: &[Field]) -> Result<()> {
        let (first, others) = indexed.split_at(self.claims.len().min(indexed.len()));
        if let Some((field, _)) = self.claims.iter().find(|(field, _)| !field.is_in(first)) {
            let why = format!(
                "`{}` cannot be matched with a claim: only the first fields of the index can",
                field.name()
            );
            return Err(Error::new(field.span(), why));
        }
        if self.fields.is_empty() {
            let why = "name the fields that users see: `users(..., fields(FIELD, ...))`";
            return Err(Error::new_spanned(place, why));
        }
        let Some(hidden) = others.iter().find(|field| !field.is_in(&self.fields)) else {
            return Ok(());
        };
        let why = format!(
            "the order of the index reveals `{}` to users: add it to `fields(...)`, or match it with a claim",
            hidden.name()
        );
        Err(Error::new(hidden.span(), why))
    }
}

impl Field {
    /// The name as it is written.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Rust(ident) => plain(ident),
            Self::Json(name) => name.value(),
        }
    }

    fn span(&self) -> Span {
        match self {
            Self::Rust(ident) => ident.span(),
            Self::Json(name) => name.span(),
        }
    }

    fn is_in<'a>(&self, fields: impl IntoIterator<Item = &'a Self>) -> bool {
        fields.into_iter().any(|field| field.name() == self.name())
    }

    fn check_distinct<'a>(&self, earlier: impl IntoIterator<Item = &'a Self>) -> Result<()> {
        match self.is_in(earlier) {
            true => Err(Error::new(self.span(), format!("duplicate field `{}`", self.name()))),
            false => Ok(()),
        }
    }
}

impl Parse for Field {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        match input.peek(LitStr) {
            true => input.parse().map(Self::Json),
            false => input.parse().map(Self::Rust),
        }
    }
}

/// Parses `name(...)`.
fn named_group<'a>(input: &ParseBuffer<'a>, expected: &str) -> Result<(Ident, ParseBuffer<'a>)> {
    if !input.peek(Ident) || !input.peek2(token::Paren) {
        return Err(input.error(expected));
    }
    let (name, content) = (input.parse()?, {
        let content;
        parenthesized!(content in input);
        content
    });
    Ok((name, content))
}

/// Takes the comma after an item, and returns whether another item follows.
fn has_next(input: ParseStream<'_>) -> Result<bool> {
    if !input.is_empty() {
        input.parse::<Token![,]>()?;
    }
    Ok(!input.is_empty())
}

fn distinct_fields(input: ParseStream<'_>) -> Result<Vec<Field>> {
    let mut fields = Vec::new();
    for field in input.parse_terminated(Field::parse, Token![,])? {
        field.check_distinct(&fields)?;
        fields.push(field);
    }
    Ok(fields)
}
