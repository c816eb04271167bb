//! Answers lookups, votes and the change feed from a snapshot of the tree.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use granary_base::clock::wall_millis;
use granary_core::id::{GrainKey, GrainType};
use granary_protocol::rows::check::CheckUpdate;
use granary_protocol::rows::feed::{Changed, Position};
use granary_protocol::rows::layout::{IndexId, Layout};
use granary_protocol::rows::page::{Entry, Found, HostPage, Reason};
use granary_protocol::rows::record::{Content, Record, module_tag};

use super::batching::Needs;
use super::source::{Held, IndexState, LACKING_KEYS, RESPONSE_BYTES, RowSource, Scan, Scanned, TableStatus};
use super::table::{EntryValue, Writer, keeps_table};
use super::tree::{
    Catalog, IndexTable, KEY_PREFIX, Part, Progress, Slot, Table, TreeError, View, grain_key, key, keys_after,
};
use super::walk::{Snapshot, every};
use super::{LocalRows, UNPOISONED};
use crate::StorageError;

/// Records that one call of [`RowSource::outdated`] looks at.
const OUTDATED_RECORDS: usize = 1000;

impl LocalRows {
    /// Reads a type's table as of all durable commits. Returns `None` if there is none, or the tree has failed.
    pub(super) fn view<T>(
        &self,
        kind: &GrainType,
        read: impl FnOnce(&View, &Table) -> Result<T, TreeError>,
    ) -> Option<T> {
        self.view_for(Needs::All, kind, read)
    }

    fn view_for<T>(
        &self,
        needs: Needs<'_>,
        kind: &GrainType,
        read: impl FnOnce(&View, &Table) -> Result<T, TreeError>,
    ) -> Option<T> {
        let (view, table) = self.with_tree_for(needs, |tree| {
            Ok(tree.tables.get(kind).map(|it| (tree.view(), it.clone())))
        })??;
        let failed = |error: &TreeError| self.fail(&mut self.lock(), view.files.name(), error);
        read(&view, &table).inspect_err(failed).ok()
    }

    fn loaded<T>(
        &self,
        needs: Needs<'_>,
        kind: &GrainType,
        read: impl FnOnce(&View, &Table) -> Result<T, TreeError>,
    ) -> Option<T> {
        let read = |view: &View, table: &Table| (table.loaded == Progress::Done).then(|| read(view, table)).transpose();
        self.view_for(needs, kind, read).flatten()
    }
}

impl Table {
    /// Whether no load or upgrade is in progress. Their steps need the queued rows.
    pub(super) fn is_steady(&self) -> bool {
        self.loaded == Progress::Done && outdated(self) == 0
    }
}

impl RowSource for LocalRows {
    fn define(&self, kind: &GrainType, layout: Option<Arc<Layout>>) -> Result<(), StorageError> {
        if self.layout(kind) == layout {
            return Ok(());
        }
        {
            // Appends must be queued before the table's load begins. No queue is applied until the table is there.
            let mut state = self.lock();
            let mut layouts = self.layouts.write().expect(UNPOISONED);
            if layouts
                .get(kind)
                .is_some_and(|old| !keeps_table(old, layout.as_deref()))
            {
                // The next table would prefer these rows to the grains' states, which may change unseen until then.
                self.queue
                    .lock()
                    .expect(UNPOISONED)
                    .retain(|(_, grain, _)| grain.kind != *kind);
            }
            match layout {
                Some(layout) => layouts.insert(kind.clone(), layout),
                None => layouts.remove(kind),
            };
            self.is_in_use.store(true, Ordering::SeqCst);
            drop(layouts);
            self.define_tables(&mut state);
        }
        Ok(())
    }

