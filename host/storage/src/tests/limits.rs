//! Storage at its limits, on a disk that can be stopped.

use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_core::commit::{CommitChange, Head};
use granary_core::id::{GrainType, Revision, Seq};

use super::suite::{append, commit, each, grain, small_config, write};
use crate::files::faulty::{Faults, FaultyFiles, Power};
use crate::heads::model::ModelHeads;
use crate::*;

const PATIENCE: Duration = Duration::from_secs(20);

/// A disk in memory.
pub(super) struct Disk {
    pub(super) files: FaultyFiles,
    heads: Arc<ModelHeads>,
}

impl Disk {
    pub(super) fn new() -> Disk {
        Disk {
            files: FaultyFiles::new(Power::steady()),
            heads: ModelHeads::new(Power::steady()),
        }
    }

    fn open(&self) -> SledStorage {
        self.open_with(small_config())
    }

    pub(super) fn open_with(&self, config: StorageConfig) -> SledStorage {
        let (files, fatal) = (
            Arc::new(self.files.clone()),
            Arc::new(|reason: &str| panic!("{reason}")),
        );
        SledStorage::assemble((files, None), |_| Ok(self.heads.clone()), config, fatal).unwrap()
    }
}

fn until(what: &str, mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() {
        assert!(started.elapsed() < PATIENCE, "{what}");
        std::thread::yield_now();
    }
}

#[test]
fn a_stalled_checkpointer_means_overloaded_and_no_more_than_that() {
    let disk = Disk::new();
    let storage = disk.open();
    // Images can't be written. The log's segments are there already or made while nothing is wrong.
    let stalled = disk.heads.stall();
    let mut heads: Vec<Option<Head>> = vec![None; 20];
    let mut appended = 0;
    while storage.admit().is_ok() {
        let which = appended % heads.len();
        let name = grain(&format!("grain-{which}"));
        let next = write(&name, heads[which].as_ref(), appended, appended as u64);
        heads[which] = Some(append(&storage, &next).0);
        appended += 1;
        assert!(appended < 1 << 20, "it never refuses");
    }
    until("it isn't the disk that is slow", || {
        matches!(storage.admit(), Err(StorageError::Overloaded)) && storage.durable() == Lsn(appended as u64)
    });
    for (which, head) in heads.iter().enumerate() {
        let stored = storage.load(&grain(&format!("grain-{which}"))).unwrap().unwrap();
        assert_eq!(Some(stored.head), *head, "reads go on");
    }
    drop(stalled);
    until("it doesn't recover", || storage.admit().is_ok());
    until("no checkpoint", || storage.stats().checkpoints > 0);
}

/// However short the log is: each grain takes memory, now and at the next start.
#[test]
fn the_log_holds_commits_of_so_many_grains_and_no_more() {
    let disk = Disk::new();
    let config = StorageConfig {
        log_grains: 100,
        log_limit_bytes: 1 << 30,
        ..small_config()
    };
    let storage = disk.open_with(config.clone());
    for number in 0..2000 {
        let name = grain(&format!("grain-{number}"));
        let (head, _) = append(&storage, &write(&name, None, 8, number));
        // Some are deleted at once.
        if number % 2 == 0 {
            append(&storage, &commit(&name, Some(&head), CommitChange::Delete));
        }
    }
    until("no checkpoint", || storage.stats().dirty_grains <= 100);
    assert!(storage.settle());
    drop(storage);
    let storage = disk.open_with(config);
    assert!(storage.stats().dirty_grains <= 100, "after a start, too");
    let kind = GrainType::new("counter").unwrap();
    assert_eq!(storage.list(&kind, "", None, 3000).unwrap().keys.len(), 1000);
}

#[test]
fn a_full_disk_stops_deploys_and_writes_and_nothing_else() {
    let disk = Disk::new();
    let storage = disk.open();
    let name = grain("a");
    append(&storage, &write(&name, None, 0, 1));
    let module = storage.put_module(b"first").unwrap();
    drop(storage);
    let config = StorageConfig {
        reserve_bytes: 1 << 20,
        ..small_config()
    };
    let free = Some(1 << 10);
    disk.files.set_faults(Faults {
        free,
        ..Faults::default()
    });
    let storage = disk.open_with(config);
    assert!(matches!(storage.admit(), Err(StorageError::DiskReserve { .. })));
    assert!(matches!(
        storage.put_module(b"second"),
        Err(StorageError::DiskReserve { .. })
    ));
    assert_eq!(storage.module(&module).unwrap().unwrap(), b"first");
    storage.load(&name).unwrap();
}

