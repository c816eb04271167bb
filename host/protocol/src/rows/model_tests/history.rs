//! The oracle: every commit that was ever made, which of them are chosen, and what lookups may return because of that.
//!
//! It sees what replicas accept, and never looks at a record.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::commit::{Commit, CommitChange, Delta};
use granary_core::id::{Ballot, Revision, Seq};
use granary_core::system::{Edit, EffectsChange, Header, Row, SystemChange, UniqueValue};

use super::plans::{GRAINS, LAYOUTS, NAMES, grain_of, unique_index};
use crate::configuration::config::SlotReplicas;
use crate::rows::layout::{Index, Members};
use crate::rows::page::{Entry, PageRow, Range};
use crate::rows::record::Content;

/// A position in [`History::versions`].
pub(super) type Id = usize;
/// A commit, after the ballot under which a replica has accepted it.
pub(super) type Accepted = (u64, Id);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Makes {
    Memory,
    SystemOnly,
    Vacancy,
    Tombstone,
}

/// A commit, and the state after it.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) grain: usize,
    pub(super) prev: Option<Id>,
    pub(super) seq: u64,
    pub(super) makes: Makes,
    pub(super) revision: usize,
    pub(super) row: Option<Arc<Row>>,
    /// Whether the commit itself carries the row.
    pub(super) has_edit: bool,
}

/// How far the history was at one moment.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    chosen: [usize; GRAINS],
    acknowledged: [usize; GRAINS],
}

#[derive(Default)]
pub(super) struct History {
    /// In the order in which they were made.
    pub(super) versions: Vec<Version>,
    chosen: [Vec<Id>; GRAINS],
    /// How many of the chosen commits an activation has reported as durable.
    acknowledged: [usize; GRAINS],
    /// The highest commit that a quorum has accepted under one ballot.
    pub(super) decided: [Option<Accepted>; GRAINS],
    /// What each host has accepted last, by grain, configuration and ballot.
    votes: BTreeMap<(usize, u64, u64), BTreeMap<usize, Id>>,
    /// How many entries pages had to have.
    pub(super) due: usize,
    pub(super) violations: Vec<String>,
}

impl Version {
    pub(super) fn exists(&self) -> bool {
        matches!(self.makes, Makes::Memory | Makes::SystemOnly)
    }

    pub(super) fn content(&self) -> Content {
        Content::of(self.exists(), self.row.as_deref())
    }

    pub(super) fn json(&self) -> Option<&Arc<str>> {
        self.row.as_ref()?.json.as_ref()
    }

    pub(super) fn unique_values(&self) -> Vec<UniqueValue> {
        self.json().map_or_else(Vec::new, |json| unique_values(json))
    }

    fn entries(&self, index: &Index) -> Vec<Entry> {
        let values = self.json().and_then(|json| index.values(&Members::of(json)?).ok());
        let entries = values.into_iter().flatten();
        entries
            .map(|it| Entry::new(&it.bytes, &NAMES[self.grain].key))
            .collect()
    }
}

pub(super) fn unique_values(json: &str) -> Vec<UniqueValue> {
    unique_index().unique_values(&Members::of(json).unwrap()).collect()
}

impl History {
    /// What a replica stores when it accepts a commit or a copy of the state after it, and the commit's hash.
    pub(super) fn stored(&self, (ballot, id): Accepted, is_copy: bool) -> (Commit, [u8; 16]) {
        let (version, hash) = (&self.versions[id], (id as u128 + 1).to_le_bytes());
        let state = match version.makes {
            Makes::Memory | Makes::SystemOnly => Some(Delta::placeholder()),
            Makes::Vacancy => Some(Delta::vacancy()),
            Makes::Tombstone => None,
        };
        let change = match state {
            state if is_copy => CommitChange::Whole { hash, state },
            Some(_) if version.makes == Makes::SystemOnly => CommitChange::SystemOnly,
            Some(delta) => CommitChange::Delta(delta),
            None => CommitChange::Delete,
        };
        let has_edit = if is_copy {
            version.row.is_some()
        } else {
            version.has_edit
        };
        let effects = has_edit.then(|| EffectsChange {
            header: Header::default(),
            edits: vec![Edit::Row(version.row.clone())],
        });
        let commit = Commit {
            ballot: Ballot {
                counter: ballot,
                ..Ballot::LEAST
            },
            seq: Seq(version.seq),
            module: LAYOUTS[version.revision].module,
            revision: Revision(version.revision as _),
            change,
            system: SystemChange {
                replies: Vec::new(),
                effects: effects.map(Box::new),
            },
            ..Commit::absence(NAMES[version.grain].clone())
        };
        (commit, hash)
    }

    pub(super) fn now(&self) -> Moment {
        Moment {
            chosen: self.chosen.each_ref().map(Vec::len),
            acknowledged: self.acknowledged,
        }
    }

    pub(super) fn last_chosen(&self, grain: usize) -> Option<&Version> {
        self.chosen[grain].last().map(|id| &self.versions[*id])
    }

