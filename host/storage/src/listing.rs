//! Lists existing grains: the snapshot store's keys and the index's, merged.

use std::collections::BTreeMap;
use std::ops::Bound;

use granary_core::id::{GrainKey, GrainType};

use super::heads::value::HeadValue;
use super::heads::{Heads, Table, grain_in_key, type_key};
use super::index::{Found, Index};
use super::{Listing, StorageError};

/// The first possible key.
const FIRST_KEY: &str = "\0";

/// Lists a type's grains, see [`Storage::list`](super::Storage::list).
pub(crate) fn list(
    index: &Index,
    heads: &dyn Heads,
    (kind, prefix): (&GrainType, &str),
    after: Option<&GrainKey>,
    limit: usize,
    with_deleted: bool,
) -> Result<Listing, StorageError> {
    let start = GrainKey::new(if prefix.is_empty() { FIRST_KEY } else { prefix });
    // No key is that long, so none starts with it.
    let Ok(start) = start else {
        return Ok(Listing::default());
    };
    let mut from = match after {
        Some(after) if *after >= start => Bound::Excluded(after.clone()),
        _ => Bound::Included(start),
    };
    // One key more tells whether there are more.
    let limit_and_one = limit.saturating_add(1);
    let (mut keys, mut busy_vacancies) = (Vec::new(), Vec::new());
    while keys.len() < limit_and_one {
        let most = limit_and_one - keys.len();
        // The index is read first: a grain that a checkpoint moves meanwhile is in the snapshot store by the time the
        // store is read.
        let (indexed, upto) = index.list(kind, from.as_ref(), prefix, most);
        let window = (from.as_ref(), upto.as_ref());
        keys.extend(merge(
            indexed,
            heads,
            (kind, prefix),
            window,
            most,
            with_deleted,
            &mut busy_vacancies,
        )?);
        let Some(upto) = upto else { break };
        from = Bound::Excluded(upto);
    }
    let more = keys.len() > limit;
    keys.truncate(limit);
    Ok(Listing {
        keys,
        more,
        busy_vacancies,
    })
}

/// Returns the first existing grains of a window, `most` of them. Where the index and the snapshot store have the same
/// grain, the index is newer.
fn merge(
    indexed: Vec<Found>,
    heads: &dyn Heads,
    (kind, prefix): (&GrainType, &str),
    (from, upto): (Bound<&GrainKey>, Option<&GrainKey>),
    most: usize,
    with_deleted: bool,
    busy_vacancies: &mut Vec<GrainKey>,
) -> Result<impl Iterator<Item = GrainKey> + use<>, StorageError> {
    busy_vacancies.extend(indexed.iter().filter(|it| it.is_busy_vacancy).map(|it| it.key.clone()));
    let mut exists: BTreeMap<GrainKey, bool> = indexed
        .into_iter()
        .map(|found| (found.key, found.exists || with_deleted))
        .collect();
    let mut found = 0;
    let lower = from.map(|key| type_key(Table::Grain, kind, key.as_str()));
    let within = type_key(Table::Grain, kind, prefix);
    let lower = lower.as_ref().map(|key| &key[..]);
    heads.scan(lower, &mut |stored, value| {
        if !stored.starts_with(&within) {
            return false;
        }
        let Some(grain) = grain_in_key(stored) else { return true };
        if upto.is_some_and(|upto| grain.key > *upto) {
            return false;
        }
        exists.entry(grain.key).or_insert_with_key(|key| {
            let alive = with_deleted || HeadValue::exists(value);
            if !alive && HeadValue::decode(value).is_ok_and(|value| value.stored_head().is_busy_vacancy()) {
                busy_vacancies.push(key.clone());
            }
            found += usize::from(alive);
            alive
        });
        found < most
    })?;
    let alive = exists.into_iter().filter(|(_, alive)| *alive);
    Ok(alive.map(|(key, _)| key).take(most))
}
