//! Predicts whether an upgrade or a replacement would be refused for a unique value, without claiming it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, RequestId, Revision};
use granary_core::system::{Row, UniqueValue};
use granary_grain::rows::claimer::CLAIM_TIMEOUT;
use granary_grain::rows::evaluation::{NO_CALLS, changed_properties, evaluate};
use granary_grain::rows::finder::Rival;
use granary_grain::rows::values::{duplicate, index_of, new_values, unique_indexes_without};
use granary_protocol::rows::layout::IndexId;
use granary_schema::description::Contract;
use serde::{Deserialize, Serialize};

use super::log_only::log_only;
use super::untracked::Untracked;
use crate::activation::Parts;
use crate::activation::jobs::image::GrainImage;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

/// Bytes of values and keys that one host remembers in a dry run. Later values are still compared with those, and with
/// the index.
const REMEMBERED_BYTES: usize = 16 << 20;

/// The unique values that no index has yet, of the grains that one dry run has tried.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TriedValues {
    holders: HashMap<UniqueValue, TriedHolder>,
    bytes: usize,
    has_claims: bool,
    /// Grains that had passed when they were tried, each with its revision, the value that it loses and the holder.
    overruled: BTreeMap<GrainKey, (Revision, UniqueValue, GrainKey)>,
    /// For each new index with duplicates, two grains that keep the same value.
    shared: BTreeMap<IndexId, (GrainKey, GrainKey)>,
    /// The properties of the row that the module computes differently. The report takes them to other hosts.
    #[serde(skip)]
    pub changed: BTreeSet<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct TriedHolder {
    key: GrainKey,
    revision: Revision,
    /// Whether the value is new to the grain. Two grains that both keep one are upgraded, and listed as duplicates.
    claims: bool,
}

/// A unique value that a grain would have after a replacement.
#[derive(Debug)]
pub struct WantedValue {
    pub value: UniqueValue,
    /// The name of its index.
    pub index: String,
    /// The grain that has it now, which may be the same one.
    pub holder: Option<GrainKey>,
}

impl TriedValues {
    /// Whether all values that could collide were compared.
    pub fn is_complete(&self) -> bool {
        self.bytes <= REMEMBERED_BYTES || !self.has_claims
    }

    /// Adds another host's values.
    pub fn merge(&mut self, other: TriedValues) {
        (self.bytes, self.has_claims) = (self.bytes.max(other.bytes), self.has_claims || other.has_claims);
        self.overruled.extend(other.overruled);
        self.shared.extend(other.shared);
        for (value, theirs) in other.holders {
            self.remember(value, theirs);
        }
    }

    /// Two grains that would be duplicates in a new index, if any were found.
    pub fn duplicate(&self, index: IndexId) -> Option<&(GrainKey, GrainKey)> {
        self.shared.get(&index)
    }

    /// The grains that would be refused although their own trial has passed, with their revisions.
    pub fn refusals(self, target: &Deployment) -> impl Iterator<Item = (GrainKey, Revision, CallFailure)> {
        self.overruled.into_iter().map(|(key, (revision, value, holder))| {
            let holder = GrainName::new(target.kind.clone(), holder);
            (key, revision, duplicate(&target.contract, &value, Some(holder)))
        })
    }

    /// Fails with `duplicate` if the upgrade to `target` gives the grain a value that another one has, or would get.
    pub(in crate::activation::jobs) async fn add(
        &mut self,
        parts: &Parts,
        (grain, revision, target): (&GrainName, Revision, &Contract),
        (old, new): (Option<&Row>, Option<&Row>),
    ) -> Result<(), CallFailure> {
        self.changed.extend(changed_properties(target, old, new));
        let exempt = Vec::from_iter(unique_indexes_without(target, old).iter().map(|index| index.id));
        let claimed = new_values(target, old, new, &exempt);
        // No lookup finds the values that grains keep in an index which the current revision lacks.
        let current = parts.modules.revisions(&grain.kind)?.current();
        let searchable = Vec::from_iter(current.contract.indexes().map(|(_, index)| index.id));
        let mut kept = new_values(target, None, new, &searchable);
        kept.retain(|value| claimed.binary_search(value).is_err());
        let (values, mut passed) = (claimed.into_iter().map(|value| (value, true)), Vec::new());
        for (value, claims) in values.chain(kept.into_iter().map(|value| (value, false))) {
            let key = grain.key.clone();
            let tried = TriedHolder { key, revision, claims };
            let holder = match self.rival(&value, &tried) {
                _ if !claims => None,
                Some(known) => Some(known.key.clone()),
                None => holder_of(parts, grain, &value).await?,
            };
            if let Some(key) = holder {
                return Err(duplicate(target, &value, Some(GrainName::new(grain.kind.clone(), key))));
            }
            passed.push((value, tried));
        }
        for (value, tried) in passed {
            self.bytes += value.len() + grain.key.as_str().len() + size_of::<(UniqueValue, TriedHolder)>();
            self.has_claims |= tried.claims;
            if self.bytes <= REMEMBERED_BYTES {
                self.remember(value, tried);
            }
        }
        Ok(())
    }

