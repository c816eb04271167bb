//! Predicts whether an upgrade would be refused for a unique value, without claiming it.

use std::collections::HashMap;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName};
use granary_core::system::{Row, UniqueValue};
use granary_schema::description::Contract;

use super::claims::duplicate;
use super::{CLAIM_TIMEOUT, new_values, unique_indexes_without};
use crate::activation::{Parts, Rival};

/// Bytes of values and keys that one dry run remembers. Later values are still compared with those, and with the index.
const REMEMBERED_BYTES: usize = 16 << 20;

/// The unique values that no index has yet, of the grains that one dry run has tried on this host.
#[derive(Debug, Default)]
pub struct TriedValues {
    /// Each with whether its grain has to claim it.
    holders: HashMap<UniqueValue, (GrainKey, bool)>,
    bytes: usize,
}

impl TriedValues {
    /// Fails with `duplicate` if the upgrade to `target` gives the grain a value that another one has, or would get.
    pub(in crate::activation::jobs) async fn add(
        &mut self,
        parts: &Parts,
        (grain, target): (&GrainName, &Contract),
        (old, new): (Option<&Row>, Option<&Row>),
    ) -> Result<(), CallFailure> {
        let exempt = Vec::from_iter(unique_indexes_without(target, old).iter().map(|index| index.id));
        let claimed = new_values(target, old, new, &exempt);
        // No lookup finds the values that grains keep in an index which the current revision lacks.
        let current = parts.modules.revisions(&grain.kind)?.current();
        let searchable = Vec::from_iter(current.contract.indexes().map(|(_, index)| index.id));
        let mut kept = new_values(target, None, new, &searchable);
        kept.retain(|value| claimed.binary_search(value).is_err());
        let values = claimed.into_iter().map(|value| (value, true));
        for (value, is_claimed) in values.chain(kept.into_iter().map(|value| (value, false))) {
            // Two grains that both keep a value are upgraded, and listed as duplicates.
            let known = self
                .holders
                .get(&value)
                .filter(|(_, has_claimed)| is_claimed || *has_claimed);
            let mut holder = known.map(|(key, _)| key.clone());
            if holder.is_none() && is_claimed {
                let rival = parts.row_finder()?.rival(grain.clone(), value.clone(), CLAIM_TIMEOUT);
                // That a lookup fails says nothing about the upgrade.
                let untried = |it: CallFailure| CallFailure::before(Code::Overloaded, it.detail);
                if let Some(Rival::Holder(key)) = rival.await.map_err(untried)? {
                    holder = Some(key);
                }
            }
            if let Some(key) = holder {
                return Err(duplicate(target, &value, Some(GrainName::new(grain.kind.clone(), key))));
            }
            self.bytes += value.len() + grain.key.as_str().len() + size_of::<(UniqueValue, GrainKey)>();
            if self.bytes <= REMEMBERED_BYTES {
                self.holders.insert(value, (grain.key.clone(), is_claimed));
            }
        }
        Ok(())
    }
}