    fn scan(&self, scan: &Scan) -> Result<Scanned, StorageError> {
        let read = |view: &View, table: &Table| {
            let Some(index) = table.indexes.iter().find(|index| index.id == scan.index) else {
                return Ok(Scanned::default());
            };
            Ok(Scanned {
                page: entries(view, table, index, scan)?,
                index: state(view, table, index)?,
            })
        };
        Ok(self.view_for(Needs::Lookup, &scan.kind, read).unwrap_or_default())
    }

    fn read(
        &self,
        kind: &GrainType,
        keys: &[GrainKey],
        with_rows: bool,
    ) -> Result<Option<Vec<Option<Held>>>, StorageError> {
        Ok(self.loaded(Needs::Grains(kind, keys), kind, |view, table| {
            let (mut all, mut bytes) = (Vec::with_capacity(keys.len()), 0);
            for key in keys {
                let record = view.slot(table, key)?.map(|slot| slot.record);
                bytes += record
                    .iter()
                    .filter_map(|it| it.content.json())
                    .map(|it| it.len())
                    .sum::<usize>();
                all.push(record.map(|record| Held {
                    stamp: record.stamp,
                    is_empty: record.is_empty(),
                    content: with_rows.then_some(record.content),
                }));
                if with_rows && bytes >= RESPONSE_BYTES {
                    break;
                }
            }
            Ok(all)
        }))
    }

    fn changes(
        &self,
        kind: &GrainType,
        after: Option<Position>,
        limit: usize,
    ) -> Result<Option<Changed>, StorageError> {
        Ok(self.loaded(Needs::All, kind, |view, table| {
            let mut changed = Changed::default();
            (changed.next.list, changed.next.after) = (table.list, table.last);
            let Some(after) = after else { return Ok(changed) };
            let catalog: Catalog = view.get(&key(0, Part::Catalog, &[]))?.unwrap_or_default();
            changed.is_lost =
                ![0, table.list].contains(&after.list) || after.after < table.purged || catalog.is_undone(after.after);
            if changed.is_lost {
                return Ok(changed);
            }
            changed.next.after = after.after;
            let is_all = view.changes(table, after.after, |place, change| {
                if changed.keys.len() >= limit {
                    changed.unread_ms = Some(wall_millis().saturating_sub(change.at_ms));
                    return Ok(false);
                }
                changed.keys.push(change.key);
                changed.next.after = place;
                Ok(true)
            })?;
            if is_all {
                changed.next.after = changed.next.after.max(table.last);
            }
            Ok(changed)
        }))
    }

    fn status(&self, kind: &GrainType) -> Result<Option<TableStatus>, StorageError> {
        Ok(self.view(kind, |view, table| {
            let index = |index: &IndexTable| {
                let unbuilt = match (&table.loaded, &index.built) {
                    (Progress::Done, Progress::Done) => 0,
                    (Progress::Done, Progress::After(_)) => table.rows.saturating_sub(index.built_rows),
                    // Nobody knows how many grains the load will find.
                    (Progress::After(_), _) => table.rows,
                };
                Ok((index.id, (state(view, table, index)?, unbuilt)))
            };
            Ok(TableStatus {
                rows: table.rows,
                outdated: outdated(table),
                indexes: table.indexes.iter().map(index).collect::<Result<_, TreeError>>()?,
            })
        }))
    }

    fn outdated(
        &self,
        kind: &GrainType,
        after: Option<&GrainKey>,
    ) -> Result<(Vec<GrainKey>, Option<GrainKey>), StorageError> {
        let read = |view: &View, table: &Table| {
            let (mut keys, mut last, mut seen) = (Vec::new(), None, 0);
            let range = keys_after(table.number, Part::Record, after.map(|key| key.as_str().as_bytes()));
            let current = module_tag(table.layout.module);
            let is_all = outdated(table) == 0
                || view.scan(range, false, |key, value| {
                    let (grain, Slot { record, .. }) = (grain_key(key)?, postcard::from_bytes(value)?);
                    if record.exists && (record.module != current || record.content == Content::Unknown) {
                        keys.push(grain.clone());
                    }
                    (last, seen) = (Some(grain), seen + 1);
                    Ok(seen < OUTDATED_RECORDS)
                })?;
            Ok((keys, last.filter(|_| !is_all)))
        };
        Ok(self.view_for(Needs::Nothing, kind, read).unwrap_or_default())
    }