    pub(super) fn is_chosen(&self, id: Id) -> bool {
        self.chosen[self.versions[id].grain].binary_search(&id).is_ok()
    }

    /// A commit and those before it.
    fn chain(&self, last: Option<Id>) -> impl Iterator<Item = Id> {
        std::iter::successors(last, |id| self.versions[*id].prev)
    }

    /// Whether a commit comes after its grain's last chosen one.
    pub(super) fn is_ahead(&self, id: Id) -> bool {
        let Version { grain, prev, .. } = &self.versions[id];
        self.chain(*prev).any(|it| self.chosen[*grain].last() == Some(&it))
    }

    /// Notes that a serving replica of `slot` has accepted a commit.
    pub(super) fn vote(&mut self, slot: &SlotReplicas, host: usize, (ballot, id): Accepted) {
        let grain = self.versions[id].grain;
        let votes = self.votes.entry((grain, slot.since.0, ballot)).or_default();
        votes.insert(host, id);
        // The commits of one ballot are a chain, so whoever has one has all earlier ones.
        let has_quorum = |id: &&Id| votes.values().filter(|other| other >= id).count() >= slot.replicas.quorum();
        if let Some(&id) = votes.values().filter(has_quorum).max() {
            self.decided[grain] = self.decided[grain].max(Some((ballot, id)));
            if !self.is_chosen(id) {
                self.choose(id);
                self.check_uniqueness(id);
            }
        }
    }

    fn choose(&mut self, id: Id) {
        if self.is_chosen(id) {
            return;
        }
        self.versions[id].prev.into_iter().for_each(|prev| self.choose(prev));
        let Version { grain, prev, .. } = self.versions[id];
        let last = self.chosen[grain].last().copied();
        let is_forgotten = prev.is_none() && last.is_some_and(|it| self.versions[it].makes == Makes::Tombstone);
        if prev != last && !is_forgotten {
            return self.violations.push(format!("lost: commit {last:?}, to commit {id}"));
        }
        self.chosen[grain].push(id);
    }

    /// A commit that is chosen only together with a later one is exempt: its row is never the grain's current one.
    fn check_uniqueness(&mut self, id: Id) {
        let (grain, values) = (self.versions[id].grain, self.versions[id].unique_values());
        for other in (0..GRAINS).filter(|other| *other != grain && !values.is_empty()) {
            let theirs = self.last_chosen(other).map(Version::unique_values);
            if theirs.into_iter().flatten().any(|value| values.contains(&value)) {
                self.violations
                    .push(format!("duplicate: commit {id} and grain {other}"));
            }
        }
    }

    pub(super) fn acknowledge(&mut self, id: Id) {
        let grain = self.versions[id].grain;
        match self.chosen[grain].binary_search(&id) {
            Ok(at) => self.acknowledged[grain] = self.acknowledged[grain].max(at + 1),
            Err(_) => self.violations.push(format!("lost: commit {id} is acknowledged")),
        }
    }

    /// Checks a complete page that was asked for at `begin`. `range` is what it has covered. The `changing` grains cannot
    /// keep their last chosen commit, so no entry of theirs is due.
    pub(super) fn observe(
        &mut self,
        index: &Index,
        range: &Range,
        rows: &[PageRow],
        begin: Moment,
        changing: &[usize],
    ) {
        let is_sorted = rows.is_sorted_by(|a, b| range.order(&a.entry.bytes, &b.entry.bytes).is_lt());
        if !is_sorted || !rows.iter().all(|row| range.contains(&row.entry.bytes)) {
            self.violations.push(format!("misplaced: {rows:?} in {range:?}"));
        }
        let since = |grain: usize, count: usize| {
            let ids = self.chosen[grain][count.saturating_sub(1)..].iter();
            ids.map(|id| &self.versions[*id])
        };
        // Each row was the chosen one at some moment.
        for PageRow { entry, json, .. } in rows {
            let grain = grain_of(&entry.key().unwrap());
            if !since(grain, begin.chosen[grain]).any(|it| it.json() == Some(json) && it.entries(index).contains(entry))
            {
                self.violations.push(format!("phantom: {json} of grain {grain}"));
            }
        }
        // No entry is missing that was acknowledged before, and that every chosen commit since has kept.
        for grain in (0..GRAINS).filter(|grain| begin.acknowledged[*grain] > 0 && !changing.contains(grain)) {
            let mut lists = since(grain, begin.acknowledged[grain]).map(|it| it.entries(index));
            let mut due = lists.next().unwrap();
            due.retain(|entry| range.contains(&entry.bytes));
            lists.for_each(|list| due.retain(|entry| list.contains(entry)));
            self.due += due.len();
            if !due.iter().all(|entry| rows.iter().any(|row| row.entry == *entry)) {
                self.violations.push(format!("missed: an entry of grain {grain}"));
            }
        }
    }
}