#[test]
fn the_module_of_a_grain_is_kept_however_many_revisions_follow() {
    let disk = Disk::new();
    let kind = GrainType::new("counter").unwrap();
    let modules: Vec<_> = (1..=150u32).map(|revision| revision.to_le_bytes()).collect();
    let deploy = |storage: &SledStorage, revision: u32| {
        let module = storage.put_module(&modules[revision as usize - 1]).unwrap();
        let record = ModuleRecord {
            kind: kind.clone(),
            revision: Revision(revision),
            module,
            at_ms: 0,
            follows: Revision(revision - 1),
        };
        storage.put_revision(&record).unwrap();
        module
    };
    let mut storage = disk.open();
    for (revision, name) in [(1, grain("stored")), (2, grain("logged"))] {
        let mut first = write(&name, None, 0, 1);
        first.module = deploy(&storage, revision);
        let (_, lsn) = append(&storage, &first);
        until("durable", || storage.durable() == lsn);
        if revision == 1 {
            // From here on only the snapshot store has the grain.
            storage.close();
            storage = disk.open();
        }
    }
    for revision in 3..=150 {
        deploy(&storage, revision);
    }
    drop(storage);
    let storage = disk.open();
    let left: Vec<_> = storage
        .revisions()
        .unwrap()
        .iter()
        .map(|record| record.revision.0)
        .collect();
    assert_eq!(&left[..2], [1, 2]);
    assert!(left.len() < 128, "{left:?}");
    for (revision, bytes) in (1..).zip(&modules) {
        let module = storage.module(&ModuleHash(*blake3::hash(bytes).as_bytes())).unwrap();
        assert_eq!(module.is_some(), left.contains(&revision), "{revision}");
    }
}

#[test]
fn a_deleted_grain_counts_on_until_it_is_forgotten_and_longer_while_the_log_has_it() {
    let disk = Disk::new();
    let storage = disk.open();
    let name = grain("a");
    let (first, _) = append(&storage, &write(&name, None, 0, 1));
    let (gone, _) = append(&storage, &commit(&name, Some(&first), CommitChange::Delete));
    storage.close();
    assert_eq!(storage.load(&name).unwrap().unwrap().head, gone);
    drop(storage);
    let storage = disk.open();
    assert_eq!(storage.load(&name).unwrap().unwrap().head, gone);
    storage.forget_deleted().unwrap();
    assert!(storage.load(&name).unwrap().is_none(), "nothing is left of it");
    let (again, _) = append(&storage, &write(&name, None, 0, 1));
    assert_eq!(again.seq, Seq(1));
    let (gone, lsn) = append(&storage, &commit(&name, Some(&again), CommitChange::Delete));
    until("durable", || storage.durable() == lsn);
    drop(storage);
    let storage = disk.open();
    storage.forget_deleted().unwrap();
    let stored = storage.load(&name).unwrap().unwrap();
    assert_eq!(
        (stored.head, stored.deleted),
        (gone, true),
        "the log still counts on it"
    );
}

#[test]
fn a_stored_grain_is_never_taken_for_a_new_one() {
    each(|bench| {
        // Enough for checkpoints meanwhile; deletions go into the snapshot store by batches.
        let names: Vec<_> = (0..600).map(|i| grain(&format!("grain-{i}"))).collect();
        for (i, name) in names.iter().enumerate() {
            let (head, _) = append(bench.storage(), &write(name, None, 0, 1));
            if i % 2 == 0 {
                append(bench.storage(), &commit(name, Some(&head), CommitChange::Delete));
            }
        }
        assert!(bench.storage().settle());
        for _ in 0..2 {
            assert!(names.iter().all(|name| bench.storage().may_have(name)));
            assert!(!bench.storage().may_have(&grain("new")));
            bench.reopen();
        }
    });
}

#[test]
fn an_idle_log_with_many_grains_is_checkpointed() {
    let storage = Disk::new().open_with(StorageConfig {
        log_grains: 80,
        ..small_config()
    });
    // Far below every limit.
    for i in 0..20 {
        append(&storage, &write(&grain(&format!("grain-{i}")), None, 0, 1));
    }
    until("the log keeps them", || storage.stats().dirty_grains <= 10);
}
