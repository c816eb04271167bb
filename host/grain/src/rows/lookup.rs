//! A caller's lookup: checks it against the index and the rule for users, and makes its page from the rows that were read.
//!
//! **Not here:** reading an index, which is the driver's job.

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_core::rows::entries::{PageRow, Range};
use granary_core::rows::layout::{Index, Members};
use serde_json::value::RawValue;

use super::bodies::{KeyedRow, Lookup, Missing, Page, check_size};
use super::cursors;
use super::filling::{Filling, MAX_ROWS};
use super::gaps::{Audience, Gaps, incomplete};
use super::ranges::range;
use crate::deployed::Deployed;

const DEFAULT_ROWS: usize = 100;

/// A lookup that its caller may make.
#[derive(Clone, Debug)]
pub struct Plan {
    pub index: Index,
    /// The whole range.
    pub range: Range,
    /// The part after the cursor.
    pub rest: Range,
    pub limit: usize,
    pub is_partial: bool,
    /// For an end user, the properties that it sees.
    pub visible: Option<Vec<String>>,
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
        let (index, limit) = (index.clone(), lookup.limit.unwrap_or(DEFAULT_ROWS));
        if lookup.index.is_some() {
            return Err(bad("the path names the index: leave `index` out".to_owned()));
        }
        if !(1..=MAX_ROWS).contains(&limit) {
            return Err(bad(format!(
                "`limit` must be from 1 to {MAX_ROWS}; follow the cursor for more rows"
            )));
        }
        let range = range(&index, &equals, lookup).map_err(|why| bad(format!("index `{name}`: {why}")))?;
        let rest = lookup
            .cursor
            .as_ref()
            .map(|text| cursors::rest_of_lookup(index.id, &range, text));
        Ok(Plan {
            rest: rest.transpose()?.unwrap_or_else(|| range.clone()),
            is_partial: lookup.partial == Some(true),
            index,
            range,
            limit,
            visible,
        })
    }

    /// Who reads the page.
    pub fn audience(&self) -> Audience {
        self.visible.as_ref().map_or(Audience::Service, |_| Audience::User)
    }

    /// Adds a round's rows, for which the page must have room. `bound` is the round's last entry if the range has more.
    pub fn fill(&self, filling: &mut Filling, rows: Vec<PageRow>, bound: Option<Vec<u8>>) {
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

    /// A row without the properties that the caller may not see.
    fn shown(&self, row: PageRow) -> Option<PageRow> {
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
