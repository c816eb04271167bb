//! Answers a lookup: its conditions, the rule for end users, its cursor and what is missing.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::access::{self, User};
use crate::call::Failure;
use crate::rows::description::IndexRule;
use crate::rows::{Found, Missing, Page};
use crate::testing::ids;
use crate::testing::turn::{Reply, failure};

use super::layout::{Field, Index, Values};
use super::table::{Entries, Table};
use super::value::{Scalar, ValueKind};

// As on a real host.
const DEFAULT_ROWS: usize = 100;
const MAX_ROWS: usize = 1000;
const MISSING_KEYS: usize = 10;

const OUTDATED: &str = "some grains run an earlier revision, whose row lacks the index's fields";

/// The arguments of `find`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lookup {
    index: String,
    equals: Option<Vec<Box<RawValue>>>,
    prefix: Option<String>,
    gt: Option<Box<RawValue>>,
    gte: Option<Box<RawValue>>,
    lt: Option<Box<RawValue>>,
    lte: Option<Box<RawValue>>,
    order: Option<String>,
    limit: Option<usize>,
    cursor: Option<String>,
    partial: Option<bool>,
}

/// The part of an index that a lookup reads.
#[derive(Debug)]
struct Range {
    equals: Values,
    prefix: Option<String>,
    /// Each bound, how the next field must compare with it, and whether it may also be equal.
    bounds: Vec<(Scalar, Ordering, bool)>,
    is_descending: bool,
}

type Entry = (Values, String);

pub(super) fn find(table: &Table, grain_type: &str, lookup: &Lookup, user: Option<&User>) -> Reply {
    let entries = table.index(&lookup.index);
    // Before anything else, so that a user learns nothing about closed indexes.
    let rule = user.map(|user| admit(entries.as_ref().ok().map(|it| &it.index), lookup, user));
    let (rule, entries) = (rule.transpose()?, entries?);
    let range = Range::new(&entries.index, lookup).map_err(|why| failure("bad_arguments", &why))?;
    let limit = lookup.limit.unwrap_or(DEFAULT_ROWS);
    if !(1..=MAX_ROWS).contains(&limit) {
        return Err(failure("bad_arguments", "a page's limit must be from 1 to 1,000"));
    }
    let is_partial = lookup.partial == Some(true);
    let identity = ids::derive(format!(
        "{grain_type} {} {:?} {range:?} {is_partial}",
        lookup.index, entries.index.fields
    ));
    let after = lookup
        .cursor
        .as_ref()
        .map(|cursor| read_cursor(cursor, identity))
        .transpose()?;
    if !is_partial && !entries.lacking.is_empty() {
        let why = format!("`{}` is incomplete: {OUTDATED}", lookup.index);
        return Err(failure("incomplete", &why));
    }
    let mut found = range.select(&entries.sorted, after.as_ref());
    let cursor = (found.len() > limit).then(|| write_cursor(found[limit - 1], identity));
    found.truncate(limit);
    let rows = found.into_iter().map(|(_, key)| {
        let mut row = table.row(key).cloned().unwrap_or_default();
        row.retain(|name, _| rule.is_none_or(|rule| rule.fields.contains(&name.as_str())));
        Found { key: key.clone(), row }
    });
    let missing = missing(entries, if user.is_some() { 0 } else { MISSING_KEYS });
    let page = Page {
        rows: rows.collect(),
        cursor,
        complete: missing.is_empty(),
        missing,
    };
    Ok(serde_json::to_vec(&page).expect("a page is made of texts and JSON"))
}

fn missing(entries: &Entries, max_keys: usize) -> Vec<Missing> {
    let reasons = [
        ("grains", OUTDATED, &entries.lacking),
        ("duplicates", "some grains have the same values", &entries.duplicates()),
    ];
    let reasons = reasons.into_iter().filter(|(_, _, keys)| !keys.is_empty());
    let missing = reasons.map(|(reason, detail, keys)| Missing {
        reason: reason.to_owned(),
        detail: detail.to_owned(),
        keys: keys.iter().take(max_keys).cloned().collect(),
    });
    missing.collect()
}

