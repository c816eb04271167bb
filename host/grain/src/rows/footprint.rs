//! Decides which changes of rows can alter a page or a count, so that a watch repeats its lookup only after those.
//!
//! The change feed has only a grain's new row. So a result's footprint keeps its keys, to notice a row that leaves.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::codec::{DecodeError, Reader, put_bytes};
use granary_core::id::GrainKey;
use granary_core::rows::entries::{Content, Entry, Range};
use granary_core::rows::layout::{Index, IndexId};
use granary_core::system::Encoding;

use super::bodies::Page;
use super::cursors::entry_of_lookup;
use super::lookup::Plan;

/// Stands for a grain's key, which may have 1,024 bytes, while a count keeps 10,000 of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyHash([u8; 16]);

/// What the result of a lookup depends on. The default is that of an empty page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The grains on the page, or those that were counted, in ascending order.
    keys: Vec<KeyHash>,
    extent: Extent,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Extent {
    /// The page is the last.
    #[default]
    LastPage,
    /// The page ends at this entry.
    PageUpTo(Vec<u8>),
    /// All grains in the range were counted.
    WholeCount,
    /// The count has exceeded its limit.
    FullCount,
}

/// The new rows of some grains of one type. It encodes their entries once, however many footprints are compared with it.
#[derive(Debug)]
pub struct Changed {
    contents: Vec<(GrainKey, Content)>,
    keys: Vec<KeyHash>,
    entries: BTreeMap<IndexId, BTreeMap<Vec<u8>, KeyHash>>,
}

impl KeyHash {
    pub(super) fn of(key: &str) -> KeyHash {
        let hash = blake3::hash(key.as_bytes());
        KeyHash(std::array::from_fn(|at| hash.as_bytes()[at]))
    }
}

impl Footprint {
    /// `bound` is the entry at which the page ends, unless it is the last.
    pub fn of_page(page: &Page, bound: Option<Vec<u8>>) -> Footprint {
        let keys = BTreeSet::from_iter(page.rows.iter().map(|row| KeyHash::of(&row.key)));
        Footprint {
            keys: Vec::from_iter(keys),
            extent: bound.map_or(Extent::LastPage, Extent::PageUpTo),
        }
    }

    /// Likewise for a turn, which has only the page. If that is short, any later row might have been on it.
    pub(crate) fn of_page_alone(plan: &Plan, page: &Page) -> Footprint {
        let cursor = page.cursor.as_ref().filter(|_| page.rows.len() == plan.limit);
        Footprint::of_page(
            page,
            cursor.and_then(|it| entry_of_lookup(plan.index.id, &plan.range, it)),
        )
    }

    pub(super) fn of_count(keys: BTreeSet<KeyHash>, more: bool) -> Footprint {
        Footprint {
            keys: Vec::from_iter(keys),
            extent: if more { Extent::FullCount } else { Extent::WholeCount },
        }
    }

    /// Whether `plan`, which has left this footprint, may have another result after these changes.
    pub fn is_touched(&self, plan: &Plan, changed: &mut Changed) -> bool {
        self.is_touched_in(&plan.index, &plan.rest, changed)
    }

    /// About the bytes that it takes.
    pub(crate) fn cost(&self) -> usize {
        size_of_val(&self.keys[..])
    }

    /// [`Footprint::is_touched`] for the index and the range of a plan.
    pub(crate) fn is_touched_in(&self, index: &Index, range: &Range, changed: &mut Changed) -> bool {
        let has = |key: &KeyHash| self.keys.binary_search(key).is_ok();
        let own = Vec::from_iter(changed.keys.iter().copied().filter(has));
        let entries = changed.entries(index).range(range.start.clone()..);
        let mut within = entries.take_while(|(entry, _)| range.contains(entry));
        match &self.extent {
            Extent::LastPage => !own.is_empty() || within.next().is_some(),
            Extent::PageUpTo(bound) => !own.is_empty() || within.any(|(entry, _)| range.order(entry, bound).is_le()),
            // A row that changes but stays in the range leaves a count as it is.
            Extent::WholeCount | Extent::FullCount => {
                let within = BTreeSet::from_iter(within.map(|(_, key)| key));
                let has_entered = matches!(self.extent, Extent::WholeCount) && within.iter().any(|key| !has(key));
                has_entered || own.iter().any(|key| !within.contains(key))
            }
        }
    }
}