    fn update_check(&self, kind: &GrainType, id: IndexId, update: CheckUpdate) -> Result<(), StorageError> {
        self.with_tree(|tree| {
            let Some(mut writer) = Writer::new(tree, kind) else {
                return Ok(());
            };
            match writer.table.indexes.iter_mut().find(|index| index.id == id) {
                Some(index) if index.check.after(update) != index.check => index.check = index.check.after(update),
                _ => return Ok(()),
            }
            writer.commit()?;
            tree.sync()
        });
        Ok(())
    }
}

fn outdated(table: &Table) -> u64 {
    let others = table
        .modules
        .iter()
        .filter(|(it, _)| **it != module_tag(table.layout.module));
    // The primary index lacks the grains without a row method. A damaged one may be among them, under any module.
    others
        .map(|(_, count)| count)
        .sum::<u64>()
        .max(table.indexes[0].lacking)
}

fn state(view: &View, table: &Table, index: &IndexTable) -> Result<IndexState, TreeError> {
    let mut lacking_keys = Vec::new();
    // The count saves a pass over the removed keys, which the tree keeps until it compacts them.
    if index.lacking > 0 {
        view.walk(
            keys_after(index.number, Part::Lacking, None),
            false,
            every,
            |key, ()| {
                lacking_keys.push(grain_key(key)?);
                Ok(lacking_keys.len() < LACKING_KEYS.min(index.lacking as usize))
            },
        )?;
    }
    Ok(IndexState {
        is_defined: true,
        is_built: table.loaded == Progress::Done && index.built == Progress::Done,
        lacking: index.lacking,
        lacking_keys,
        check: index.check,
    })
}

fn entries(view: &View, table: &Table, index: &IndexTable, scan: &Scan) -> Result<HostPage, TreeError> {
    let is_primary = index.id == IndexId::PRIMARY;
    let (number, part) = if is_primary {
        (table.number, Part::Record)
    } else {
        (index.number, Part::Entry)
    };
    let range = key(number, part, &scan.range.start)..key(number, part, &scan.range.end);
    let (mut found, mut bytes) = (Vec::new(), 0);
    let decode = |value: &[u8]| match is_primary {
        true => Ok(primary_entry(postcard::from_bytes::<Slot>(value)?.record)),
        false => every(value),
    };
    let is_all = view.walk(
        range,
        scan.range.is_descending,
        decode,
        |key, (stamp, key_at, mut reason)| {
            if found.len() >= scan.limit.max(1) || bytes >= RESPONSE_BYTES {
                return Ok(false);
            }
            let entry = Entry {
                bytes: key[KEY_PREFIX..].to_vec(),
                key_at,
            };
            if let Reason::Row(row) = &mut reason {
                if !scan.with_rows {
                    *row = None;
                } else if let Some(grain) = entry.key().filter(|_| row.is_none())
                    && let Some(Content::Row(json, shape)) = view.slot(table, &grain)?.map(|it| it.record.content)
                {
                    *row = Some((json, shape));
                }
                bytes += row.as_ref().map_or(0, |(json, _)| json.len());
            }
            bytes += key.len();
            found.push(Found { entry, stamp, reason });
            Ok(true)
        },
    )?;
    Ok(HostPage {
        found,
        has_more: !is_all,
    })
}

fn primary_entry(record: Record) -> Option<EntryValue> {
    let reason = match record.content {
        Content::Row(json, shape) => Reason::Row(Some((json, shape))),
        _ if record.formers.is_empty() => return None,
        _ => Reason::Replaced,
    };
    Some((record.stamp, 0, reason))
}
