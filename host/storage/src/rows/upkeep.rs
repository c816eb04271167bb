//! The background work on the tree, in short steps: loading tables, building indexes, and removing what is no longer needed.

use std::time::{Duration, Instant};

use granary_base::clock::wall_millis;
use granary_core::commit::{Commit, CommitChange, Delta};
use granary_core::id::{GrainKey, GrainName, GrainType, Lsn};
use granary_core::system::SystemChange;
use granary_protocol::rows::record::{Content, Entries, Stamp, Update};

use super::batching::Needs;
use super::source::{DELETION_KEPT_MS, DELETIONS_KEPT};
use super::table::{self, Writer};
use super::tree::{Part, Place, Progress, Slot, Tree, TreeError, grain_key, key, keys_after};
use super::{LocalRows, State, UNPOISONED};
use crate::{Storage, StorageError};

/// Keys per step. Reads wait for a step.
const STEP: usize = 256;
/// A load ends its step early after this long, because states can be large.
const LOAD_TIME: Duration = Duration::from_millis(10);
/// The pause after a failure, which may have been for lack of space.
const REOPEN_AFTER: Duration = Duration::from_secs(2);
/// Changes that one call of [`LocalRows::unsettled`] looks at.
const UNSETTLED_CHANGES: usize = 2048;

/// Records that still have the entries of replaced rows.
#[derive(Debug, Default)]
pub struct Unsettled {
    pub records: Vec<(GrainKey, Stamp)>,
    /// The last change that was looked at.
    pub upto: (u64, u64),
    pub has_more: bool,
}

impl LocalRows {
    /// Applies the queue if it is due, and does one step of each kind of background work. Returns whether more is left.
    pub fn work(&self, storage: &dyn Storage) -> bool {
        {
            let mut state = self.lock();
            if state.tree.is_none() && storage.admit().is_ok() {
                self.define_tables(&mut state);
            }
        }
        let mut has_more = self.with_tree_for(Needs::Nothing, remove_dropped).unwrap_or(false);
        for kind in self.kinds() {
            let step = |tree: &mut Tree| Ok(load(tree, &kind, storage)? || build(tree, &kind)? || purge(tree, &kind)?);
            has_more |= self.with_tree_for(Needs::Nothing, step).unwrap_or(false);
        }
        has_more
    }

    /// Makes the tree's tables match the layouts.
    pub(super) fn define_tables(&self, state: &mut State) {
        let layouts = self.layouts.read().expect(UNPOISONED).clone();
        if state.tree.is_none() && !layouts.is_empty() && state.failed_at.is_none_or(|at| at.elapsed() > REOPEN_AFTER) {
            let created = Tree::create(self.dir.as_deref(), self.incarnation)
                .and_then(|mut tree| tree.begin(self.durable()).map(|()| tree));
            state.failed_at = created.as_ref().err().map(|_| Instant::now());
            state.tree =
                (created.inspect_err(|error| tracing::error!(%error, "cannot create this host's indexes"))).ok();
            state.undiscarded.take_if(|_| state.tree.is_some());
        }
        let Some(tree) = &mut state.tree else { return };
        let kinds = Vec::from_iter(layouts.keys().chain(tree.tables.keys()).cloned());
        let result = kinds.iter().try_for_each(|kind| {
            match tree.tables.get(kind).map(|table| &table.layout) == layouts.get(kind) {
                true => Ok(()),
                false => table::define(tree, kind, layouts.get(kind)),
            }
        });
        if let Err(error) = result {
            let name = tree.name();
            self.fail(state, name, &error);
        }
    }

    /// Reads a grain again whose record has no row, in case that is because its state was damaged when it was loaded.
    pub fn reload(&self, storage: &dyn Storage, grain: &GrainName) {
        self.with_tree(|tree| {
            let Some(mut writer) = Writer::new(tree, &grain.kind) else {
                return Ok(());
            };
            load_grain(&mut writer, storage, grain)?;
            writer.commit()
        });
    }

