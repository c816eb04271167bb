//! Changes a type's records together with their index entries, the list of changes and the counts.

use std::sync::Arc;

use granary_base::clock::wall_millis;
use granary_core::id::{GrainKey, GrainType, Lsn};
use granary_protocol::rows::check::CheckState;
use granary_protocol::rows::layout::{Index, IndexId, Layout};
use granary_protocol::rows::page::{Entry, Reason};
use granary_protocol::rows::record::{Content, Entries, Record, Stamp, Update};

use super::tree::{
    Batch, Change, IndexTable, Part, Progress, Slot, Table, Tree, TreeError, View, change_key, key, random,
};

/// Bytes of a row that its entries in one index may hold together. Such entries make a page one sequential read. Larger
/// rows are read from their records.
const COVERED_BYTES: usize = 2048;

/// The value of an index entry.
pub(super) type EntryValue = (Stamp, usize, Reason);

/// One batch of changes to a table. It must not change a grain twice.
pub(super) struct Writer<'a> {
    tree: &'a mut Tree,
    kind: &'a GrainType,
    pub(super) table: Table,
    /// The tree before the batch.
    pub(super) view: Arc<View>,
    batch: Batch,
}

/// False if the type has lost its row, or was deleted in between.
pub(super) fn keeps_table(old: &Layout, new: Option<&Layout>) -> bool {
    new.is_some_and(|new| new.since <= old.since)
}

/// Makes, changes or drops a type's table.
pub(super) fn define(tree: &mut Tree, kind: &GrainType, layout: Option<&Arc<Layout>>) -> Result<(), TreeError> {
    let old = tree.tables.remove(kind);
    let kept = old
        .as_ref()
        .filter(|old| keeps_table(&old.layout, layout.map(Arc::as_ref)));
    let (mut batch, table_key) = (tree.batch(), key(0, Part::Table, kind.as_str().as_bytes()));
    let catalog = &mut tree.catalog;
    let had_a_table = catalog.without_table.remove(kind) || old.is_some();
    let mut number = || {
        catalog.last_number += 1;
        catalog.last_number
    };
    let mut numbers = Vec::new();
    if let Some(layout) = layout {
        let mut table = match kept {
            Some(kept) => Table::clone(kept),
            None => empty(number(), random()?, layout.clone()),
        };
        let ids = [IndexId::PRIMARY]
            .into_iter()
            .chain(layout.indexes.iter().map(|it| it.id));
        let index = |id| {
            let is_unique = layout.index(id).is_some_and(|index| index.is_unique);
            let found = table.indexes.iter().find(|index| index.id == id).cloned();
            found.unwrap_or_else(|| IndexTable {
                id,
                number: number(),
                // A new table has no records yet.
                built: kept.map_or(Progress::Done, |_| Progress::After(None)),
                built_rows: 0,
                lacking: 0,
                check: CheckState::of_new_index(is_unique && had_a_table),
            })
        };
        table.indexes = ids.map(index).collect();
        table.layout = layout.clone();
        numbers = numbers_of(&table).collect();
        batch.put(table_key, &table)?;
        tree.tables.insert(kind.clone(), Arc::new(table));
    } else {
        batch.remove(table_key);
        catalog.without_table.insert(kind.clone());
    }
    let dropped = old
        .iter()
        .flat_map(|old| numbers_of(old))
        .filter(|it| !numbers.contains(it));
    catalog.dropped.extend(dropped.map(|number| (number, Vec::new())));
    batch.put(key(0, Part::Catalog, &[]), catalog)?;
    batch.commit()?;
    // A start that had lost this would miss the rows that are in the log.
    tree.sync()
}

fn numbers_of(table: &Table) -> impl Iterator<Item = u32> {
    table.indexes.iter().map(|index| index.number).chain([table.number])
}

fn empty(number: u32, list: u64, layout: Arc<Layout>) -> Table {
    Table {
        number,
        list,
        layout,
        loaded: Progress::After(None),
        indexes: Vec::new(),
        rows: 0,
        modules: Default::default(),
        deletions: 0,
        swept: (0, 0),
        purged: (0, 0),
        settled: (0, 0),
        last: (0, 0),
    }
}

impl Progress {
    fn includes(&self, key: &GrainKey) -> bool {
        match self {
            Progress::After(last) => Some(key) <= last.as_ref(),
            Progress::Done => true,
        }
    }
}

impl Slot {
    fn is_deletion(&self) -> bool {
        self.place.is_some() && !self.record.exists
    }
}

