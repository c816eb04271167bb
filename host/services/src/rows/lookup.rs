//! A caller's lookup: checks it against the index and the rule for users, and fills its page.

use std::sync::Arc;
use std::time::Duration;

use granary_api::rows::{KeyedRow, Lookup, Page};
use granary_base::boxed;
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_protocol::rows::check::Checks;
use granary_protocol::rows::key::{END, Kind, PRESENT, encode_prefix};
use granary_protocol::rows::layout::{Field, Index, Members};
use granary_protocol::rows::page::{PageRow, Range};
use granary_runtime::modules::Deployment;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::doubts::Doubt;
use super::duplicates::first_doubled;
use super::filling::{Filling, MAX_ROWS};
use super::gaps::{Audience, incomplete};
use super::{Gaps, Reading, RowService, cursors};

const DEFAULT_ROWS: usize = 100;
/// Bytes of a lookup's JSON. Its values cannot usefully be longer than an entry.
const LOOKUP_BYTES: usize = 32 << 10;
/// How long a lookup waits for an index to become complete. Small ones are, that soon after their deploy.
const COMPLETION_WAIT: Duration = Duration::from_secs(2);

/// A lookup that its caller may make.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub deployment: Arc<Deployment>,
    pub(crate) index: Index,
    /// The whole range, and the part after the cursor.
    range: Range,
    pub(crate) rest: Range,
    limit: usize,
    is_partial: bool,
    /// For an end user, the properties that it sees.
    visible: Option<Vec<String>>,
}

/// Reads the JSON of a lookup. Nothing at all is the lookup of every row.
pub fn parse_lookup(json: &[u8]) -> Result<Lookup, CallFailure> {
    match json.trim_ascii() {
        [] => Ok(Lookup::default()),
        _ if json.len() > LOOKUP_BYTES => Err(CallFailure::before(
            Code::TooLarge,
            format!("a lookup may have {LOOKUP_BYTES} bytes"),
        )),
        json @ [b'{', ..] => {
            serde_json::from_slice(json).map_err(|error| bad(format!("invalid lookup: {:.300}", error.to_string())))
        }
        _ => Err(bad(
            r#"a lookup is a JSON object, such as {"equals": ["ann"]}"#.to_owned()
        )),
    }
}

fn bad(detail: String) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}

