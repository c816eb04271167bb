//! The revisions of all types, as the hosts of a cluster agree on them: one table, each version made out of the one
//! before.
//!
//! **Not here:** how hosts agree (the cluster), a revision's code (the parent).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::{GrainType, HostId, ModuleHash, Revision};
use granary_protocol::format_level::FormatLevel;
use granary_storage::ModuleRecord;
use serde::{Deserialize, Serialize};

/// All types' revisions, in the form that hosts agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    rows: BTreeMap<String, Row>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Row {
    current: u32,
    entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    revision: u32,
    module: [u8; 32],
    at_ms: u64,
    follows: u32,
}

/// A version of the table that the hosts have agreed on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreed {
    /// Counted from 1; 0 before anything was agreed on.
    pub version: u64,
    /// The table.
    pub table: Table,
}

/// One type's part of a deploy or a rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeEdit {
    pub kind: GrainType,
    /// The revision that must be current; 0 for a new type.
    pub from: Revision,
    pub to: EditTarget,
}

/// What becomes current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditTarget {
    /// A new revision with this module.
    Module(ModuleHash),
    /// An existing revision, which may be the current one.
    Revision(Revision),
}

/// Makes the next version out of the present one, `None` when there's nothing to change. May be asked again after it
/// was agreed on.
pub type TableEdit = Arc<dyn Fn(&Table) -> Option<Table> + Send + Sync>;

/// An agreement that is under way.
pub type ConsensusFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// How hosts agree on the table and get one another's modules.
pub trait Consensus: Send + Sync {
    /// Changes the table. Returns the version agreed on then.
    fn edit(&self, change: TableEdit) -> ConsensusFuture<'_, Result<Agreed, CallFailure>>;

    /// The version agreed on now.
    fn read(&self) -> ConsensusFuture<'_, Result<Agreed, CallFailure>>;

    /// A host's table, if it is newer than `version`.
    fn poll(&self, host: HostId, version: u64) -> ConsensusFuture<'_, Option<Agreed>>;

    /// The cluster's format level.
    fn format_level(&self) -> FormatLevel;

    /// Rises whenever this host learns of a time in which it may not have been a member.
    fn last_absence(&self) -> u64 {
        0
    }

    /// Makes a module available to hosts that will ask for it, before any revision names it.
    fn publish<'a>(&'a self, _module: &'a [u8]) -> ConsensusFuture<'a, Result<(), CallFailure>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// A module's bytes from a host that has them.
    fn fetch(&self, module: ModuleHash) -> ConsensusFuture<'_, Option<Vec<u8>>>;

    /// A revision's description from a host that runs it.
    fn describe(&self, kind: &GrainType, revision: Revision) -> ConsensusFuture<'_, Option<Vec<u8>>>;

    /// The revisions of a type that the other hosts keep, all together; `None` when one doesn't say.
    fn kept(&self, kind: &GrainType) -> ConsensusFuture<'_, Option<BTreeSet<Revision>>>;
}

impl Table {
    /// The name of the agreed table.
    pub const NAME: &str = "granary: the types' revisions";

