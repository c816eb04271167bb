//! A caller's lookup: checks it against the index and the rule for users, and makes its page from the rows that were read.
//!
//! **Not here:** reading an index, which is the driver's job.

use std::borrow::Cow;
use std::collections::BTreeMap;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_core::rows::entries::{Entry, PageRow, Range};
use granary_core::rows::generations::public_row;
use granary_core::rows::layout::{Index, Members};
use serde_json::value::RawValue;

use super::bodies::{KeyedRow, Lookup, Missing, Page, check_size};
use super::cursors;
use super::filling::{Filling, MAX_ROWS};
use super::gaps::{Audience, Gaps, incomplete};
use super::old_rows::OldRows;
use super::ranges::range;
use crate::deployed::Deployed;

const DEFAULT_ROWS: usize = 100;
/// The highest limit of a count, which bounds its time and the keys that a watch keeps.
const MAX_COUNT: usize = 10_000;

/// A lookup that its caller may make.
#[derive(Clone, Debug)]
pub struct Plan {
    pub index: Index,
    /// The whole range.
    pub range: Range,
    /// The part after the cursor.
    pub rest: Range,
    /// The most rows on a page, or the most grains that are counted.
    pub limit: usize,
    /// Whether it asks for a count instead of a page.
    pub is_count: bool,
    pub is_partial: bool,
    /// Whether a grain may have several entries in the range, of which pages show only the first.
    pub skips_repeats: bool,
    /// For an end user, the properties that it sees.
    pub visible: Option<Vec<String>>,
    pub old_rows: OldRows,
}

/// Reads the JSON of a lookup. Nothing at all is the lookup of every row.
pub fn parse_lookup(json: &[u8]) -> Result<Lookup, CallFailure> {
    check_size(json.len())?;
    match json.trim_ascii() {
        [] => Ok(Lookup::default()),
        json @ [b'{', ..] => {
            serde_json::from_slice(json).map_err(|error| bad(format!("invalid lookup: {:.300}", error.to_string())))
        }
        _ => Err(bad(
            r#"a lookup is a JSON object, such as {"equals": ["ann"]}"#.to_owned()
        )),
    }
}

/// Fails with `unknown_index` unless the revision has a row.
pub fn require_row(deployed: &Deployed) -> Result<(), CallFailure> {
    if deployed.contract.row.is_some() {
        return Ok(());
    }
    let detail = format!("`{}` has no row: declare a row method", deployed.kind);
    Err(CallFailure::before(Code::UnknownIndex, detail))
}

/// What a lookup's caller is told if there is no revision of its type to check it against.
pub fn without_type(failure: CallFailure, kind: &GrainType, name: &str, user: Option<&User>) -> CallFailure {
    match user.is_some() && !failure.code.is_retryable() {
        true => forbidden(kind, name),
        false => failure,
    }
}

impl Plan {
    /// Checks a lookup in the index `name`. Only `forbidden` and `unknown_index` say that the revision lacks something,
    /// and an end user never gets the latter.
    pub fn new(deployed: &Deployed, name: &str, lookup: &Lookup, user: Option<&User>) -> Result<Plan, CallFailure> {
        let equals = Vec::from_iter(lookup.equals.iter().flatten().map(|value| value.get()));
        let (kind, found, mut visible) = (&deployed.kind, deployed.contract.index(name), None);
        if let Some(user) = user {
            let rule =
                found.and_then(|(spec, index)| spec.users.as_ref().filter(|rule| rule.admits(user, index, &equals)));
            visible = Some(rule.ok_or_else(|| forbidden(kind, name))?.fields.clone());
        }
        let Some((_, index)) = found else {
            require_row(deployed)?;
            let names = Vec::from_iter(deployed.contract.indexes().map(|(spec, _)| spec.name.as_str()));
            let detail = format!("`{kind}` has no index `{name:.128}`; its indexes: {}", names.join(", "));
            return Err(CallFailure::before(Code::UnknownIndex, detail));
        };
        let (index, limit) = (index.clone(), limit(lookup)?);
        if lookup.index.is_some() {
            return Err(bad("the path names the index: leave `index` out".to_owned()));
        }
        let mut range = range(&index, &equals, lookup).map_err(|why| bad(format!("index `{name}`: {why}")))?;
        let is_count = lookup.count == Some(true);
        // The order does not change a count, so both orders can share one watch.
        range.is_descending &= !is_count;
        let has_open_list = index.fields.iter().skip(equals.len()).any(|field| field.is_list);
        let rest = lookup
            .cursor
            .as_ref()
            .map(|text| cursors::rest_of_lookup(index.id, &range, text));
        Ok(Plan {
            rest: rest.transpose()?.unwrap_or_else(|| range.clone()),
            is_partial: lookup.partial == Some(true),
            skips_repeats: has_open_list && !deployed.contract.rules().is_earlier(),
            is_count,
            index,
            range,
            limit,
            visible,
            old_rows: OldRows::new(&deployed.contract, lookup.is_strict),
        })
    }