impl Prepared {
    /// Equal for lookups that have the same pages.
    pub(crate) fn identity(&self) -> Vec<u8> {
        let what = (self.deployment.revision, self.index.id, &self.range, &self.rest);
        granary_cluster::encode(&(what, self.limit, self.is_partial, &self.visible)).to_vec()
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

impl RowService {
    /// Checks a lookup against the type's current revision.
    #[boxed]
    pub async fn prepare(
        &self,
        kind: &GrainType,
        name: &str,
        lookup: &Lookup,
        user: Option<&User>,
    ) -> Result<Prepared, CallFailure> {
        // The same whatever the reason, so that users cannot tell which names exist.
        let forbidden = || {
            CallFailure::before(
                Code::Forbidden,
                format!("this user may not make this lookup in `{name:.128}` of `{kind}`"),
            )
        };
        let modules = &self.modules;
        // For the same reason, no refusal of a user waits for other hosts to confirm that a name is missing.
        let deployment = match user {
            None => self.deployment(kind).await?,
            Some(_) => match modules.find(kind).await.and_then(|it| it.deployed()) {
                Err(failure) if !failure.code.is_retryable() => return Err(forbidden()),
                deployment => deployment?,
            },
        };
        let equals = Vec::from_iter(lookup.equals.iter().flatten().map(|value| value.get()));
        let (found, mut visible) = (deployment.contract.index(name), None);
        if let Some(user) = user {
            let rule =
                found.and_then(|(spec, index)| spec.users.as_ref().filter(|rule| rule.admits(user, index, &equals)));
            let Some(rule) = rule else {
                modules.refuse_if_behind(&deployment)?;
                return Err(forbidden());
            };
            visible = Some(rule.fields.clone());
        }
        let Some((_, index)) = found else {
            modules.confirm_current(&deployment).await?;
            let names = Vec::from_iter(deployment.contract.indexes().map(|(spec, _)| spec.name.as_str()));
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
        Ok(Prepared {
            rest: rest.transpose()?.unwrap_or_else(|| range.clone()),
            is_partial: lookup.partial == Some(true),
            deployment,
            index,
            range,
            limit,
            visible,
        })
    }

    /// Prepares a lookup and returns its page, both within `timeout`.
    pub async fn prepare_and_look_up<E: From<CallFailure>>(
        self: &Arc<Self>,
        prepare: impl Future<Output = Result<Prepared, E>>,
        timeout: Duration,
    ) -> Result<Page, E> {
        let began = Instant::now();
        let prepared = tokio::time::timeout(timeout, prepare).await;
        let prepared = prepared.map_err(|_| CallFailure::deadline(Committed::No))??;
        let (page, _) = self.look_up(&prepared, timeout.saturating_sub(began.elapsed())).await?;
        Ok(page)
    }

    /// Returns a lookup's page, and the entry at which it ends unless it is the last.
    #[boxed]
    pub async fn look_up(
        self: &Arc<Self>,
        lookup: &Prepared,
        timeout: Duration,
    ) -> Result<(Page, Option<Vec<u8>>), CallFailure> {
        let (kind, now, metrics) = (&lookup.deployment.kind, Instant::now(), &self.host.metrics);
        metrics.lookups.inc();
        let mut reading = Reading {
            kind: kind.clone(),
            index: lookup.index.clone(),
            range: lookup.rest.clone(),
            limit: lookup.limit,
            wait_until: now
                + if lookup.is_partial {
                    COMPLETION_WAIT / 10
                } else {
                    COMPLETION_WAIT
                }
                .min(timeout / 2),
            waits_for_grains: !lookup.is_partial,
            deadline: now + timeout,
        };
        let (mut filling, mut gaps, mut checks) = (Filling::new(lookup.limit), Gaps::default(), Checks::default());
        let mut doubled = None;
        loop {
            let mut read = self.page(&reading).await?;
            doubled = doubled.or_else(|| first_doubled(&lookup.index, &read.page.rows));
            read.page.truncate(filling.room);
            let shown = read.page.rows.into_iter().filter_map(|row| lookup.shown(row));
            filling.add(shown.collect(), read.page.bound);
            gaps.add(read.gaps);
            checks.add(read.checks);
            match filling.next_round(now.elapsed() < timeout / 2) {
                Some((bound, entries)) if gaps.is_empty() || lookup.is_partial => {
                    (reading.range, reading.limit) = (reading.range.after(bound), entries);
                }
                _ => break,
            }
        }
        let audience = lookup.visible.as_ref().map_or(Audience::Service, |_| Audience::User);
        let mut missing = gaps.missing(kind, audience);
        if !missing.is_empty() {
            metrics.incomplete_lookups.inc();
            if !lookup.is_partial {
                return Err(incomplete(&missing));
            }
        } else if lookup.index.is_unique {
            let mut doubt = self
                .doubt_uniqueness(&lookup.deployment, &lookup.index, checks, reading.wait_until)
                .await;
            // Other hosts may already run a revision without the index.
            if let Some(row) = doubled.filter(|_| doubt.is_none()) {
                let found = self.duplicate(kind, &lookup.index, &row).await?;
                doubt = found.map(|_| Doubt::Duplicates([row].into()));
            }
            missing.extend(doubt.map(|doubt| audience.duplicates(kind, &doubt)));
        }
        let last = filling.cursor(audience, !gaps.is_empty())?;
        let page = Page {
            cursor: last.map(|entry| cursors::of_lookup(lookup.index.id, &lookup.range, entry)),
            rows: filling.rows.iter().filter_map(keyed).collect(),
            complete: missing.is_empty(),
            missing,
        };
        Ok((page, filling.bound))
    }
}

/// The entries that a lookup asks for.
pub(super) fn range(index: &Index, equals: &[&str], lookup: &Lookup) -> Result<Range, String> {
    let names = || Vec::from_iter(index.fields.iter().map(|it| it.name.as_str())).join(", ");
    if equals.len() > index.fields.len() {
        return Err(format!(
            "`equals` has {} values, but the fields are: {}",
            equals.len(),
            names()
        ));
    }
    let append = |start: &[u8], field: &Field, json: &str| {
        let mut bytes = start.to_vec();
        let element = if field.is_list { "an element of " } else { "" };
        let misfit = || format!("expected {} for {element}`{}`, not {json:.80}", field.kind, field.name);
        field.kind.encode(json, &mut bytes).map(|()| bytes).ok_or_else(misfit)
    };
    let start = index
        .fields
        .iter()
        .zip(equals)
        .try_fold(Vec::new(), |start, (field, json)| append(&start, field, json))?;
    let (lower, upper) = (
        lookup.gt.as_ref().or(lookup.gte.as_ref()),
        lookup.lt.as_ref().or(lookup.lte.as_ref()),
    );
    let has_bounds = lower.is_some() || upper.is_some();
    if lookup.gt.is_some() && lookup.gte.is_some() || lookup.lt.is_some() && lookup.lte.is_some() {
        return Err("give one of `gt` and `gte`, and one of `lt` and `lte`".to_owned());
    }
    let mut range = match (index.fields.get(equals.len()), &lookup.prefix) {
        (_, None) if !has_bounds => Range::prefix(&start),
        (None, _) => {
            return Err(format!(
                "`equals` leaves no field for a prefix or a bound; the fields are: {}",
                names()
            ));
        }
        (Some(_), Some(_)) if has_bounds => return Err("`prefix` cannot be combined with a bound".to_owned()),
        (Some(Field { name, kind, .. }), Some(_)) if *kind != Kind::Text => {
            return Err(format!(
                "`prefix` is for strings, but `{name}` is {kind}: use bounds such as `gte` and `lt`"
            ));
        }
        (Some(_), Some(prefix)) => {
            let mut bytes = start;
            encode_prefix(prefix.get(), &mut bytes).ok_or("`prefix` must be a string")?;
            Range::prefix(&bytes)
        }
        (Some(field), None) => {
            let mut range = Range::prefix(&[&start[..], &[PRESENT]].concat());
            range.end = [&start[..], &[END]].concat();
            if let Some(json) = lower {
                range.start = append(&start, field, json.get())?;
                range.start.extend(lookup.gt.as_ref().map(|_| END));
            }
            if let Some(json) = upper {
                range.end = append(&start, field, json.get())?;
                range.end.extend(lookup.lte.as_ref().map(|_| END));
            }
            range
        }
    };
    range.is_descending = match lookup.order.as_deref() {
        None | Some("asc") => false,
        Some("desc") => true,
        Some(other) => return Err(format!("invalid `order` `{other:.40}`: expected asc or desc")),
    };
    Ok(range)
}