    /// In a collision, the grain that claims the value loses.
    fn remember(&mut self, value: UniqueValue, new: TriedHolder) {
        let keeps_it_too = |known: &&TriedHolder| known.key != new.key && !known.claims && !new.claims;
        if let Some((known, (index, _))) = self.holders.get(&value).filter(keeps_it_too).zip(IndexId::of(&value)) {
            self.shared.entry(index).or_insert((known.key.clone(), new.key.clone()));
        }
        let (winner, loser) = match self.rival(&value, &new).cloned() {
            _ if self.overruled.contains_key(&new.key) => return,
            Some(known) if new.claims => (known, Some(new)),
            known => (new, known),
        };
        let refusal = |it: TriedHolder| (it.key, (it.revision, value.clone(), winner.key.clone()));
        self.overruled.extend(loser.map(refusal));
        self.holders.insert(value, winner);
    }

    fn rival(&self, value: &UniqueValue, of: &TriedHolder) -> Option<&TriedHolder> {
        let known = self
            .holders
            .get(value)
            .filter(|it| !self.overruled.contains_key(&it.key))?;
        (known.key != of.key && (known.claims || of.claims)).then_some(known)
    }
}

impl WantedValue {
    /// Names the value for clients, which compare those of several requests.
    pub fn digest(&self) -> String {
        blake3::hash(&self.value).to_hex()[..32].to_owned()
    }

    /// How a replacement with an image of `target` fails while the holder keeps the value.
    pub fn refusal(self, target: &Deployment) -> CallFailure {
        let holder = self.holder.map(|key| GrainName::new(target.kind.clone(), key));
        duplicate(&target.contract, &self.value, holder)
    }
}

/// Evaluates the row of an image of the current revision, and looks up the unique values that the `old` row lacks.
#[boxed]
pub async fn wanted_values(
    parts: &Parts,
    grain: &GrainName,
    image: GrainImage,
    old: Option<&Row>,
) -> Result<Vec<WantedValue>, CallFailure> {
    let row = {
        let _room = reservation::of_bytes(&parts.budget, image.memory.memory_len).await?;
        let mut copy = Box::new(ResidentInstance::start(
            parts,
            grain,
            image.deployment.clone(),
            image.parts(),
        )?);
        row_of_copy(parts, grain, &mut copy).await?
    };
    let contract = &image.deployment.contract;
    let (claimed, mut wanted) = (new_values(contract, old, row.as_ref(), &[]), Vec::new());
    for value in new_values(contract, None, row.as_ref(), &[]) {
        let holder = match claimed.binary_search(&value) {
            Ok(_) => holder_of(parts, grain, &value).await?,
            Err(_) => Some(grain.key.clone()),
        };
        let index = index_of(contract, &value).0.to_owned();
        wanted.push(WantedValue { value, index, holder });
    }
    Ok(wanted)
}

/// The row of an instance that is not the grain's own.
pub(super) async fn row_of_copy(
    parts: &Parts,
    grain: &GrainName,
    copy: &mut ResidentInstance,
) -> Result<Option<Row>, CallFailure> {
    let (id, mut guest) = (RequestId([0; 16]), Untracked(&mut copy.instance));
    let host = Arc::new(log_only(parts, grain, id, Duration::ZERO, NO_CALLS));
    evaluate(&mut guest, host, (&grain.key, id), &copy.deployment.contract, None).await
}

/// The grain besides this one that has a value.
async fn holder_of(parts: &Parts, grain: &GrainName, value: &UniqueValue) -> Result<Option<GrainKey>, CallFailure> {
    match parts
        .row_finder()?
        .rival(grain.clone(), value.clone(), CLAIM_TIMEOUT)
        .await
    {
        Ok(Some(Rival::Holder(key))) => Ok(Some(key)),
        Ok(Some(Rival::Busy(_)) | None) => Ok(None),
        // That a lookup fails says nothing about the grain.
        Err(failure) => Err(CallFailure::before(Code::Overloaded, failure.detail)),
    }
}
