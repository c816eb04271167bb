//! The entries of one index, and the pages that lookups read from them.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainType};
use granary_core::rows::entries::{Content, Entry, PageRow, Range};
use granary_core::rows::layout::{Index, Members};
use granary_core::system::UniqueValue;
use granary_grain::rows::bodies::{Count, Page};
use granary_grain::rows::counting::Counting;
use granary_grain::rows::filling::{Filling, PAGE_BYTES};
use granary_grain::rows::footprint::Footprint;
use granary_grain::rows::gaps::{Gaps, MISSING_KEYS};
use granary_grain::rows::lookup::Plan;

#[derive(Debug)]
pub(super) struct Entries {
    pub(super) index: Index,
    sorted: BTreeMap<Vec<u8>, PageRow>,
    /// The grains whose row is of an earlier revision, and lacks the index's fields.
    lacking: BTreeSet<GrainKey>,
    /// The grains that have each value of a unique index.
    holders: BTreeMap<UniqueValue, BTreeSet<GrainKey>>,
    /// How many of those values have several.
    duplicates: usize,
    /// A host checks a new index as soon as it lacks no grain. Here that takes no time.
    pub(super) has_check_begun: bool,
}

impl Entries {
    pub(super) fn build<'a>(index: Index, grains: impl Iterator<Item = (&'a GrainKey, &'a Content)>) -> Entries {
        let mut entries = Entries {
            index,
            sorted: BTreeMap::new(),
            lacking: BTreeSet::new(),
            holders: BTreeMap::new(),
            duplicates: 0,
            has_check_begun: false,
        };
        grains.for_each(|(key, content)| entries.insert(key, content));
        entries.has_check_begun = entries.lacking.is_empty();
        entries
    }

    pub(super) fn replace(&mut self, key: &GrainKey, old: &Content, new: &Content) {
        self.remove(key, old);
        self.insert(key, new);
        self.has_check_begun |= self.lacking.is_empty();
    }

    /// The grains whose committed row has a unique value.
    pub(super) fn holders(&self, value: &UniqueValue) -> impl Iterator<Item = &GrainKey> {
        self.holders.get(value).into_iter().flatten()
    }

    pub(super) fn gaps(&self) -> Gaps {
        Gaps {
            lacking: self.lacking.len() as u64,
            lacking_keys: self.lacking.iter().take(MISSING_KEYS).cloned().collect(),
            ..Gaps::default()
        }
    }

    pub(super) fn page(&self, kind: &GrainType, plan: &Plan, lacks_hosts: bool) -> Result<Page, CallFailure> {
        let mut gaps = self.gaps_of_lookup(lacks_hosts);
        let mut filling = Filling::new(plan.limit);
        let mut round = (!lacks_hosts).then(|| (plan.rest.clone(), plan.limit));
        while let Some((range, limit)) = round {
            let (mut rows, mut bound) = self.scan(&range, limit);
            plan.skip_repeats(&mut filling, &mut rows);
            if rows.len() > filling.room {
                rows.truncate(filling.room);
                bound = rows.last().map(|row| row.entry.bytes.clone());
            }
            // A test upgrades all grains at once, so those that are left are stuck.
            plan.old_rows.remove(&mut rows, &mut gaps, |_| true);
            plan.fill(&mut filling, rows, bound);
            round = (filling.next_round(true)).map(|(bound, limit)| (range.after(bound), limit));
        }
        let mut missing = plan.missing(kind, &gaps)?;
        if missing.is_empty() && self.duplicates > 0 {
            missing.push(plan.audience().duplicates(kind));
        }
        plan.page(&filling, &gaps, missing)
    }

    pub(super) fn count(
        &self,
        kind: &GrainType,
        plan: &Plan,
        lacks_hosts: bool,
    ) -> Result<(Count, Footprint), CallFailure> {
        let missing = plan.missing(kind, &self.gaps_of_lookup(lacks_hosts))?;
        let mut counting = Counting::new(plan.limit);
        if !lacks_hosts {
            counting.add(self.within(&plan.range));
        }
        Ok(counting.finish(missing))
    }

    fn gaps_of_lookup(&self, lacks_hosts: bool) -> Gaps {
        Gaps {
            lacks_hosts,
            ..self.gaps()
        }
    }

    /// The rows of a range, in ascending order.
    fn within(&self, range: &Range) -> impl DoubleEndedIterator<Item = &PageRow> {
        // A lookup's lower bound may be above its upper one, on which the map would panic.
        let end = (&range.end).max(&range.start);
        self.sorted.range::<Vec<u8>, _>(&range.start..end).map(|(_, row)| row)
    }

    /// The first rows of a range, and the entry of the last one if there are more.
    fn scan(&self, range: &Range, limit: usize) -> (Vec<PageRow>, Option<Vec<u8>>) {
        let mut within = self.within(range);
        let mut next = || match range.is_descending {
            true => within.next_back(),
            false => within.next(),
        };
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < limit && bytes < PAGE_BYTES {
            let Some(row) = next() else { break };
            bytes += row.json.len();
            rows.push(row.clone());
        }
        let bound = next().and(rows.last()).map(|row| row.entry.bytes.clone());
        (rows, bound)
    }

    fn insert(&mut self, key: &GrainKey, content: &Content) {
        let Some(all) = content.values(&self.index) else {
            self.lacking.insert(key.clone());
            return;
        };
        let Content::Row(json, shape) = content else { return };
        for values in all {
            let (entry, json, shape) = (Entry::new(&values, key), json.clone(), *shape);
            self.sorted.insert(entry.bytes.clone(), PageRow { entry, json, shape });
        }
        for value in self.unique_values(content) {
            let holders = self.holders.entry(value).or_default();
            holders.insert(key.clone());
            self.duplicates += usize::from(holders.len() == 2);
        }
    }

    fn remove(&mut self, key: &GrainKey, content: &Content) {
        self.lacking.remove(key);
        for values in content.values(&self.index).unwrap_or_default() {
            self.sorted.remove(&Entry::new(&values, key).bytes);
        }
        for value in self.unique_values(content) {
            let mut holders = self.holders.remove(&value).unwrap_or_default();
            holders.remove(key);
            self.duplicates -= usize::from(holders.len() == 1);
            if !holders.is_empty() {
                self.holders.insert(value, holders);
            }
        }
    }

    fn unique_values(&self, content: &Content) -> Vec<UniqueValue> {
        let json = content.json().filter(|_| self.index.is_unique);
        let row = json.and_then(|json| Members::of(json));
        row.iter().flat_map(|row| self.index.unique_values(row)).collect()
    }
}
