//! The committed rows of one type, with its current indexes and the values that turns have announced.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName};
use granary_core::identity::User;
use granary_core::rows::entries::Content;
use granary_core::rows::layout::{Index, IndexId};
use granary_core::system::{Row, UniqueValue};
use granary_grain::deployed::Deployed;
use granary_grain::rows::bodies::{Count, Lookup, Page};
use granary_grain::rows::footprint::Footprint;
use granary_grain::rows::lookup::Plan;
use granary_grain::rows::rivals::require_coverage;
use granary_schema::description::Contract;

use super::entries::Entries;

#[derive(Debug, Default)]
pub(super) struct Table {
    /// Also the grains of a revision without a row method, because a later revision's indexes lack them.
    contents: BTreeMap<GrainKey, Content>,
    indexes: BTreeMap<IndexId, Entries>,
    /// What each grain has announced, and the same by value.
    wanted: BTreeMap<GrainKey, Vec<UniqueValue>>,
    wanting: BTreeMap<UniqueValue, BTreeSet<GrainKey>>,
    /// Whether no replica responds to a lookup.
    pub(super) lacks_hosts: bool,
}

/// What an index says about a claim.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Search {
    /// A deploy has dropped the index.
    Dropped,
    /// This grain's row has the value.
    Held(GrainKey),
    /// These grains have announced the value, and have to be asked.
    Wanted(Index, Vec<GrainKey>),
}

impl Table {
    /// Makes a revision's indexes the current ones, and builds the new ones from the committed rows.
    pub(super) fn define(&mut self, contract: &Contract) {
        self.indexes.retain(|id, _| contract.index_by_id(*id).is_some());
        for (_, index) in contract.indexes() {
            let build = || Entries::build(index.clone(), self.contents.iter());
            self.indexes.entry(index.id).or_insert_with(build);
        }
    }

    /// Follows a commit, after which the grain has this row in its system state.
    pub(super) fn commit(&mut self, key: &GrainKey, exists: bool, row: Option<&Row>) {
        self.announce(key, row.map_or(&[], |row| &row.wanted));
        let (old, new) = (self.contents.remove(key).unwrap_or_default(), Content::of(exists, row));
        if old != new {
            for entries in self.indexes.values_mut() {
                entries.replace(key, &old, &new);
            }
        }
        if new != Content::None {
            self.contents.insert(key.clone(), new);
        }
    }

    /// Answers a lookup. `current` is the revision that was last [defined](Table::define).
    pub(super) fn find(
        &self,
        current: &Deployed,
        name: &str,
        lookup: &Lookup,
        user: Option<&User>,
    ) -> Result<Page, CallFailure> {
        let plan = Plan::new(current, name, lookup, user)?;
        self.entries(&plan).page(&current.kind, &plan, self.lacks_hosts)
    }

    /// Likewise for a count.
    pub(super) fn count(
        &self,
        current: &Deployed,
        name: &str,
        lookup: &Lookup,
        user: Option<&User>,
    ) -> Result<(Count, Footprint), CallFailure> {
        let plan = Plan::new(current, name, lookup, user)?;
        self.entries(&plan).count(&current.kind, &plan, self.lacks_hosts)
    }

    /// Looks for the other grains that have or want a value.
    pub(super) fn search(&self, claimant: &GrainName, value: &UniqueValue) -> Result<Search, CallFailure> {
        let Some(entries) = IndexId::of(value).and_then(|(id, _)| self.indexes.get(&id)) else {
            return Ok(Search::Dropped);
        };
        let is_other = |key: &&GrainKey| **key != claimant.key;
        if let Some(holder) = entries.holders(value).find(is_other) {
            return Ok(Search::Held(holder.clone()));
        }
        require_coverage(claimant, &entries.gaps(), entries.has_check_begun)?;
        let wanting = self.wanting.get(value).into_iter().flatten().filter(is_other);
        Ok(Search::Wanted(entries.index.clone(), wanting.cloned().collect()))
    }

    pub(super) fn has_check_begun(&self, index: IndexId) -> bool {
        self.indexes.get(&index).is_some_and(|entries| entries.has_check_begun)
    }

    fn entries(&self, plan: &Plan) -> &Entries {
        (self.indexes.get(&plan.index.id)).expect("every deploy defines its indexes")
    }

    fn announce(&mut self, key: &GrainKey, values: &[UniqueValue]) {
        for value in self.wanted.remove(key).unwrap_or_default() {
            let mut keys = self.wanting.remove(&value).unwrap_or_default();
            keys.remove(key);
            if !keys.is_empty() {
                self.wanting.insert(value, keys);
            }
        }
        for value in values {
            self.wanting.entry(value.clone()).or_default().insert(key.clone());
        }
        if !values.is_empty() {
            self.wanted.insert(key.clone(), values.to_vec());
        }
    }
}

#[cfg(test)]
mod tests;