impl<'a> Writer<'a> {
    /// Returns `None` for a type without a table.
    pub(super) fn new(tree: &'a mut Tree, kind: &'a GrainType) -> Option<Writer<'a>> {
        Some(Writer {
            table: Table::clone(tree.tables.get(kind)?),
            view: Arc::new(tree.view()),
            batch: tree.batch(),
            tree,
            kind,
        })
    }

    pub(super) fn commit(mut self) -> Result<(), TreeError> {
        (self.batch).put(key(0, Part::Table, self.kind.as_str().as_bytes()), &self.table)?;
        self.batch.commit()?;
        self.tree.tables.insert(self.kind.clone(), Arc::new(self.table));
        Ok(())
    }

    /// Applies a grain's next commits.
    pub(super) fn update(&mut self, grain: &GrainKey, updates: Vec<(Lsn, Update)>) -> Result<(), TreeError> {
        let old = self.view.slot(&self.table, grain)?.unwrap_or_default();
        let (mut new, mut is_news) = (old.clone(), false);
        // A start queues the whole log, most of which the tree has.
        for (lsn, update) in updates.into_iter().filter(|(lsn, _)| *lsn > old.lsn) {
            // Until the load reaches a grain, there is no telling which values it had.
            if new.record.exists || self.table.loaded.includes(grain) {
                self.mark_unclaimed(&new.record, &update);
            }
            is_news |= new.record.apply(update);
            new.lsn = lsn;
        }
        self.replace(grain, &old, new, is_news)
    }

    /// Has a unique index checked again if a commit brings a value into it without a claim.
    fn mark_unclaimed(&mut self, record: &Record, update: &Update) {
        let ids = record.unclaimed(update, &self.table.layout.indexes);
        for index in &mut self.table.indexes {
            index.check.is_marked |= ids.contains(&index.id);
        }
    }

    /// Replaces a grain's slot. The default stands for none.
    pub(super) fn replace(
        &mut self,
        grain: &GrainKey,
        old: &Slot,
        mut new: Slot,
        is_news: bool,
    ) -> Result<(), TreeError> {
        if !is_news && (&old.record, old.place) == (&new.record, new.place) {
            return Ok(());
        }
        // Settling may drop former rows without removing any key.
        self.batch.is_replacing |= !old.record.formers.is_empty();
        let layout = self.table.layout.clone();
        let primary = Index::PRIMARY;
        let indexes = || [&primary].into_iter().chain(&layout.indexes);
        let (before, after) = (old.record.entries(indexes()), new.record.entries(indexes()));
        for (at, (before, after)) in before.iter().zip(&after).enumerate() {
            if self.table.indexes[at].built.includes(grain) {
                self.write_entries(at, grain, &new.record, (before, after))?;
            }
        }
        if is_news {
            self.table.last = self.tree.place_after(self.table.last);
            new.place = Some(self.table.last);
            let change = Change {
                key: grain.clone(),
                at_ms: wall_millis(),
                has_formers: !new.record.formers.is_empty(),
                is_deletion: new.record.content.json().is_none(),
            };
            self.batch
                .put(change_key(self.table.number, self.table.last), &change)?;
        }
        if let Some(place) = old.place.filter(|_| old.place != new.place) {
            self.batch.remove(change_key(self.table.number, place));
        }
        self.count(old, &new);
        let record_key = key(self.table.number, Part::Record, grain.as_str().as_bytes());
        if new.record.exists || new.place.is_some() || !new.record.is_empty() {
            return self.batch.put(record_key, &new);
        }
        self.batch.remove(record_key);
        Ok(())
    }

    /// Writes the entries of a record in the index at this position, and removes those that it had `before`.
    pub(super) fn write_entries(
        &mut self,
        at: usize,
        grain: &GrainKey,
        record: &Record,
        (before, after): (&Entries, &Entries),
    ) -> Result<(), TreeError> {
        let index = &mut self.table.indexes[at];
        let lacking_key = || key(index.number, Part::Lacking, grain.as_str().as_bytes());
        match (before.is_lacking, after.is_lacking) {
            (false, true) => self.batch.put(lacking_key(), &())?,
            (true, false) => self.batch.remove(lacking_key()),
            _ => {}
        }
        index.lacking = index.lacking + u64::from(after.is_lacking) - u64::from(before.is_lacking);
        if index.id == IndexId::PRIMARY {
            // The records are its entries.
            return Ok(());
        }
        let entry_key = |values| key(index.number, Part::Entry, &Entry::new(values, grain).bytes);
        for gone in before.values.keys().filter(|it| !after.values.contains_key(*it)) {
            self.batch.remove(entry_key(gone));
        }
        let own = after.values.values().filter(|is_own| **is_own).count();
        for (values, is_own) in &after.values {
            let reason = match &record.content {
                Content::Row(json, shape) if *is_own => {
                    Reason::Row((json.len() * own <= COVERED_BYTES).then(|| (json.clone(), *shape)))
                }
                _ if record.wanted.contains(&index.id.unique_value(values)) => Reason::Wanted,
                _ => Reason::Replaced,
            };
            let value: EntryValue = (record.stamp, values.len(), reason);
            self.batch.put(entry_key(values), &value)?;
        }
        Ok(())
    }

    fn count(&mut self, old: &Slot, new: &Slot) {
        let table = &mut self.table;
        let has_row = |slot: &Slot| u64::from(slot.record.content != Content::None);
        table.rows = table.rows + has_row(new) - has_row(old);
        table.deletions = table.deletions + u64::from(new.is_deletion()) - u64::from(old.is_deletion());
        if new.record.exists {
            *table.modules.entry(new.record.module).or_default() += 1;
        }
        if let Some(count) = table.modules.get_mut(&old.record.module).filter(|_| old.record.exists) {
            *count -= 1;
            table.modules.retain(|_, count| *count > 0);
        }
    }
}
