//! The revisions of grain types and which one is current, in the snapshot store.
//!
//! Old data folders store no current revision: there the highest is current, and each follows the one before.
//!
//! A type keeps its newest revisions, and older ones whose module some grain still has: that grain's state couldn't be
//! read otherwise. In a cluster each host does so for its own copies. The agreed table forgets what all hosts have
//! forgotten (`modules`).
//!
//! **Not here:** modules' bytes (`modules`), and what a revision means to a grain.

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use granary_core::codec::{DecodeError, Reader, put_varint};
use granary_core::id::{GrainType, ModuleHash, Revision};

use crate::fatal::Fatal;
use crate::heads::{HeadChange, Heads, Table, current_key, revision_key, split_key};
use crate::{ModuleRecord, StorageError};

/// How many of a type's newest revisions always stay: rollbacks go back no farther.
pub(crate) const KEPT: usize = 64;
/// When a type has so many revisions, old ones are forgotten. Twice [`KEPT`], as this takes a look at all grains of the
/// type.
const LIMIT: usize = 2 * KEPT;
const UNPOISONED: &str = "no thread panics while it writes a revision";

/// Takes a type, the rest of its key, and the value.
type Visit<'a> = dyn FnMut(GrainType, &[u8], &mut Reader<'_>) -> Result<(), DecodeError> + 'a;

/// The revisions of all grain types, in the snapshot store.
pub(crate) struct Revisions {
    heads: Arc<dyn Heads>,
    fatal: Fatal,
    /// One writer at a time, so that the reasons for a write still hold when it is made.
    writing: Mutex<()>,
}

impl Revisions {
    pub(crate) fn new(heads: Arc<dyn Heads>, fatal: Fatal) -> Revisions {
        Revisions {
            heads,
            fatal,
            writing: Mutex::new(()),
        }
    }

    /// Stores revisions, see [`Storage::put_revisions`](crate::Storage::put_revisions). The modules' bytes are
    /// there. `used` finds the modules of a type's grains.
    pub(crate) fn put(
        &self,
        records: &[ModuleRecord],
        used: impl Fn(&GrainType) -> Result<HashSet<ModuleHash>, StorageError>,
    ) -> Result<(), StorageError> {
        let _one = self.writing.lock().expect(UNPOISONED);
        let mut changes = BTreeMap::new();
        for record in records {
            changes.extend(self.forget(record, || used(&record.kind))?);
        }
        for record in records {
            let mut value = record.module.0.to_vec();
            put_varint(&mut value, record.at_ms);
            put_varint(&mut value, record.follows.0);
            changes.insert(revision_key(&record.kind, record.revision), Some(value));
            changes.extend([current(&record.kind, record.revision)]);
        }
        self.write(changes.into_iter().collect())
    }

    /// Removals of the type's old revisions, when there are too many beside the next one.
    fn forget(
        &self,
        next: &ModuleRecord,
        used: impl FnOnce() -> Result<HashSet<ModuleHash>, StorageError>,
    ) -> Result<Vec<HeadChange>, StorageError> {
        let mut records = self.records()?;
        records.retain(|record| record.kind == next.kind && record.revision != next.revision);
        // In a cluster an older revision may come later, and replaces none.
        let is_newest = records.last().is_none_or(|last| last.revision < next.revision);
        if !is_newest || records.len() + 1 < LIMIT {
            return Ok(Vec::new());
        }
        let used = used()?;
        records.truncate(records.len() + 1 - KEPT);
        // Grains may still be on their way to the revision that was current.
        records.retain(|record| record.revision != next.follows && !used.contains(&record.module));
        let keys = records.iter().map(|record| revision_key(&record.kind, record.revision));
        Ok(keys.map(|key| (key, None)).collect())
    }

