//! The host functions of `wit/rows.wit`.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, Lsn};
use granary_core::rows::layout::{Members, Values};
use granary_core::system::Row;
use serde_json::value::RawValue;

use super::bodies::{Count, Lookup, Page};
use super::claimer::Claimer;
use super::finder::{Finding, RowFinder};
use super::footprint::Footprint;
use super::lookup::Plan;
use crate::turn::scope::Scope;

/// Answers the lookup of a turn that has seen the log up to `seen`.
pub(crate) async fn find(scope: &Scope, kind: &str, lookup: Lookup, seen: Lsn) -> Result<Page, CallFailure> {
    let footprint = |plan: &Plan, page: &Page| (Footprint::of_page_alone(plan, page), page.complete);
    read_index(scope, kind, lookup.for_page()?, seen, RowFinder::find, footprint).await
}

/// Likewise for a count.
pub(crate) async fn count(scope: &Scope, kind: &str, lookup: Lookup, seen: Lsn) -> Result<Count, CallFailure> {
    let footprint = |_: &Plan, (count, footprint): &(Count, Footprint)| (footprint.clone(), count.complete);
    let counted = read_index(scope, kind, lookup.for_count(), seen, RowFinder::count, footprint).await;
    counted.map(|(count, _)| count)
}

/// The method of a [`RowFinder`] that answers a lookup.
type Reader<T> = fn(Arc<dyn RowFinder>, GrainType, String, Lookup, Duration) -> Finding<T>;

/// `footprint` tells a live read what the result depends on, and whether it is complete.
async fn read_index<T>(
    scope: &Scope,
    kind: &str,
    mut lookup: Lookup,
    seen: Lsn,
    read: Reader<T>,
    footprint: fn(&Plan, &T) -> (Footprint, bool),
) -> Result<T, CallFailure> {
    let (env, claimer) = (&*scope.env, Claimer::of(scope));
    let kind = GrainType::new(kind).map_err(|error| CallFailure::before(Code::UnknownType, error.to_string()))?;
    if env.chosen().is_none() {
        // Here grains hear replies before their commits are durable, but a lookup sees only durable rows.
        let horizon = env.claimant().map_or(Lsn(0), |claimant| claimant.horizon());
        env.reached(seen.max(horizon), claimer.time_left()).await?;
    }
    let current = scope.note_type(&kind, env.find(&scope.running, &kind).await)?;
    lookup.is_strict = !scope.running.contract.rules().is_earlier();
    let index = lookup.index.take().unwrap_or_default();
    // If only the finder accepts the lookup, it has another revision, for which a live read runs again anyway.
    let plan = || Plan::new(&current, &index, &lookup, None).ok().map(Box::new);
    let live = scope.follower().and_then(|recorder| Some((recorder, plan()?)));
    let found = read(env.finder()?, kind, index, lookup, claimer.time_left()).await?;
    if let Some((recorder, plan)) = live {
        let (footprint, is_complete) = footprint(&plan, &found);
        recorder.note_range(&current.kind, &plan, footprint, is_complete);
    }
    Ok(found)
}

pub(crate) fn invalid_claim(why: impl ToString) -> CallFailure {
    CallFailure::before(Code::BadArguments, format!("invalid claim: {:.200}", why.to_string()))
}

/// `given` has JSON for each field of the index `name`.
pub(crate) async fn claim(scope: &Scope, kind: &str, name: &str, given: &[String]) -> Result<(), CallFailure> {
    let (env, running) = (&*scope.env, &*scope.running);
    if !(scope.may_commit || scope.is_dry_run()) || kind != env.name().kind.as_str() {
        let detail = "only a method that commits can claim a value, and only in its own type's indexes";
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let Some((_, index)) = running.contract.index(name).filter(|(spec, _)| spec.unique) else {
        let detail = format!("`{}` has no unique index `{name:.128}`", env.name().kind);
        return Err(CallFailure::before(Code::UnknownIndex, detail));
    };
    if given.len() != index.fields.len() {
        return Err(invalid_claim(format!("the index has {} fields", index.fields.len())));
    }
    let mut values = Values {
        bytes: Vec::new(),
        has_null: false,
    };
    for (field, value) in index.fields.iter().zip(given) {
        let value: &RawValue = serde_json::from_str(value).map_err(invalid_claim)?;
        values.push(field, value.get()).map_err(invalid_claim)?;
    }
    let value = index.id.unique_value(&values.bytes);
    let row = env.claimant().and_then(|claimant| claimant.row());
    let row = row.as_ref().and_then(|Row { json, .. }| Members::of(json.as_ref()?));
    let is_own = row.is_some_and(|row| index.unique_values(&row).any(|own| own == value));
    // A grain that is held back may run a revision with an index that has been dropped since.
    let is_current = env.current().contract.indexes().any(|(_, it)| it.id == index.id);
    match values.has_null || is_own || !is_current || scope.is_dry_run() {
        true => Ok(()),
        false => Claimer::of(scope).claim(vec![value]).await,
    }
}
