//! The functions of the reserved type `#rows`. `docs/reference/rows.md` specifies them.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestCall;
use granary_core::id::{GrainType, Lsn};
use granary_core::rows::layout::{Members, Values};
use granary_core::system::Row;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::claimer::Claimer;
use crate::deployed::Deployed;
use crate::turn::scope::Scope;

pub(crate) const ROWS_TYPE: &str = "#rows";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Claim<'a> {
    index: String,
    #[serde(borrow)]
    values: Vec<&'a RawValue>,
}

/// Answers a call by a turn that has seen the log up to `seen`.
pub(crate) async fn call(scope: &Scope, call: GuestCall, seen: Lsn) -> Result<Vec<u8>, CallFailure> {
    let (env, running, claimer) = (&*scope.env, &*scope.running, Claimer::of(scope));
    match call.method.as_str() {
        "find" => {
            let kind =
                GrainType::new(&call.key).map_err(|error| CallFailure::before(Code::UnknownType, error.to_string()))?;
            if env.chosen().is_none() {
                // Here grains hear replies before their commits are durable, but a lookup sees only durable rows.
                let horizon = env.claimant().map_or(Lsn(0), |claimant| claimant.horizon());
                env.reached(seen.max(horizon), claimer.time_left()).await?;
            }
            env.find(running, &kind).await?;
            env.finder()?.find(kind, call.args, claimer.time_left()).await
        }
        "claim" if !scope.may_commit || call.key != env.name().kind.as_str() => {
            let detail = "only a method that commits can claim a value, and only in its own type's indexes";
            Err(CallFailure::before(Code::EffectNotAllowed, detail))
        }
        "claim" => claim(running, &call.args, claimer).await.map(|()| b"null".to_vec()),
        other => Err(CallFailure::before(
            Code::UnknownMethod,
            format!("`{ROWS_TYPE}` has no function `{other:.40}`"),
        )),
    }
}

async fn claim(running: &Deployed, args: &[u8], claimer: Claimer<'_>) -> Result<(), CallFailure> {
    let env = claimer.env;
    let invalid =
        |why: &dyn std::fmt::Display| CallFailure::before(Code::BadArguments, format!("invalid claim: {why:.200}"));
    let claim: Claim<'_> = serde_json::from_slice(args).map_err(|error| invalid(&error.to_string()))?;
    let Some((_, index)) = running.contract.index(&claim.index).filter(|(spec, _)| spec.unique) else {
        let detail = format!("`{}` has no unique index `{:.128}`", env.name().kind, claim.index);
        return Err(CallFailure::before(Code::UnknownIndex, detail));
    };
    if claim.values.len() != index.fields.len() {
        return Err(invalid(&format!("the index has {} fields", index.fields.len())));
    }
    let mut values = Values {
        bytes: Vec::new(),
        has_null: false,
    };
    for (field, value) in index.fields.iter().zip(claim.values) {
        values.push(field, value.get()).map_err(|why| invalid(&why))?;
    }
    let value = index.id.unique_value(&values.bytes);
    let row = env.claimant().and_then(|claimant| claimant.row());
    let row = row.as_ref().and_then(|Row { json, .. }| Members::of(json.as_ref()?));
    let is_own = row.is_some_and(|row| index.unique_values(&row).any(|own| own == value));
    // A grain that is held back may run a revision with an index that has been dropped since.
    let is_current = env.current().contract.indexes().any(|(_, it)| it.id == index.id);
    match values.has_null || is_own || !is_current {
        true => Ok(()),
        false => claimer.claim(vec![value]).await,
    }
}
