//! Evaluates a grain's row for a memory that is about to be committed, and claims its new unique values.
//!
//! **Not here:** when a commit carries the row (the machine), and indexing it (`granary_storage`).

mod admission;
mod claims;
mod functions;
mod trial;

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, RequestId};
use granary_core::system::{ROW_LIMIT, Row, UniqueValue};
use granary_grain::activation::TurnEnd;
use granary_grain::staged::TurnEffects;
use granary_protocol::rows::layout::{Index, IndexId, Members};
use granary_schema::description::{Contract, RowContract};

use self::admission::admit;
pub(super) use self::claims::Claimer;
pub(super) use self::functions::{ROWS_TYPE, function};
pub use self::trial::{TriedValues, WantedValue, wanted_values};
use super::answer::{result_alone, turn_end, turn_failure};
use super::log_only::LogOnly;
use crate::activation::Parts;
use crate::activation::grain::Grain;
use crate::activation::resident_instance::ResidentInstance;

/// How long an upgrade or a replacement may wait for its claims.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the row to the effects of a turn that would commit. After a failure the turn must be undone.
pub(super) async fn after_turn(
    grain: &Grain,
    resident: &mut ResidentInstance,
    (effects, id): (&mut TurnEffects, RequestId),
    claimer: Claimer<'_>,
) -> Result<(), TurnEnd> {
    let old = effects.committed_row().cloned();
    let result = async {
        let row = evaluate(&grain.parts, (&grain.name, id), resident, old.as_deref()).await?;
        admit(grain, claimer, (old.as_deref(), row), false).await
    };
    match result.await {
        Ok(row) => {
            effects.row = row.map(Into::into);
            Ok(())
        }
        Err(failure) => {
            let (level, message) = (
                granary_core::guest::LogLevel::Warn,
                format!("the turn was undone: {failure}"),
            );
            grain.parts.records.note(&grain.name, id, level, message);
            // A duplicate is an ordinary refusal: the grain need not rest, and a delivery is not tried again.
            Err(if failure.code == Code::Duplicate {
                TurnEnd::Undone(failure)
            } else {
                TurnEnd::Failed(failure)
            })
        }
    }
}

/// The row of an instance that takes the place of the grain's, with `old` as the committed one.
pub(in crate::activation) async fn of_new_memory(
    grain: &Grain,
    resident: &mut ResidentInstance,
    old: Option<&Row>,
    is_upgrade: bool,
) -> Result<Option<Row>, CallFailure> {
    let row = evaluate(&grain.parts, (&grain.name, RequestId([0; 16])), resident, None).await?;
    let claimer = Claimer {
        deadline: grain.parts.clock.time().plus_nanos(CLAIM_TIMEOUT.as_nanos() as u64),
        waiting: &[],
        names_holder: true,
    };
    admit(grain, claimer, (old, row), is_upgrade).await
}

/// The unique indexes for which a row of an earlier revision lacks the fields.
fn unique_indexes_without<'a>(contract: &'a Contract, old: Option<&Row>) -> Vec<&'a Index> {
    let before = old.and_then(|it| Members::of(it.json.as_deref()?));
    let was_in = |index: &Index| match &before {
        Some(before) => index.values(before).is_ok(),
        None => old.is_some_and(|old| old.shape != 0),
    };
    let indexes = contract.row.iter().flat_map(|row| &row.indexes);
    indexes.filter(|index| index.is_unique && !was_in(index)).collect()
}

/// Calls the row method, if the revision has one, and checks its result unless that equals the `known` row.
pub(super) async fn evaluate(
    parts: &Parts,
    (grain, id): (&GrainName, RequestId),
    resident: &mut ResidentInstance,
    known: Option<&Row>,
) -> Result<Option<Row>, CallFailure> {
    let ResidentInstance {
        instance, deployment, ..
    } = resident;
    let Some(contract) = &deployment.contract.row else {
        return Ok(None);
    };
    let host = Arc::new(LogOnly {
        grain: grain.clone(),
        id,
        records: parts.records.clone(),
        config: parts.configs.of(&grain.kind),
        configs: parts.configs.clone(),
        until: Instant::now(),
        refusal: (Code::Forbidden, "a row method cannot call other grains"),
    });
    let bad = |why: &dyn std::fmt::Display| {
        parts.metrics.failed_turns.inc();
        CallFailure::before(Code::BadRow, format!("the row method `{}` {why}", contract.method))
    };
    let answer = instance
        .call(host, grain.key.as_str(), &id.to_string(), &contract.method, b"[]")
        .await;
    let json = match turn_end(answer) {
        Ok(end) => result_alone(end, false).map_err(|failure| bad(&format!("has failed: {}", failure.detail)))?,
        Err(failure) if failure.did_not_run() || turn_failure(&failure).code == Code::Overloaded => {
            return Err(CallFailure::before(Code::Overloaded, failure.to_string()));
        }
        Err(failure) => return Err(bad(&format!("has failed: {failure}"))),
    };
    let json = std::str::from_utf8(json.trim_ascii()).map_err(|error| bad(&error))?;
    let known = known
        .filter(|known| known.shape == contract.shape)
        .and_then(|it| it.json.as_ref());
    let json = match known {
        _ if json == "null" => None,
        Some(known) if **known == *json => Some(known.clone()),
        _ => Some(checked(contract, json).map_err(|why| bad(&why))?),
    };
    Ok(Some(Row {
        shape: contract.shape,
        json,
        ..Row::default()
    }))
}

/// The row with all its declared properties, so that one that is missing means an earlier revision.
fn checked(contract: &RowContract, json: &str) -> Result<Arc<str>, String> {
    if json.len() > ROW_LIMIT {
        return Err(format!("has returned {} bytes: a row may have {ROW_LIMIT}", json.len()));
    }
    let members = Members::of(json).ok_or("has returned neither an object nor null")?;
    let mut missing = contract
        .properties
        .keys()
        .filter(|name| members.get(name).is_none())
        .peekable();
    if missing.peek().is_some() {
        let start = &json[..json.len() - 1];
        let nulls = Vec::from_iter(missing.map(|name| format!("{}:null", serde_json::Value::from(name.as_str()))));
        let comma = if members.0.is_empty() { "" } else { "," };
        return checked(contract, &format!("{start}{comma}{}}}", nulls.join(",")));
    }
    for index in &contract.indexes {
        index
            .values(&members)
            .map_err(|why| format!("has returned a row that cannot be indexed: {why}"))?;
    }
    Ok(json.into())
}

/// The unique values that `new` has and `old` has not.
fn new_values(contract: &Contract, old: Option<&Row>, new: Option<&Row>, exempt: &[IndexId]) -> Vec<UniqueValue> {
    let (old_json, new_json) = (
        old.and_then(|it| it.json.as_deref()),
        new.and_then(|it| it.json.as_deref()),
    );
    let Some(new_json) = new_json.filter(|_| new_json != old_json) else {
        return Vec::new();
    };
    let indexes = contract.row.iter().flat_map(|row| &row.indexes);
    let mut indexes = indexes.filter(|index| index.is_unique).peekable();
    let Some(after) = indexes.peek().and_then(|_| Members::of(new_json)) else {
        return Vec::new();
    };
    let before = old_json.and_then(Members::of);
    let mut values = Vec::new();
    for index in indexes.filter(|index| !exempt.contains(&index.id)) {
        values.extend(index.new_values(before.as_ref(), &after));
    }
    values.sort_unstable();
    values.dedup();
    values
}