    /// Forgets a type's revisions below `first`, except the current one and those whose module is `used`.
    pub(crate) fn forget_below(
        &self,
        kind: &GrainType,
        first: Revision,
        used: impl FnOnce() -> Result<HashSet<ModuleHash>, StorageError>,
    ) -> Result<(), StorageError> {
        let _one = self.writing.lock().expect(UNPOISONED);
        let (mut records, currents) = (self.records()?, self.currents()?);
        records.retain(|record| record.kind == *kind && record.revision < first);
        records.retain(|record| !currents.contains(&(kind.clone(), record.revision)));
        if !records.is_empty() {
            let used = used()?;
            records.retain(|record| !used.contains(&record.module));
        }
        let removals: Vec<HeadChange> = records
            .iter()
            .map(|record| (revision_key(kind, record.revision), None))
            .collect();
        if removals.is_empty() {
            Ok(())
        } else {
            self.write(removals)
        }
    }

    /// Makes a revision current, see [`Storage::switch`](crate::Storage::switch).
    pub(crate) fn switch(&self, kind: &GrainType, revision: Revision) -> Result<(), StorageError> {
        let _one = self.writing.lock().expect(UNPOISONED);
        if self.heads.value(&revision_key(kind, revision))?.is_none() {
            return Err(StorageError::NoRevision(kind.clone(), revision));
        }
        self.write(vec![current(kind, revision)])
    }

    /// All revisions, see [`Storage::revisions`](crate::Storage::revisions).
    pub(crate) fn records(&self) -> Result<Vec<ModuleRecord>, StorageError> {
        let mut records = Vec::new();
        self.each(Table::Revision, "revision record", &mut |kind, rest, reader| {
            let Ok(revision) = <[u8; 4]>::try_from(rest) else {
                return Err(reader.error("a four-byte revision number"));
            };
            let revision = Revision(u32::from_be_bytes(revision));
            let module = ModuleHash(reader.array()?);
            let at_ms = reader.varint()?;
            let follows = match reader.rest() {
                [] => revision.0.saturating_sub(1),
                _ => reader.varint()?,
            };
            records.push(ModuleRecord {
                kind,
                revision,
                module,
                at_ms,
                follows: Revision(follows),
            });
            Ok(())
        })?;
        Ok(records)
    }

    /// The current revisions, see [`Storage::currents`](crate::Storage::currents).
    pub(crate) fn currents(&self) -> Result<Vec<(GrainType, Revision)>, StorageError> {
        let records = self.records()?.into_iter();
        let mut currents: BTreeMap<_, _> = records.map(|record| (record.kind, record.revision)).collect();
        self.each(Table::Current, "current revision", &mut |kind, _, reader| {
            currents.insert(kind, Revision(reader.varint()?));
            Ok(())
        })?;
        Ok(currents.into_iter().collect())
    }

    /// Visits a table that has a type in each key.
    fn each(&self, table: Table, what: &str, visit: &mut Visit<'_>) -> Result<(), StorageError> {
        let mut damaged = false;
        let prefix = table.prefix();
        self.heads.scan(Bound::Included(&[prefix]), &mut |key, value| {
            if key.first() != Some(&prefix) {
                return false;
            }
            let mut reader = Reader::new(value);
            let read = split_key(key).map(|(kind, rest)| visit(kind, rest, &mut reader));
            damaged = !matches!(read, Some(Ok(()))) || reader.finish().is_err();
            !damaged
        })?;
        if damaged {
            return Err(StorageError::Corrupt(format!("invalid {what} in the snapshot store")));
        }
        Ok(())
    }

    /// Makes all changes durable, or after a crash none. An error leaves the disk in an unknown state and ends the
    /// process.
    fn write(&self, changes: Vec<HeadChange>) -> Result<(), StorageError> {
        let written = self.heads.apply(changes).and_then(|()| self.heads.flush());
        if let Err(error) = &written {
            (self.fatal)(&format!("cannot persist a revision: {error}"));
        }
        written
    }
}

