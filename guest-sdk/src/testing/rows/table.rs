//! The committed rows of each type, their entries in its current indexes, and the claims of running turns.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use serde_json::value::RawValue;

use crate::call::Failure;
use crate::testing::kind::GrainKind;
use crate::testing::name::GrainName;
use crate::testing::turn::failure;

use super::layout::{Index, Layout, Row, Values};
use super::value::Scalar;

#[derive(Debug, Default)]
pub(in crate::testing) struct Tables {
    /// Of every revision with a row, because a grain may stay on an earlier one.
    layouts: BTreeMap<TypeId, Arc<Layout>>,
    tables: BTreeMap<String, Table>,
}

/// What a grain's last commit says about its row.
#[derive(Debug)]
pub(in crate::testing) enum Change {
    Row(Row),
    /// The row method has returned `None`.
    Absent,
    /// The grain's revision has no row method, so a later revision's indexes are incomplete until it is upgraded.
    Undeclared,
    Deleted,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    /// All grains that have committed. One that has only been read is not stored on a real host.
    grains: BTreeMap<String, Change>,
    indexes: Vec<Entries>,
    /// The claimant's key for each index and values.
    claims: BTreeMap<(&'static str, Values), String>,
}

#[derive(Debug)]
pub(super) struct Entries {
    pub(super) index: Index,
    /// The values and the grain's key.
    pub(super) sorted: BTreeSet<(Values, String)>,
    /// The grains on an earlier revision whose row does not fit the index.
    pub(super) lacking: BTreeSet<String>,
}

impl Tables {
    /// Makes a revision's indexes the current ones, and builds them from the stored rows.
    pub(in crate::testing) fn declare(&mut self, grain_type: &str, kind: GrainKind) -> Result<(), String> {
        let layout = kind.row.map(|row| Layout::new(row(), &(kind.describe)())).transpose()?;
        let table = self.of(grain_type);
        let indexes = layout.iter().flat_map(|layout| &layout.indexes);
        let empty = |index: &Index| Entries {
            index: index.clone(),
            sorted: BTreeSet::new(),
            lacking: BTreeSet::new(),
        };
        table.indexes = indexes.map(empty).collect();
        for (key, change) in mem::take(&mut table.grains) {
            table.commit(&key, change);
        }
        self.layouts
            .extend(layout.map(|layout| (kind.type_id, Arc::new(layout))));
        Ok(())
    }

    pub(in crate::testing) fn commit(&mut self, grain: &GrainName, change: Change) {
        self.of(&grain.grain_type).commit(&grain.key, change);
    }

    pub(in crate::testing) fn has_committed(&mut self, grain: &GrainName) -> bool {
        self.of(&grain.grain_type).grains.contains_key(&grain.key)
    }

    /// Ends the claims of a grain's turn.
    pub(in crate::testing) fn release(&mut self, grain: &GrainName) {
        self.of(&grain.grain_type).claims.retain(|_, key| *key != grain.key);
    }

    pub(super) fn layout(&self, kind: GrainKind) -> Option<Arc<Layout>> {
        self.layouts.get(&kind.type_id).cloned()
    }

    pub(super) fn of(&mut self, grain_type: &str) -> &mut Table {
        self.tables.entry(grain_type.to_owned()).or_default()
    }
}

impl Table {
    pub(super) fn index(&self, name: &str) -> Result<&Entries, Failure> {
        let entries = self.indexes.iter().find(|entries| entries.index.name == name);
        entries.ok_or_else(|| failure("unknown_index", &format!("the type has no index `{name}`")))
    }

    pub(super) fn row(&self, key: &str) -> Option<&Row> {
        match self.grains.get(key) {
            Some(Change::Row(row)) => Some(row),
            _ => None,
        }
    }

    /// Fails if the row has a new value that another grain has, or has claimed.
    pub(super) fn check_unique(&self, grain: &GrainName, row: &Row, is_upgrade: bool) -> Result<(), Failure> {
        // As on a host, an upgrade that brings a grain into a new index may bring a duplicate, which pages then report.
        let is_joining = |entries: &Entries| is_upgrade && entries.lacking.contains(&grain.key);
        for entries in self.indexes.iter().filter(|it| it.index.is_unique && !is_joining(it)) {
            let mut own = entries.index.entries(row).unwrap_or_default().into_iter();
            own.try_for_each(|values| self.check_free(grain, entries, values))?;
        }
        Ok(())
    }

    pub(super) fn claim(&mut self, grain: &GrainName, name: &str, values: &[Box<RawValue>]) -> Result<(), Failure> {
        let entries = self.index(name)?;
        let index = &entries.index;
        let values = match (index.is_unique, values.len() == index.fields.len()) {
            (false, _) => return Err(failure("unknown_index", &format!("`{name}` is not a unique index"))),
            (true, false) => Err(format!("a claim needs a value for each field of `{name}`")),
            (true, true) => index.read(values),
        };
        let values = values.and_then(|values| index.check_size(&values).map(|()| values));
        let values = values.map_err(|why| failure("bad_arguments", &why))?;
        self.check_free(grain, entries, values.clone())?;
        self.claims.insert((index.name, values), grain.key.clone());
        Ok(())
    }

    fn check_free(&self, grain: &GrainName, entries: &Entries, values: Values) -> Result<(), Failure> {
        let name = entries.index.name;
        let from_here = entries.sorted.range((values.clone(), String::new())..);
        let holders: Vec<&String> = from_here
            .map_while(|(own, key)| (*own == values).then_some(key))
            .collect();
        // A duplicate that is older than the index does not stop its grains from changing something else.
        if values.contains(&Scalar::Null) || holders.contains(&&grain.key) {
            return Ok(());
        }
        let claimant = self.claims.get(&(name, values)).filter(|key| **key != grain.key);
        if holders.is_empty() && claimant.is_none() {
            return Ok(());
        }
        // An end user may read this, so it does not name the holder.
        let why = format!("another grain has this value of the unique index `{name}`");
        Err(failure("duplicate", &why))
    }

    fn commit(&mut self, key: &str, change: Change) {
        let previous = self.grains.remove(key);
        for entries in &mut self.indexes {
            entries.lacking.remove(key);
            for values in previous
                .as_ref()
                .and_then(|it| it.entries(&entries.index))
                .unwrap_or_default()
            {
                entries.sorted.remove(&(values, key.to_owned()));
            }
            match change.entries(&entries.index) {
                Some(own) => entries
                    .sorted
                    .extend(own.into_iter().map(|values| (values, key.to_owned()))),
                None => drop(entries.lacking.insert(key.to_owned())),
            }
        }
        if !matches!(change, Change::Deleted) {
            self.grains.insert(key.to_owned(), change);
        }
    }
}

impl Change {
    /// `None` if the index cannot tell where the grain belongs.
    fn entries(&self, index: &Index) -> Option<BTreeSet<Values>> {
        match self {
            Self::Row(row) => index.entries(row).ok(),
            Self::Absent | Self::Deleted => Some(BTreeSet::new()),
            Self::Undeclared => None,
        }
    }
}

impl Entries {
    /// The grains that share the values of a unique index.
    pub(super) fn duplicates(&self) -> BTreeSet<String> {
        let entries = || self.sorted.iter().filter(|_| self.index.is_unique);
        let neighbours = entries().zip(entries().skip(1));
        let equal = neighbours.filter(|((a, _), (b, _))| a == b && !a.contains(&Scalar::Null));
        equal.flat_map(|((_, a), (_, b))| [a.clone(), b.clone()]).collect()
    }
}