    /// The table of a host that was alone so far.
    pub fn of(records: &[ModuleRecord], currents: &[(GrainType, Revision)]) -> Table {
        let mut table = Table::default();
        for record in records {
            let row = table.rows.entry(record.kind.as_str().to_owned()).or_default();
            row.entries.push(Entry::of(record));
        }
        for (kind, revision) in currents {
            table.rows.entry(kind.as_str().to_owned()).or_default().current = revision.0;
        }
        table
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether the table has a type.
    pub(super) fn has(&self, kind: &GrainType) -> bool {
        self.rows.contains_key(kind.as_str())
    }

    /// Whether the table has a revision of a type.
    pub(super) fn has_revision(&self, kind: &GrainType, revision: Revision) -> bool {
        let row = self.rows.get(kind.as_str());
        row.is_some_and(|row| row.entries.iter().any(|entry| entry.revision == revision.0))
    }

    /// All types' names.
    pub(super) fn kinds(&self) -> Vec<GrainType> {
        self.rows.keys().filter_map(|kind| GrainType::new(kind).ok()).collect()
    }

    /// The modules of all revisions.
    pub fn modules(&self) -> Vec<ModuleHash> {
        let entries = self.rows.values().flat_map(|row| &row.entries);
        entries.map(|entry| ModuleHash(entry.module)).collect()
    }

    /// A type's revisions, oldest first, and which is current.
    pub fn row(&self, kind: &GrainType) -> (Vec<ModuleRecord>, Revision) {
        let Some(row) = self.rows.get(kind.as_str()) else {
            return (Vec::new(), Revision(0));
        };
        let records = row.entries.iter().map(|entry| ModuleRecord {
            kind: kind.clone(),
            revision: Revision(entry.revision),
            module: ModuleHash(entry.module),
            at_ms: entry.at_ms,
            follows: Revision(entry.follows),
        });
        (records.collect(), Revision(row.current))
    }

    /// A type's current revision.
    pub(super) fn current(&self, kind: &GrainType) -> Option<ModuleRecord> {
        let (records, current) = self.row(kind);
        records.into_iter().find(|record| record.revision == current)
    }

    /// The time for a deploy at `now_ms`. It identifies the deploy, so it is later than all others whatever the clocks say.
    pub(super) fn next_time(&self, now_ms: u64) -> u64 {
        let entries = self.rows.values().flat_map(|row| &row.entries);
        entries
            .map(|entry| entry.at_ms.saturating_add(1))
            .fold(now_ms, u64::max)
    }

    /// The table after all of `edits`, whose new revisions get the time `at_ms`. `None` if one of them no longer applies,
    /// or another deploy has taken that time.
    pub fn edited(&self, edits: &[TypeEdit], at_ms: u64) -> Option<Table> {
        let mut next = self.clone();
        for edit in edits {
            let row = next.rows.entry(edit.kind.as_str().to_owned()).or_default();
            if row.current != edit.from.0 {
                return None;
            }
            row.current = match edit.to {
                EditTarget::Revision(to) => row.entries.iter().find(|entry| entry.revision == to.0)?.revision,
                EditTarget::Module(_) if self.next_time(0) > at_ms => return None,
                EditTarget::Module(module) => {
                    let revision = row.entries.iter().map(|entry| entry.revision).max().unwrap_or(0) + 1;
                    row.entries.push(Entry {
                        revision,
                        module: module.0,
                        at_ms,
                        follows: row.current,
                    });
                    revision
                }
            };
        }
        Some(next)
    }

    /// The table with the deploys of `lost` to the types that have had no other deploy since. `None` if there are none.
    pub fn restoring(&self, lost: &Table) -> Option<Table> {
        let mut next = self.clone();
        for (kind, row) in &lost.rows {
            let last = self.rows.get(kind).and_then(|own| own.entries.last());
            if last != row.entries.last() && last.is_none_or(|last| row.entries.contains(last)) {
                next.rows.insert(kind.clone(), row.clone());
            }
        }
        (next != *self).then_some(next)
    }

    /// The revisions to which `edits` have led, if they were made. A deploy counts even if another has followed it.
    pub(super) fn results(&self, edits: &[TypeEdit], at_ms: u64) -> Option<Vec<ModuleRecord>> {
        let result = |edit: &TypeEdit| {
            let (records, current) = self.row(&edit.kind);
            records.into_iter().find(|record| match edit.to {
                EditTarget::Module(module) => (record.module, record.at_ms) == (module, at_ms),
                EditTarget::Revision(to) => record.revision == to && (current == to || edit.from == to),
            })
        };
        edits.iter().map(result).collect()
    }

    /// The table without revisions that no host keeps any more. The current one stays, and the last one, so that no
    /// number is given out twice.
    pub(super) fn without(mut self, kind: &GrainType, forgotten: &BTreeSet<Revision>) -> Table {
        if let Some(row) = self.rows.get_mut(kind.as_str()) {
            let last = row.entries.iter().map(|entry| entry.revision).max();
            let (last, current) = (last.unwrap_or(0), row.current);
            row.entries.retain(|Entry { revision, .. }| {
                [last, current].contains(revision) || !forgotten.contains(&Revision(*revision))
            });
        }
        self
    }
}

impl Entry {
    fn of(record: &ModuleRecord) -> Entry {
        Entry {
            revision: record.revision.0,
            module: record.module.0,
            at_ms: record.at_ms,
            follows: record.follows.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(name: &str) -> GrainType {
        GrainType::new(name).unwrap()
    }

    fn deploy(name: &str, from: u32, module: u8) -> TypeEdit {
        TypeEdit {
            kind: kind(name),
            from: Revision(from),
            to: EditTarget::Module(ModuleHash([module; 32])),
        }
    }

    fn switch(name: &str, from: u32, to: u32) -> TypeEdit {
        TypeEdit {
            to: EditTarget::Revision(Revision(to)),
            ..deploy(name, from, 0)
        }
    }

    #[test]
    fn lost_deploys_are_restored_beside_later_ones() {
        let first = Table::default()
            .edited(&[deploy("a", 0, 1), deploy("b", 0, 1)], 5)
            .unwrap();
        let lost = first
            .edited(&[deploy("a", 1, 2), deploy("b", 1, 2), deploy("c", 0, 2)], 6)
            .unwrap();
        let restored = first.edited(&[deploy("b", 1, 3)], 7).unwrap().restoring(&lost).unwrap();
        let modules = ["a", "b", "c"].map(|name| restored.current(&kind(name)).unwrap().module.0[0]);
        assert_eq!((modules, restored.restoring(&lost)), ([2, 3, 2], None));
    }

    #[test]
    fn revisions_are_numbered_and_only_what_was_compared_is_followed() {
        let first = Table::default().edited(&[deploy("a", 0, 1)], 5).unwrap();
        assert_eq!(first.row(&kind("a")).1, Revision(1));
        assert_eq!(first.edited(&[deploy("a", 0, 2)], 6), None);
        let second = first.edited(&[deploy("a", 1, 2)], 6).unwrap();
        let (records, current) = second.row(&kind("a"));
        assert_eq!(
            (records.len(), current, records[1].follows),
            (2, Revision(2), Revision(1))
        );
        let back = second.edited(&[switch("a", 2, 1)], 0).unwrap();
        assert_eq!(back.row(&kind("a")).1, Revision(1));
        assert_eq!(back.edited(&[switch("a", 2, 1)], 0), None);
        assert_eq!(back.edited(&[switch("a", 1, 9)], 0), None);
        // The next number is one that there never was.
        let third = back.edited(&[deploy("a", 1, 2)], 7).unwrap();
        let (records, current) = third.row(&kind("a"));
        assert_eq!(current, Revision(3));
        assert_eq!(Table::of(&records, &[(kind("a"), current)]), third);
    }

    #[test]
    fn all_types_of_an_edit_change_or_none() {
        let first = Table::default()
            .edited(&[deploy("a", 0, 1), deploy("b", 0, 1)], 5)
            .unwrap();
        assert_eq!(first.edited(&[deploy("a", 1, 2), deploy("b", 0, 2)], 6), None);
        assert_eq!(first.edited(&[deploy("a", 1, 2), switch("b", 2, 2)], 6), None);
        let edits = [deploy("a", 1, 2), switch("b", 1, 1)];
        assert_eq!(first.results(&edits, 6), None);
        let second = first.edited(&edits, 6).unwrap();
        assert_eq!(second.edited(&edits, 6), None, "an edit may be asked for again");
        let later = second.edited(&[deploy("a", 2, 3), deploy("b", 1, 3)], 7).unwrap();
        let results = later.results(&edits, 6).unwrap();
        assert_eq!([results[0].revision, results[1].revision], [Revision(2), Revision(1)]);
    }

    #[test]
    fn no_two_deploys_have_the_same_time() {
        let first = Table::default().edited(&[deploy("a", 0, 1)], 5).unwrap();
        assert_eq!(first.edited(&[deploy("b", 0, 1)], 5), None);
        assert_eq!((first.next_time(2), first.next_time(9)), (6, 9));
    }

    #[test]
    fn what_is_forgotten_is_neither_the_current_revision_nor_the_last_number() {
        let deployed = (1..=5).fold(Table::default(), |table, n| {
            table.edited(&[deploy("a", u32::from(n) - 1, n)], n.into()).unwrap()
        });
        let back = deployed.edited(&[switch("a", 5, 2)], 0).unwrap();
        let left = |forgotten: BTreeSet<Revision>| {
            let (records, _) = back.clone().without(&kind("a"), &forgotten).row(&kind("a"));
            records.iter().map(|record| record.revision.0).collect::<Vec<_>>()
        };
        assert_eq!(left((1..=5).map(Revision).collect()), [2, 5]);
        assert_eq!(left(BTreeSet::from([Revision(3)])), [1, 2, 4, 5]);
    }
}
