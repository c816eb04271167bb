//! The revisions of all types, as the hosts of a cluster agree on them: one table, each version made out of the one
//! before.
//!
//! **Not here:** how hosts agree (the cluster), a revision's code (the parent).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::{GrainType, ModuleHash, Revision};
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

    /// The cluster's format level.
    fn format_level(&self) -> FormatLevel;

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

    /// The revision that a deploy of this module at this time has become, whatever has followed it.
    pub(super) fn made(&self, kind: &GrainType, module: ModuleHash, at_ms: u64) -> Option<ModuleRecord> {
        let (records, _) = self.row(kind);
        records
            .into_iter()
            .find(|record| record.module == module && record.at_ms == at_ms)
    }

    /// The table with a module as the type's newest revision. `None` when the module is current already, or when
    /// `compared` isn't current any more.
    pub fn deployed(&self, kind: &GrainType, module: ModuleHash, at_ms: u64, compared: Revision) -> Option<Table> {
        let mut next = self.clone();
        let row = next.rows.entry(kind.as_str().to_owned()).or_default();
        let current = row.entries.iter().find(|entry| entry.revision == row.current);
        if row.current != compared.0 || current.is_some_and(|current| current.module == module.0) {
            return None;
        }
        let last = row.entries.iter().map(|entry| entry.revision).max();
        let revision = last.unwrap_or(0) + 1;
        row.entries.push(Entry {
            revision,
            module: module.0,
            at_ms,
            follows: row.current,
        });
        row.current = revision;
        Some(next)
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

    /// The table with another current revision, unless `from` is current no more.
    pub(super) fn switched(&self, kind: &GrainType, from: Revision, to: Revision) -> Option<Table> {
        let mut next = self.clone();
        let row = next.rows.get_mut(kind.as_str())?;
        if row.current != from.0 || !row.entries.iter().any(|entry| entry.revision == to.0) {
            return None;
        }
        row.current = to.0;
        Some(next)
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

    #[test]
    fn revisions_are_numbered_and_only_what_was_compared_is_followed() {
        let kind = GrainType::new("counter").unwrap();
        let (a, b) = (ModuleHash([1; 32]), ModuleHash([2; 32]));
        let first = Table::default().deployed(&kind, a, 5, Revision(0)).unwrap();
        assert_eq!(first.row(&kind).1, Revision(1));
        assert_eq!(first.deployed(&kind, a, 6, Revision(1)), None);
        assert_eq!(first.deployed(&kind, b, 6, Revision(0)), None);
        let second = first.deployed(&kind, b, 6, Revision(1)).unwrap();
        let (records, current) = second.row(&kind);
        assert_eq!(
            (records.len(), current, records[1].follows),
            (2, Revision(2), Revision(1))
        );
        let back = second.switched(&kind, Revision(2), Revision(1)).unwrap();
        assert_eq!(back.row(&kind).1, Revision(1));
        assert_eq!(back.switched(&kind, Revision(2), Revision(1)), None);
        assert_eq!(back.switched(&kind, Revision(1), Revision(9)), None);
        // The next number is one that there never was.
        let third = back.deployed(&kind, b, 7, Revision(1)).unwrap();
        assert_eq!(third.row(&kind).1, Revision(3));
        let (records, current) = third.row(&kind);
        assert_eq!(Table::of(&records, &[(kind, current)]), third);
    }

    #[test]
    fn what_is_forgotten_is_neither_the_current_revision_nor_the_last_number() {
        let kind = GrainType::new("counter").unwrap();
        let deployed = (1..=5).fold(Table::default(), |table, n| {
            let next = table.deployed(&kind, ModuleHash([n; 32]), 5, Revision(u32::from(n) - 1));
            next.unwrap()
        });
        let back = deployed.switched(&kind, Revision(5), Revision(2)).unwrap();
        let all = (1..=5).map(Revision).collect();
        let left = |table: Table| {
            table
                .row(&kind)
                .0
                .iter()
                .map(|record| record.revision.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(left(back.clone().without(&kind, &all)), [2, 5]);
        assert_eq!(left(back.without(&kind, &BTreeSet::from([Revision(3)]))), [1, 2, 4, 5]);
    }
}