/// For the replies of [live reads](crate::live).
impl Encoding for Footprint {
    fn put(&self, out: &mut Vec<u8>) {
        (self.keys.len() as u64).put(out);
        self.keys.iter().for_each(|key| key.0.put(out));
        match &self.extent {
            Extent::LastPage => out.push(0),
            Extent::PageUpTo(bound) => {
                out.push(1);
                put_bytes(out, bound);
            }
            Extent::WholeCount => out.push(2),
            Extent::FullCount => out.push(3),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Footprint, DecodeError> {
        let keys = Vec::<[u8; 16]>::take(reader)?.into_iter().map(KeyHash).collect();
        let extent = match reader.byte()? {
            0 => Extent::LastPage,
            1 => Extent::PageUpTo(reader.bytes()?.to_vec()),
            2 => Extent::WholeCount,
            3 => Extent::FullCount,
            _ => return Err(reader.error("an extent from 0 to 3")),
        };
        Ok(Footprint { keys, extent })
    }
}

impl Changed {
    pub fn new(contents: Vec<(GrainKey, Content)>) -> Changed {
        Changed {
            keys: contents.iter().map(|(key, _)| KeyHash::of(key.as_str())).collect(),
            contents,
            entries: BTreeMap::new(),
        }
    }

    fn entries(&mut self, index: &Index) -> &BTreeMap<Vec<u8>, KeyHash> {
        let of_grain = |((key, content), hash): (&(GrainKey, Content), &KeyHash)| {
            let all = content.values(index).unwrap_or_default();
            Vec::from_iter(all.iter().map(|values| (Entry::new(values, key).bytes, *hash)))
        };
        let encode = || self.contents.iter().zip(&self.keys).flat_map(of_grain).collect();
        self.entries.entry(index.id).or_insert_with(encode)
    }
}

#[cfg(test)]
mod tests {
    use granary_core::rows::entries::PageRow;
    use granary_core::rows::key::Kind;
    use granary_core::rows::layout::Field;

    use super::*;
    use crate::rows::counting::Counting;
    use crate::rows::lookup::parse_lookup;
    use crate::rows::ranges::range;

    fn row(key: &str, score: Option<u32>) -> (GrainKey, Content) {
        let content = score.map(|score| Content::Row(format!(r#"{{"score":{score}}}"#).into(), 1));
        (GrainKey::new(key).unwrap(), content.unwrap_or_default())
    }

    /// Whether a change touches the count of the scores from 10 on, which are those of `a`, `b` and `c`.
    fn touches(limit: usize, key: &str, score: Option<u32>) -> bool {
        let field = Field {
            name: "score".to_owned(),
            kind: Kind::Number,
            is_list: false,
        };
        let index = Index::new(vec![field], false);
        let range = range(&index, &[], &parse_lookup(br#"{"gte":10}"#).unwrap()).unwrap();
        let counted = [row("a", Some(10)), row("b", Some(11)), row("c", Some(12))].map(|(key, content)| PageRow {
            entry: Entry::new(&content.values(&index).unwrap()[0], &key),
            json: "{}".into(),
            shape: 0,
        });
        let mut counting = Counting::new(limit);
        counting.add(&counted);
        let plan = Plan {
            old_rows: Default::default(),
            index,
            rest: range.clone(),
            range,
            limit,
            is_count: true,
            is_partial: false,
            skips_repeats: false,
            visible: None,
        };
        let (_, footprint) = counting.finish(Vec::new());
        footprint.is_touched(&plan, &mut Changed::new(vec![row(key, score)]))
    }

    #[test]
    fn a_count_is_touched_only_by_a_grain_that_enters_or_leaves_its_range() {
        assert!(touches(3, "d", Some(10)) && touches(3, "a", Some(9)) && touches(3, "a", None));
        assert!(!touches(3, "a", Some(99)) && !touches(3, "d", Some(9)) && !touches(3, "d", None));
    }

    #[test]
    fn a_count_above_its_limit_is_touched_only_by_a_counted_grain_that_leaves() {
        assert!(touches(1, "a", None) && touches(1, "b", Some(9)));
        assert!(!touches(1, "c", None) && !touches(1, "d", Some(10)));
    }
}