    /// Who reads the page.
    pub fn audience(&self) -> Audience {
        self.visible.as_ref().map_or(Audience::Service, |_| Audience::User)
    }

    /// Drops each of a round's rows whose grain has an earlier entry in the whole range, also before the cursor.
    pub fn skip_repeats(&self, filling: &mut Filling, rows: &mut Vec<PageRow>) {
        if !self.skips_repeats {
            return;
        }
        // A row may have 256 entries, and finding its first means encoding all of them.
        let mut firsts = BTreeMap::new();
        rows.retain(|row| {
            let first = firsts.entry(row.entry.key()).or_insert_with(|| self.first_entry(row));
            let is_repeat = first.as_ref().is_some_and(|first| *first != row.entry.bytes);
            if is_repeat {
                filling.skip_repeat(&row.entry.bytes);
            }
            !is_repeat
        });
    }

    /// Adds a round's rows, for which the page must have room. `bound` is the round's last entry if the range has more.
    pub fn fill(&self, filling: &mut Filling, rows: Vec<PageRow>, bound: Option<Vec<u8>>) {
        if self.skips_repeats || self.index.fields.iter().all(|field| !field.is_list) {
            filling.drop_moved(&rows);
        }
        filling.add(rows.into_iter().filter_map(|row| self.shown(row)).collect(), bound);
    }

    /// Why rows may be missing. If there is a reason, only a partial lookup succeeds.
    pub fn missing(&self, kind: &GrainType, gaps: &Gaps) -> Result<Vec<Missing>, CallFailure> {
        let missing = gaps.missing(kind, self.audience());
        match missing.is_empty() || self.is_partial {
            true => Ok(missing),
            false => Err(incomplete(&missing)),
        }
    }

    /// The finished page. `missing` has the reasons for the `gaps`, or else any doubt about a unique index.
    pub fn page(&self, filling: &Filling, gaps: &Gaps, missing: Vec<Missing>) -> Result<Page, CallFailure> {
        let last = filling.cursor(self.audience(), !gaps.is_empty())?;
        Ok(Page {
            cursor: last.map(|entry| cursors::of_lookup(self.index.id, &self.range, entry)),
            rows: filling.rows.iter().filter_map(keyed).collect(),
            complete: missing.is_empty(),
            missing,
        })
    }

    /// The first of a row's entries in the whole range.
    fn first_entry(&self, row: &PageRow) -> Option<Vec<u8>> {
        let (key, all) = (row.entry.key()?, self.index.values(&Members::of(&row.json)?).ok()?);
        let entries = all.iter().map(|values| Entry::new(&values.bytes, &key).bytes);
        let within = entries.filter(|entry| self.range.contains(entry));
        within.min_by(|a, b| self.range.order(a, b))
    }

    /// A row without the properties that the caller may not see.
    fn shown(&self, mut row: PageRow) -> Option<PageRow> {
        if let Cow::Owned(json) = public_row(&row.json) {
            row.json = json.into();
        }
        let Some(visible) = &self.visible else { return Some(row) };
        let members = Members::of(&row.json)?;
        let member = |name: &String| {
            Some(format!(
                "{}:{}",
                serde_json::Value::from(name.as_str()),
                members.get(name)?
            ))
        };
        let json = format!("{{{}}}", Vec::from_iter(visible.iter().filter_map(member)).join(",")).into();
        Some(PageRow { json, ..row })
    }
}

fn limit(lookup: &Lookup) -> Result<usize, CallFailure> {
    let (default, most, advice) = match lookup.count {
        Some(true) if lookup.cursor.is_some() => return Err(bad("a count takes no `cursor`".to_owned())),
        Some(true) => (MAX_COUNT, MAX_COUNT, " for a count"),
        _ => (DEFAULT_ROWS, MAX_ROWS, "; follow the cursor for more rows"),
    };
    let limit = Some(lookup.limit.unwrap_or(default)).filter(|limit| (1..=most).contains(limit));
    limit.ok_or_else(|| bad(format!("`limit` must be from 1 to {most}{advice}")))
}

fn keyed(row: &PageRow) -> Option<KeyedRow> {
    Some(KeyedRow {
        key: row.entry.key()?.as_str().to_owned(),
        row: RawValue::from_string(row.json.to_string()).ok(),
    })
}

fn bad(detail: String) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}

/// The same whatever the reason, so that users cannot tell which names exist.
fn forbidden(kind: &GrainType, name: &str) -> CallFailure {
    let detail = format!("this user may not make this lookup in `{name:.128}` of `{kind}`");
    CallFailure::before(Code::Forbidden, detail)
}
