//! What a replica keeps of one grain's row, and the index entries that follow from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::commit::{Commit, CommitChange, NOTHING};
use granary_core::id::{Ballot, ModuleHash};
pub use granary_core::rows::entries::Content;
use granary_core::system::UniqueValue;
use serde::{Deserialize, Serialize};

use super::layout::{Index, IndexId, Layout, Members, written_by};
use super::rules::Rule;

/// The values under which each unique index lists the grains whose intents change their rows. Lookups end before them.
pub const INTENT_VALUES: &[u8] = &[granary_core::rows::key::END];

/// Names a version of a row, and the ballot under which a replica has accepted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Equal on two replicas only for the same version.
    pub id: [u8; 8],
    /// A hash of the ballot.
    pub ballot: [u8; 8],
}

/// What one commit means for its grain's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The default for an [absence](Commit::absence).
    pub stamp: Stamp,
    /// The commit's number.
    pub seq: u64,
    /// See [`Row::chosen`](granary_core::system::Row::chosen).
    pub chosen: u64,
    /// The module whose memory the grain has, [as the writer of its row](written_by).
    pub module: ModuleHash,
    /// Whether the grain has state after the commit.
    pub exists: bool,
    /// The row after the commit.
    pub content: Content,
    /// See [`Row::wanted`](granary_core::system::Row::wanted).
    pub wanted: Vec<UniqueValue>,
    /// Whether the commit is a copy of a whole state.
    pub is_copy: bool,
    /// Set if the commit leaves the row as it is. It then only makes a record for a grain that has none.
    pub is_placeholder: bool,
}

impl Update {
    /// The update for a commit whose encoding has this hash, unless it cannot change the record.
    pub fn of(commit: &Commit, hash: [u8; 16], layout: &Layout) -> Option<Update> {
        let (hash, edit) = (commit.head(hash).hash, commit.system.row());
        let is_copy = matches!(commit.change, CommitChange::Whole { .. });
        let is_of_deleted_type = commit.revision < layout.since;
        let exists = !commit.change.deletes() && !commit.change.vacates() && !is_of_deleted_type;
        let is_placeholder = exists && edit.is_none() && !is_copy;
        if is_placeholder && (layout.is_of(commit.module) || commit.change == CommitChange::SystemOnly) {
            return None;
        }
        let row = edit.flatten().filter(|_| !is_of_deleted_type);
        let id = row.map_or(std::array::from_fn(|at| hash[at]), |row| row.id.to_le_bytes());
        let is_absence = hash == NOTHING;
        Some(Update {
            stamp: match is_absence {
                true => Stamp::default(),
                false => Stamp::new(id, commit.ballot),
            },
            seq: commit.seq.0,
            chosen: if is_absence {
                u64::MAX
            } else {
                row.map_or(0, |row| row.chosen)
            },
            module: written_by(commit.module, row.map_or(0, |row| row.writer)),
            exists,
            content: Content::of(exists, row.map(|row| &**row)),
            wanted: row.map(|row| row.wanted.clone()).unwrap_or_default(),
            is_copy,
            is_placeholder,
        })
    }
}

impl Stamp {
    /// The stamp of this version under this ballot.
    pub fn new(id: [u8; 8], ballot: Ballot) -> Stamp {
        // Host IDs are random, so this mix has no more collisions than a hash.
        let host = u64::from_le_bytes(std::array::from_fn(|at| {
            ballot.host.0[at] ^ ballot.host.0[8 + at].rotate_left(3)
        }));
        let mix = |hash: u64, next: u64| (hash ^ next).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        let hash = [host, ballot.counter, ballot.incarnation.into()]
            .into_iter()
            .fold(1, mix);
        Stamp {
            id,
            ballot: hash.to_le_bytes(),
        }
    }
}

/// A replica's record of one grain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The version of `content` and `wanted`.
    pub stamp: Stamp,
    /// The start of the hash of the module that has written the row.
    pub module: [u8; 8],
    /// Whether the grain has state, although it may have no row.
    pub exists: bool,
    /// The row after the last accepted commit.
    pub content: Content,
    /// The values that a turn has announced.
    pub wanted: Vec<UniqueValue>,
    /// Replaced rows that may still be the last ones that a quorum has, each with the number of the commit that replaced it.
    /// Also those that have no entries of their own, because they may have some in the next deploy's indexes.
    pub formers: Vec<(u64, Arc<str>)>,
}

