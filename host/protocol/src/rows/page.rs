//! Merges the entries that hosts have found in a range of an index into one page.

use std::sync::Arc;

use granary_core::id::{GrainKey, GrainName, GrainType};
pub use granary_core::rows::entries::{Entry, PageRow, Range};
use serde::{Deserialize, Serialize};

use super::layout::Index;
use super::quorums::{Quorums, Verdict, Vote};
use super::record::{Content, Stamp};
use super::rules::Rule;

/// Why a host has an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The grain's row has these values. Holds its JSON and the hash of its schema, if rows were asked for.
    Row(Option<(Arc<str>, u32)>),
    /// A replaced row had them.
    Replaced,
    /// A turn has announced that it wants them.
    Wanted,
}

/// An entry as one host has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The entry.
    pub entry: Entry,
    /// The version of the grain's record.
    pub stamp: Stamp,
    /// What the entry stands for.
    pub reason: Reason,
}

/// One host's first entries in a range, in its direction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPage {
    /// At least one if `has_more` is set.
    pub found: Vec<Found>,
    /// Whether the range may have further entries.
    pub has_more: bool,
}

impl HostPage {
    /// Gives every row's entry a blank row. For a count, which asks for no rows and must not have them read from elsewhere.
    pub fn blank_rows(&mut self) {
        let blank: Arc<str> = "{}".into();
        for found in &mut self.found {
            if let Reason::Row(row) = &mut found.reason {
                *row = Some((blank.clone(), 0));
            }
        }
    }
}

/// A part of a range, as far as every host has listed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    range: Range,
    /// In the range's direction.
    pub rows: Vec<PageRow>,
    /// The grains on which the hosts disagree. Each needs [`Page::resolve`].
    pub open: Vec<GrainKey>,
    /// The grains that have announced that they want an entry's values.
    pub wanting: Vec<GrainKey>,
    /// The grains whose row has an entry on some host, but not in a confirmed version.
    pub disputed: Vec<GrainKey>,
    /// The entries that are wanted or open, so that a running turn may be about to commit them.
    pub pending: Vec<Entry>,
    /// The entry after which the next page begins; `None` at the end of the range.
    pub bound: Option<Vec<u8>>,
}

impl Page {
    /// Merges the pages of the hosts of `quorums`, which are in the same order.
    pub fn merge(kind: &GrainType, range: &Range, quorums: &Quorums<'_>, hosts: Vec<HostPage>) -> Page {
        assert_eq!(
            hosts.len(),
            quorums.hosts(),
            "a page would count as another host's vote"
        );
        // Beyond its last entry, a host that has more has said nothing: neither that it has an entry nor that it has none.
        let lasts = hosts
            .iter()
            .filter(|host| host.has_more)
            .filter_map(|it| it.found.last());
        let bound = lasts
            .map(|last| &last.entry.bytes)
            .min_by(|a, b| match Rule::Bound.holds() {
                true => range.order(a, b),
                false => range.order(b, a),
            });
        let mut page = Page {
            range: range.clone(),
            rows: Vec::with_capacity(hosts.iter().map(|host| host.found.len()).max().unwrap_or(0)),
            open: Vec::new(),
            wanting: Vec::new(),
            disputed: Vec::new(),
            pending: Vec::new(),
            bound: bound.cloned(),
        };
        let mut lists: Vec<_> = hosts.into_iter().map(|host| host.found.into_iter()).collect();
        let (mut group, mut votes) = (Vec::with_capacity(lists.len()), vec![Vote::NoEntry; lists.len()]);
        loop {
            let heads = lists.iter().enumerate();
            let heads = heads.filter_map(|(at, list)| Some((at, &list.as_slice().first()?.entry.bytes)));
            let first = heads.min_by(|a, b| range.order(a.1, b.1));
            let first = first.filter(|(_, entry)| !page.is_beyond(entry)).map(|(at, _)| at);
            let Some((first, found)) = first.and_then(|at| Some((at, lists[at].next()?))) else {
                break;
            };
            votes.fill(Vote::NoEntry);
            votes[first] = Vote::Has(found.stamp, false);
            group.push(found);
            for (list, vote) in lists.iter_mut().zip(&mut votes).skip(first + 1) {
                if let Some(same) = list.as_slice().first().filter(|it| it.entry == group[0].entry) {
                    *vote = Vote::Has(same.stamp, false);
                    group.extend(list.next());
                }
            }
            page.decide(kind, quorums, &votes, &mut group);
            group.clear();
        }
        page.open.sort_unstable();
        page.open.dedup();
        page
    }

    fn is_beyond(&self, entry: &[u8]) -> bool {
        self.bound
            .as_ref()
            .is_some_and(|bound| self.range.order(entry, bound).is_gt())
    }

    /// Decides about one entry, which each of `group` is.
    fn decide(&mut self, kind: &GrainType, quorums: &Quorums<'_>, votes: &[Vote], group: &mut Vec<Found>) {
        let Some(key) = group[0].entry.key() else { return };
        let verdict = quorums.verdict(|| GrainName::new(kind.clone(), key.clone()), votes);
        let mut held = group.iter().filter(|it| matches!(it.reason, Reason::Row(_))).peekable();
        if held.peek().is_some() && !held.any(|it| verdict == Verdict::Confirmed(it.stamp.id)) {
            self.disputed.push(key.clone());
        }
        if verdict == Verdict::Open || group.iter().any(|it| it.reason == Reason::Wanted) {
            self.pending.push(group[0].entry.clone());
        }
        let id = match verdict {
            Verdict::Confirmed(id) => id,
            Verdict::Absent => return,
            Verdict::Open => return self.open.push(key),
        };
        let best = group.drain(..).filter(|found| found.stamp.id == id);
        let best = best.max_by_key(|found| matches!(found.reason, Reason::Row(Some(_))));
        match best.map(|found| (found.entry, found.reason)) {
            Some((entry, Reason::Row(Some((json, shape))))) => self.rows.push(PageRow { entry, json, shape }),
            Some((_, Reason::Wanted)) => self.wanting.push(key),
            Some((_, Reason::Replaced)) => {}
            Some((_, Reason::Row(None))) | None => self.open.push(key),
        }
    }

    /// Puts in the confirmed contents of open grains. One may have moved to a place that no host has listed.
    pub fn resolve(&mut self, index: &Index, contents: &[(GrainKey, Content)]) {
        let keys = std::collections::BTreeSet::from_iter(contents.iter().map(|(key, _)| key));
        self.rows
            .retain(|row| !row.entry.key().is_some_and(|key| keys.contains(&key)));
        self.open.retain(|key| !keys.contains(key));
        for (key, content) in contents {
            let Content::Row(json, shape) = content else { continue };
            for values in content.values(index).unwrap_or_default() {
                let (entry, json, shape) = (Entry::new(&values, key), json.clone(), *shape);
                if self.range.contains(&entry.bytes) && !self.is_beyond(&entry.bytes) {
                    self.rows.push(PageRow { entry, json, shape });
                }
            }
        }
        self.rows
            .sort_by(|a, b| self.range.order(&a.entry.bytes, &b.entry.bytes));
    }

    /// Ends the page after `limit` rows.
    pub fn truncate(&mut self, limit: usize) {
        if self.rows.len() > limit {
            self.rows.truncate(limit);
            self.bound = self.rows.last().map(|row| row.entry.bytes.clone());
        }
    }
}