impl Range {
    fn new(index: &Index, lookup: &Lookup) -> Result<Self, String> {
        let equals = index.read(lookup.equals.as_deref().unwrap_or_default())?;
        let next = index.fields.get(equals.len());
        let next = || next.ok_or_else(|| format!("`{}` has no further field for a prefix or a bound", index.name));
        let mut bounds = Vec::new();
        for (bound, side, is_inclusive) in [
            (&lookup.gt, Ordering::Greater, false),
            (&lookup.gte, Ordering::Greater, true),
            (&lookup.lt, Ordering::Less, false),
            (&lookup.lte, Ordering::Less, true),
        ] {
            if let Some(bound) = bound {
                bounds.push((next()?.read(bound)?, side, is_inclusive));
            }
        }
        if lookup.prefix.is_some() && !bounds.is_empty() {
            return Err("a prefix cannot be combined with bounds".to_owned());
        }
        if lookup.prefix.is_some() && next()?.kind != ValueKind::Text {
            return Err(format!("a prefix needs a text, and `{}` is none", next()?.name));
        }
        let is_descending = match lookup.order.as_deref() {
            None | Some("asc") => false,
            Some("desc") => true,
            Some(other) => return Err(format!("invalid order `{other}`: expected asc or desc")),
        };
        Ok(Self {
            equals,
            prefix: lookup.prefix.clone(),
            bounds,
            is_descending,
        })
    }

    /// The entries in the range that follow `after`, in the lookup's order.
    fn select<'e>(&self, sorted: &'e BTreeSet<Entry>, after: Option<&Entry>) -> Vec<&'e Entry> {
        let onward = if self.is_descending {
            Ordering::Less
        } else {
            Ordering::Greater
        };
        let from_here = sorted.range((self.equals.clone(), String::new())..);
        let equal = from_here.take_while(|(values, _)| values.starts_with(&self.equals));
        let within = equal.filter(|(values, _)| values.get(self.equals.len()).is_none_or(|next| self.admits(next)));
        let mut found: Vec<&Entry> = within
            .filter(|entry| after.is_none_or(|after| (*entry).cmp(after) == onward))
            .collect();
        if self.is_descending {
            found.reverse();
        }
        found
    }

    fn admits(&self, next: &Scalar) -> bool {
        let is_within = |(bound, side, is_inclusive): &(Scalar, Ordering, bool)| {
            *next != Scalar::Null && (next.cmp(bound) == *side || (*is_inclusive && next == bound))
        };
        let is_prefix = |prefix: &String| matches!(next, Scalar::Text(text) if text.starts_with(prefix));
        self.bounds.iter().all(is_within) && self.prefix.as_ref().is_none_or(is_prefix)
    }
}

/// The index's rule, if it admits this user's lookup.
fn admit<'i>(index: Option<&'i Index>, lookup: &Lookup, user: &User) -> Result<&'i IndexRule, Failure> {
    let admitting = index.and_then(|index| {
        let rule = index
            .users
            .as_ref()
            .filter(|rule| rule.visitors || !user.is_visitor())?;
        let equals = lookup.equals.as_deref().unwrap_or_default();
        let given = index.fields.iter().zip(equals);
        let matched = given.filter(|(field, json)| {
            rule.claims
                .get(field.name)
                .is_some_and(|claim| has_claim(user, claim, field, json))
        });
        (matched.count() == rule.claims.len()).then_some(rule)
    });
    admitting.ok_or_else(|| {
        failure(
            "forbidden",
            &format!("this user may not make this lookup in `{}`", lookup.index),
        )
    })
}

fn has_claim(user: &User, claim: &str, field: &Field, json: &RawValue) -> bool {
    // A claim of `null` must not open the rows that belong to nobody.
    let Some(wanted) = field.read(json).ok().filter(|value| *value != Scalar::Null) else {
        return false;
    };
    let is_wanted = |claim: &Value| field.kind.read(&claim.to_string()).as_ref() == Some(&wanted);
    if claim == "sub" {
        return is_wanted(&user.subject.as_str().into());
    }
    match access::find_claim(&user.claims, claim) {
        Some(Value::Array(claims)) => claims.iter().any(is_wanted),
        claim => claim.is_some_and(is_wanted),
    }
}

/// Hexadecimal, so that a test cannot come to rely on the contents, and a handler can put it into a URL.
fn write_cursor(last: &Entry, identity: u128) -> String {
    let json = serde_json::to_vec(&(identity, last)).expect("an entry is made of texts and numbers");
    json.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read_cursor(cursor: &str, identity: u128) -> Result<Entry, Failure> {
    let byte = |at: usize| u8::from_str_radix(cursor.get(at..at + 2)?, 16).ok();
    let json: Option<Vec<u8>> = (0..cursor.len()).step_by(2).map(byte).collect();
    match json.and_then(|json| serde_json::from_slice::<(u128, Entry)>(&json).ok()) {
        Some((own, last)) if own == identity => Ok(last),
        _ => Err(failure(
            "bad_cursor",
            "the cursor is malformed, is another lookup's, or the index has been changed: start again without it",
        )),
    }
}