    /// The next records with replaced rows among the changes after `after`, or after the last settled one.
    pub fn unsettled(&self, kind: &GrainType, after: Option<(u64, u64)>, older_than: Duration) -> Unsettled {
        let now_ms = wall_millis();
        let read = self.view(kind, |view, table| {
            let (mut found, mut seen) = (Unsettled::default(), 0);
            found.upto = after.unwrap_or(table.settled);
            view.changes(table, found.upto, |place, change| {
                if change.at_ms.abs_diff(now_ms) < older_than.as_millis() as u64 {
                    return Ok(false);
                }
                let slot = change.has_formers.then(|| view.slot(table, &change.key)).transpose()?;
                if let Some(slot) = slot.flatten().filter(|slot| !slot.record.formers.is_empty()) {
                    found.records.push((change.key, slot.record.stamp));
                }
                (found.upto, seen) = (place, seen + 1);
                found.has_more = seen >= UNSETTLED_CHANGES;
                Ok(!found.has_more)
            })?;
            Ok(found)
        });
        read.unwrap_or_default()
    }

    /// Drops the replaced rows of records whose version a quorum has. With `upto`, no earlier change has any left.
    pub fn settle(&self, kind: &GrainType, records: &[(GrainKey, Stamp)], upto: Option<(u64, u64)>) {
        let steps = records.len().div_ceil(STEP).max(1);
        for step in 0..steps {
            self.with_tree_for(Needs::Nothing, |tree| {
                let Some(mut writer) = Writer::new(tree, kind) else {
                    return Ok(());
                };
                for (grain, stamp) in records.iter().skip(step * STEP).take(STEP) {
                    let old = writer.view.slot(&writer.table, grain)?.unwrap_or_default();
                    let mut new = old.clone();
                    if new.record.settle(*stamp) {
                        writer.replace(grain, &old, new, false)?;
                    }
                }
                let settled: Option<Place> = upto.filter(|upto| step + 1 == steps && *upto <= writer.table.last);
                if records.is_empty() && settled.is_none_or(|upto| upto == writer.table.settled) {
                    return Ok(());
                }
                writer.table.settled = settled.unwrap_or(writer.table.settled);
                writer.commit()
            });
        }
    }
}

/// Makes records for the grains that were stored before their table. It holds the lock, so that no later commit of a
/// grain is applied between reading its state and writing its record.
fn load(tree: &mut Tree, kind: &GrainType, storage: &dyn Storage) -> Result<bool, TreeError> {
    let Some(Progress::After(after)) = tree.tables.get(kind).map(|table| table.loaded.clone()) else {
        return Ok(false);
    };
    let Some(mut writer) = Writer::new(tree, kind) else {
        return Ok(false);
    };
    let listing = storage.list_stored(kind, after.as_ref(), STEP).map_err(unreadable)?;
    let (began, mut keys) = (Instant::now(), listing.keys.into_iter());
    for key in keys.by_ref() {
        load_grain(&mut writer, storage, &GrainName::new(kind.clone(), key.clone()))?;
        writer.table.loaded = Progress::After(Some(key));
        if began.elapsed() > LOAD_TIME {
            break;
        }
    }
    if !listing.more && keys.next().is_none() {
        writer.table.loaded = Progress::Done;
    }
    writer.commit().map(|()| true)
}

fn unreadable(error: StorageError) -> TreeError {
    std::io::Error::other(error).into()
}

fn load_grain(writer: &mut Writer<'_>, storage: &dyn Storage, grain: &GrainName) -> Result<(), TreeError> {
    let old = writer.view.slot(&writer.table, &grain.key)?;
    if old.as_ref().is_some_and(|old| old.record.content != Content::Unknown) {
        return Ok(());
    }
    let Some(head) = storage.head(grain).map_err(unreadable)? else {
        return Ok(());
    };
    // Only a grain with effects can have a row. A damaged one is listed as lacking it.
    let stored = match head.agenda.map(|_| storage.load(grain)).transpose() {
        Err(StorageError::Corrupt(_)) => None,
        loaded => loaded.map_err(unreadable)?.flatten(),
    };
    let (exists, head, system, lsn) = match stored {
        Some(stored) => (stored.exists(), stored.head, stored.system.to_change(), stored.lsn),
        None => (head.exists(), head.head, SystemChange::default(), Lsn(0)),
    };
    // Records have only durable rows.
    storage.wait_for(lsn);
    let copy = Commit {
        ballot: head.ballot,
        seq: head.seq,
        module: head.module,
        revision: head.revision,
        change: CommitChange::Whole {
            hash: head.hash,
            // The memory does not matter, only whether there is one.
            state: Some(if exists { Delta::placeholder() } else { Delta::vacancy() }),
        },
        system,
        ..Commit::absence(grain.clone())
    };
    let old = old.unwrap_or_default();
    let mut new = Slot {
        lsn: lsn.max(old.lsn),
        ..old.clone()
    };
    let is_news = Update::of(&copy, head.hash, &writer.table.layout).is_some_and(|update| new.record.apply(update));
    writer.replace(&grain.key, &old, new, is_news)
}

