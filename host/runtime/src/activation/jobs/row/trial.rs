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

/// The new unique values of the grains that one dry run has tried on this host.
#[derive(Debug, Default)]
pub struct TriedValues {
    holders: HashMap<UniqueValue, GrainKey>,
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
        for value in new_values(target, old, new, &exempt) {
            let mut holder = self.holders.get(&value).cloned();
            if holder.is_none() {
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
                self.holders.insert(value, grain.key.clone());
            }
        }
        Ok(())
    }
}