/// A record's entries in one index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    /// For the encoded values of each, whether the row has them. Otherwise the entry is a candidate.
    pub values: BTreeMap<Vec<u8>, bool>,
    /// Whether the grain cannot be in the index until it is upgraded.
    pub is_lacking: bool,
}

/// What [`Record::module`] keeps of a module's hash.
pub fn module_tag(module: ModuleHash) -> [u8; 8] {
    std::array::from_fn(|at| module.0[at])
}

impl Record {
    /// Applies the next durable commit. Returns whether the change feed has to list the grain.
    pub fn apply(&mut self, update: Update) -> bool {
        if update.is_placeholder && self.exists {
            return false;
        }
        self.exists = update.exists;
        let is_changed = update.content != self.content;
        // A copy may make a quorum for a row that only one replica had, even if this one had the same values before.
        let is_news = (is_changed || update.is_copy && update.stamp.id != self.stamp.id)
            && (update.content.json().is_some() || self.content.json().is_some());
        if let Content::Row(json, _) = std::mem::replace(&mut self.content, update.content)
            && is_changed
            && Rule::Candidates.holds()
        {
            self.formers.push((update.seq, json));
        }
        self.formers.retain(|(replaced_at, _)| *replaced_at > update.chosen);
        (self.stamp, self.module, self.wanted) = (update.stamp, module_tag(update.module), update.wanted);
        is_news
    }

    /// The unique indexes in which the next commit gives the grain a value that it has neither had nor announced. Its
    /// host did not know the index, or an upgrade brings the grain into it, so another grain may have the value too.
    pub fn unclaimed(&self, update: &Update, indexes: &[Index]) -> Vec<IndexId> {
        let mut unique = indexes.iter().filter(|index| index.is_unique).peekable();
        // A copy skips the announcement. The replica that it comes from has seen the commit itself.
        let json = unique.peek().and(update.content.json()).filter(|_| !update.is_copy);
        let json = json.filter(|_| Rule::MarkUnclaimed.holds());
        let changed = json.filter(|json| Some(*json) != self.content.json());
        let Some(new) = changed.and_then(|json| Members::of(json)) else {
            return Vec::new();
        };
        let old = self.content.json().and_then(|json| Members::of(json));
        let lacks_a_claim = |index: &&Index| {
            index
                .new_values(old.as_ref(), &new)
                .any(|it| !self.wanted.contains(&it))
        };
        unique.filter(lacks_a_claim).map(|index| index.id).collect()
    }

    /// Notes that a quorum has this version. Returns whether that changes the record.
    pub fn settle(&mut self, stamp: Stamp) -> bool {
        self.stamp == stamp && !std::mem::take(&mut self.formers).is_empty()
    }

    /// Whether the record has no entry in any index.
    pub fn is_empty(&self) -> bool {
        self.content == Content::None && self.wanted.is_empty() && self.formers.is_empty()
    }

    /// The record's entries in each of these indexes.
    pub fn entries<'a>(&self, indexes: impl IntoIterator<Item = &'a Index>) -> Vec<Entries> {
        let row = self.content.json().and_then(|json| Members::of(json));
        let formers: Vec<_> = self.formers.iter().filter_map(|(_, json)| Members::of(json)).collect();
        let has_intent = self
            .wanted
            .iter()
            .filter_map(|value| IndexId::of(value))
            .any(|(id, _)| id == IndexId::INTENTS);
        let entries = |index: &Index| {
            let wanted = self.wanted.iter().filter_map(|value| IndexId::of(value));
            let wanted = wanted.filter(|(id, _)| *id == index.id).map(|(_, it)| it.to_vec());
            let replaced = formers.iter().flat_map(|row| index.values(row)).flatten();
            let intent = (has_intent && index.is_unique).then(|| INTENT_VALUES.to_vec());
            let candidates = replaced.map(|values| values.bytes).chain(wanted).chain(intent);
            let own = row.as_ref().and_then(|row| index.values(row).ok());
            let is_lacking = own.is_none() && self.content != Content::None;
            let own = own.into_iter().flatten().map(|values| (values.bytes, true));
            let mut values = BTreeMap::new();
            values.extend(candidates.map(|values| (values, false)).chain(own));
            Entries { values, is_lacking }
        };
        indexes.into_iter().map(entries).collect()
    }
}