fn current(kind: &GrainType, revision: Revision) -> HeadChange {
    let mut value = Vec::new();
    put_varint(&mut value, revision.0);
    (current_key(kind), Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::faulty::Power;
    use crate::heads::model::ModelHeads;
    use crate::tests::noise::Noise;

    fn revisions(heads: &Arc<ModelHeads>) -> Revisions {
        Revisions::new(Arc::<ModelHeads>::clone(heads), Arc::new(|_| ()))
    }

    fn kind() -> GrainType {
        GrainType::new("a").unwrap()
    }

    fn record(revision: u32) -> ModuleRecord {
        let mut module = [0; 32];
        module[..4].copy_from_slice(&revision.to_le_bytes());
        ModuleRecord {
            kind: kind(),
            revision: Revision(revision),
            module: ModuleHash(module),
            at_ms: 1,
            follows: Revision(revision - 1),
        }
    }

    #[test]
    fn a_record_and_its_being_current_survive_a_power_cut_together() {
        let mut cut_short = 0;
        for (seed, operations) in (0..40).flat_map(|seed| (0..4).map(move |operations| (seed, operations))) {
            let first = ModelHeads::new(Power::steady());
            revisions(&first).put(&[record(1)], |_| Ok(HashSet::new())).unwrap();
            let mut noise = Noise::new(seed);
            let heads = first.after_power_cut(&mut noise, Power::failing_after(operations));
            let put = revisions(&heads).put(&[record(2)], |_| Ok(HashSet::new()));
            let heads = heads.after_power_cut(&mut noise, Power::steady());
            let records = revisions(&heads).records().unwrap();
            let currents = revisions(&heads).currents().unwrap();
            assert_eq!(currents, [(kind(), Revision(records.len() as u32))]);
            assert!(put.is_err() || records.len() == 2);
            cut_short += usize::from(records.len() == 1);
        }
        assert!(cut_short > 0);
    }

    #[test]
    fn the_types_of_one_deploy_survive_a_power_cut_together() {
        let both = ["a", "b"].map(|name| ModuleRecord {
            kind: GrainType::new(name).unwrap(),
            ..record(1)
        });
        let mut outcomes = HashSet::new();
        for (seed, operations) in (0..40).flat_map(|seed| (0..4).map(move |operations| (seed, operations))) {
            let heads = ModelHeads::new(Power::failing_after(operations));
            let put = revisions(&heads).put(&both, |_| Ok(HashSet::new()));
            let heads = heads.after_power_cut(&mut Noise::new(seed), Power::steady());
            let stored = revisions(&heads).currents().unwrap().len();
            assert!(put.is_err() || stored == 2);
            outcomes.insert(stored);
        }
        assert_eq!(outcomes, HashSet::from([0, 2]));
    }

    #[test]
    fn records_of_the_first_form_follow_each_other_and_the_highest_is_current() {
        let heads = ModelHeads::new(Power::steady());
        for revision in [1, 2] {
            let mut value = record(revision).module.0.to_vec();
            put_varint(&mut value, 1u64);
            heads.put(revision_key(&kind(), Revision(revision)), value).unwrap();
        }
        assert_eq!(revisions(&heads).records().unwrap(), [record(1), record(2)]);
        assert_eq!(revisions(&heads).currents().unwrap(), [(kind(), Revision(2))]);
    }

    #[test]
    fn old_revisions_are_forgotten_but_for_those_that_grains_are_of() {
        let heads = ModelHeads::new(Power::steady());
        let revisions = revisions(&heads);
        let used = [3, 4, 100].map(|revision| record(revision).module);
        for revision in 1..LIMIT as u32 {
            let unasked = |_: &GrainType| panic!("nobody is to look at all grains with each deploy");
            revisions.put(&[record(revision)], unasked).unwrap();
        }
        revisions.switch(&kind(), Revision(10)).unwrap();
        let next = ModuleRecord {
            follows: Revision(10),
            ..record(LIMIT as u32)
        };
        revisions.put(&[next], |_| Ok(HashSet::from(used))).unwrap();
        let left: Vec<_> = revisions
            .records()
            .unwrap()
            .iter()
            .map(|record| record.revision.0)
            .collect();
        let newest = (LIMIT - KEPT + 1) as u32..=LIMIT as u32;
        assert_eq!(left, [3, 4, 10].into_iter().chain(newest).collect::<Vec<_>>());
    }

    #[test]
    fn an_older_revision_that_comes_later_stays_and_takes_nobodys_place() {
        let heads = ModelHeads::new(Power::steady());
        let revisions = revisions(&heads);
        let unasked = |_: &GrainType| panic!("only a new revision makes others old");
        for revision in (1..=LIMIT as u32 + 2).rev() {
            revisions.put(&[record(revision)], unasked).unwrap();
        }
        assert_eq!(revisions.records().unwrap().len(), LIMIT + 2);
    }
}