/// Enters the next records into a new index.
fn build(tree: &mut Tree, kind: &GrainType) -> Result<bool, TreeError> {
    let mut indexes = tree
        .tables
        .get(kind)
        .into_iter()
        .flat_map(|it| it.indexes.iter().enumerate());
    let Some((at, after)) = indexes.find_map(|(at, index)| match &index.built {
        Progress::After(after) => Some((at, after.clone())),
        Progress::Done => None,
    }) else {
        return Ok(false);
    };
    let Some(mut writer) = Writer::new(tree, kind) else {
        return Ok(false);
    };
    let (view, layout, id) = (
        writer.view.clone(),
        writer.table.layout.clone(),
        writer.table.indexes[at].id,
    );
    let range = keys_after(
        writer.table.number,
        Part::Record,
        after.as_ref().map(|it| it.as_str().as_bytes()),
    );
    let mut seen = 0;
    let is_all = view.scan(range, false, |key, value| {
        let (grain, Slot { record, .. }) = (grain_key(key)?, postcard::from_bytes(value)?);
        for entries in record.entries(layout.index(id)) {
            writer.write_entries(at, &grain, &record, (&Entries::default(), &entries))?;
        }
        let index = &mut writer.table.indexes[at];
        index.built_rows += u64::from(record.content != Content::None);
        (index.built, seen) = (Progress::After(Some(grain)), seen + 1);
        Ok(seen < STEP)
    })?;
    if is_all {
        writer.table.indexes[at].built = Progress::Done;
    }
    writer.commit().map(|()| true)
}

/// Removes the oldest deletions from the feed, if they have expired or are too many.
fn purge(tree: &mut Tree, kind: &GrainType) -> Result<bool, TreeError> {
    if tree.tables.get(kind).is_none_or(|table| table.deletions == 0) {
        return Ok(false);
    }
    let Some(mut writer) = Writer::new(tree, kind) else {
        return Ok(false);
    };
    let (view, table, now_ms, mut seen) = (writer.view.clone(), writer.table.clone(), wall_millis(), 0);
    view.changes(&table, table.swept, |place, change| {
        let is_expired = change.at_ms.saturating_add(DELETION_KEPT_MS) < now_ms;
        if !is_expired && (writer.table.deletions <= DELETIONS_KEPT || place > table.settled) {
            return Ok(false);
        }
        if let Some(old) = change
            .is_deletion
            .then(|| view.slot(&table, &change.key))
            .transpose()?
            .flatten()
        {
            let mut new = Slot {
                place: None,
                ..old.clone()
            };
            new.record.formers.clear();
            writer.replace(&change.key, &old, new, false)?;
            writer.table.purged = place;
        }
        (writer.table.swept, seen) = (place, seen + 1);
        Ok(seen < STEP)
    })?;
    if seen > 0 {
        writer.commit()?;
    }
    Ok(seen >= STEP)
}

/// Removes the next keys of a dropped table or index.
fn remove_dropped(tree: &mut Tree) -> Result<bool, TreeError> {
    let Some((number, mut after)) = tree.catalog.dropped.pop() else {
        return Ok(false);
    };
    let (mut batch, mut seen) = (tree.batch(), 0);
    let start = key(number, Part::Catalog, &[]).max([&after[..], &[0]].concat());
    let is_all = tree
        .view()
        .scan(start..key(number + 1, Part::Catalog, &[]), false, |key, _| {
            (after, seen) = (key.to_vec(), seen + 1);
            batch.remove(after.clone());
            Ok(seen < 4 * STEP)
        })?;
    if !is_all {
        tree.catalog.dropped.push((number, after));
    }
    batch.put(key(0, Part::Catalog, &[]), &tree.catalog)?;
    batch.commit().map(|()| true)
}
