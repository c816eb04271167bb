//! The rows on disk, against a plain map.

mod scrubs;
mod unclaimed;
mod walks;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use granary_core::commit::{Commit, CommitChange, Head};
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_core::rng::Rng;
use granary_core::system::{Edit, EffectsChange, Row};
use granary_protocol::rows::feed::Position;
use granary_protocol::rows::key::Kind;
use granary_protocol::rows::layout::{Field, Index, Layout};
use granary_protocol::rows::page::{Range, Reason};

use super::tree::ROWS_DIR;
use crate::tests::suite::{append, commit, grain, write};
use crate::{RowSource, Scan, Scanned, SledStorage, Storage, StorageConfig};

fn kind() -> GrainType {
    grain("any").kind
}

fn index(name: &str) -> Index {
    let (name, kind, is_list) = (name.to_owned(), Kind::Number, false);
    Index::new(vec![Field { name, kind, is_list }], false)
}

/// A storage whose checkpoints come often, and the rows that it should have.
struct World {
    storage: Arc<SledStorage>,
    heads: BTreeMap<String, Head>,
    rows: BTreeMap<String, (u64, u64)>,
    version: u64,
}

fn open(dir: &Path) -> Arc<SledStorage> {
    let config = StorageConfig {
        segment_bytes: 16 << 10,
        log_limit_bytes: 64 << 10,
        ballast_bytes: 0,
        reserve_percent: 0,
        reserve_bytes: 0,
        ..StorageConfig::default()
    };
    SledStorage::open(dir, config).unwrap()
}

impl World {
    fn new(dir: &Path) -> World {
        World {
            storage: open(dir),
            heads: BTreeMap::new(),
            rows: BTreeMap::new(),
            version: 0,
        }
    }

    /// Stops as a crash would: without a last checkpoint.
    fn restart(self, dir: &Path, meanwhile: impl FnOnce()) -> World {
        self.storage.settle();
        drop(self.storage);
        meanwhile();
        World {
            storage: open(dir),
            ..self
        }
    }

    fn define(&self, fields: &[&str]) {
        let layout = Layout {
            since: Revision(1),
            module: ModuleHash([7; 32]),
            indexes: fields.iter().map(|name| index(name)).collect(),
        };
        self.storage.rows().define(&kind(), Some(Arc::new(layout))).unwrap();
    }

    fn work(&self) {
        self.storage.settle();
        while self.storage.rows().work(&*self.storage) {}
    }

    fn put(&mut self, key: &str, (a, b): (u64, u64), chosen: u64) {
        self.version += 1;
        let json = Some(format!(r#"{{"a":{a},"b":{b}}}"#).into());
        let row = Row {
            id: self.version,
            shape: 1,
            chosen,
            json,
            ..Row::default()
        };
        let mut commit = write(&grain(key), self.heads.get(key), 0, self.version);
        let edits = vec![Edit::Row(Some(Arc::new(row)))];
        commit.system.effects = Some(Box::new(EffectsChange {
            edits,
            ..EffectsChange::default()
        }));
        self.append(key, &commit);
        self.rows.insert(key.to_owned(), (a, b));
    }

    fn delete(&mut self, key: &str) {
        if self.rows.remove(key).is_some() {
            self.append(key, &commit(&grain(key), self.heads.get(key), CommitChange::Delete));
        }
    }

    fn append(&mut self, key: &str, commit: &Commit) {
        self.heads.insert(key.to_owned(), append(&*self.storage, commit).0);
    }

    fn scan(&self, field: &str) -> Scanned {
        self.storage.settle();
        let (kind, index, range) = (kind(), index(field).id, Range::prefix(&[]));
        self.storage
            .rows()
            .scan(&Scan {
                kind,
                index,
                range,
                limit: 10_000,
                with_rows: true,
            })
            .unwrap()
    }

    fn check(&self, field: &str) {
        let scanned = self.scan(field);
        assert!(
            scanned.index.is_built && scanned.index.lacking == 0,
            "{:?}",
            scanned.index
        );
        let rows = scanned.page.found.iter().filter_map(|found| match &found.reason {
            Reason::Row(row) => Some((
                found.entry.key().unwrap().to_string(),
                row.as_ref().unwrap().0.to_string(),
            )),
            _ => None,
        });
        let mut expected = Vec::from_iter(&self.rows);
        expected.sort_by_key(|(_, (a, b))| if field == "a" { *a } else { *b });
        let expected = expected
            .iter()
            .map(|(key, (a, b))| (key.to_string(), format!(r#"{{"a":{a},"b":{b}}}"#)));
        assert_eq!(Vec::from_iter(rows), Vec::from_iter(expected));
        assert_eq!(
            self.storage.rows().status(&kind()).unwrap().unwrap().rows,
            self.rows.len() as u64
        );
    }

    fn changes(&self, after: Position) -> (Vec<String>, Position, bool) {
        let changed = self
            .storage
            .rows()
            .changes(&kind(), Some(after), 10_000)
            .unwrap()
            .unwrap();
        (
            changed.keys.iter().map(ToString::to_string).collect(),
            changed.next,
            changed.is_lost,
        )
    }
}

#[test]
fn indexes_and_the_feed_follow_a_model_through_crashes_checkpoints_and_builds() {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(7));
    let (mut world, mut copy, mut position) = (World::new(dir.path()), BTreeMap::new(), Position::default());
    for round in 0..8 {
        for step in 0..400 {
            let key = format!("k{}", rng.draw() % 600);
            match rng.draw() % 5 {
                0 => world.delete(&key),
                _ => world.put(&key, (rng.draw() % 50, rng.draw() % 50), u64::MAX),
            }
            // The first rows are stored before their type is defined, and builds run between the writes.
            if step == 200 {
                world.define(if round % 4 < 2 { &["a"] } else { &["a", "b"] });
            } else if step > 200 && step % 60 == 0 {
                world.storage.rows().work(&*world.storage);
            }
        }
        if round % 2 == 1 {
            world = world.restart(dir.path(), || ());
        }
        world.work();
        world.check("a");
        match round % 4 < 2 {
            true => assert!(!world.scan("b").index.is_built),
            false => world.check("b"),
        }
        let (keys, next, is_lost) = world.changes(position);
        for key in keys {
            copy.remove(&key);
            copy.extend(world.rows.get(&key).map(|row| (key, *row)));
        }
        assert_eq!((is_lost, &copy), (false, &world.rows), "round {round}");
        position = next;
    }
}

#[test]
fn a_replaced_row_stays_a_candidate_until_its_successor_is_settled() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::new(dir.path());
    world.define(&["a"]);
    let candidates = |world: &World| {
        let found = world.scan("a").page.found;
        found.iter().filter(|it| it.reason == Reason::Replaced).count()
    };
    (1..=3).for_each(|value| world.put("k", (value, 0), 0));
    world.work();
    assert_eq!(candidates(&world), 2);
    // The fourth commit says that a quorum has the second one.
    world.put("k", (4, 0), 2);
    world = world.restart(dir.path(), || ());
    assert_eq!(candidates(&world), 2);
    let unsettled = world.storage.rows().unsettled(&kind(), None, Duration::ZERO);
    world.put("k", (5, 0), 2);
    world.storage.settle();
    world.storage.rows().settle(&kind(), &unsettled.records, None);
    assert_eq!(candidates(&world), 3, "another version was settled");
    let unsettled = world.storage.rows().unsettled(&kind(), None, Duration::ZERO);
    world
        .storage
        .rows()
        .settle(&kind(), &unsettled.records, Some(unsettled.upto));
    assert_eq!(candidates(&world), 0);
    world.check("a");
}

#[test]
fn a_damaged_or_outdated_tree_is_loaded_again_under_another_list() {
    let dir = tempfile::tempdir().unwrap();
    let (mut world, root) = (World::new(dir.path()), dir.path().join(ROWS_DIR));
    world.define(&["a"]);
    (0..50).for_each(|n| world.put(&format!("k{n}"), (n % 7, 0), u64::MAX));
    let outdated = || {
        let current = std::fs::read_to_string(root.join("current")).unwrap();
        std::fs::write(root.join("current"), current.replace('\n', "9\n")).unwrap();
    };
    let tree = || {
        let mut trees = std::fs::read_dir(&root).unwrap().map(|it| it.unwrap().path());
        trees.find(|path| path.is_dir()).unwrap()
    };
    let damaged = || std::fs::write(tree().join("version"), "junk").unwrap();
    // As fjall leaves a journal in which it has found an invalid marker.
    let truncated = || {
        let journal = std::fs::read(tree().join("0.jnl")).unwrap();
        let used = journal.iter().rposition(|byte| *byte != 0).unwrap();
        std::fs::write(tree().join("0.jnl"), &journal[..used / 2]).unwrap();
    };
    for fault in [&outdated as &dyn Fn(), &damaged, &truncated] {
        world.work();
        world.storage.rows().persist().unwrap();
        let (_, position, _) = world.changes(Position::default());
        world = world.restart(dir.path(), fault);
        world.define(&["a"]);
        assert!(!world.scan("a").index.is_built);
        world.work();
        world.check("a");
        assert!(world.changes(position).2, "the consumer must scan again");
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| if path.is_dir() { files(&path) } else { vec![path] };
    let entries = std::fs::read_dir(dir).unwrap();
    entries.flat_map(|entry| below(entry.unwrap().path())).collect()
}

/// The files of an open storage at one moment, as a snapshot of its disk has them. Background threads create, rename and
/// delete files, so a single pass can mix two moments. Two equal passes show the state between them.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        bytes => Some((path, bytes.unwrap())),
    };
    let pass = || files(dir).into_iter().map(read).collect::<Option<BTreeMap<_, _>>>();
    loop {
        if let Some(first) = pass().filter(|first| pass().as_ref() == Some(first)) {
            return first;
        }
    }
}

#[test]
fn a_consumer_scans_again_if_the_directory_is_put_back_from_a_copy() {
    for restarts in [false, true] {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut world = World::new(dir.path());
        world.define(&["a"]);
        world.put("old", (1, 1), u64::MAX);
        world.work();
        let (_, before, _) = world.changes(Position::default());
        for (file, bytes) in snapshot(dir.path()) {
            let to = copy.path().join(file.strip_prefix(dir.path()).unwrap());
            std::fs::create_dir_all(to.parent().unwrap()).unwrap();
            std::fs::write(to, bytes).unwrap();
        }
        if restarts {
            world = world.restart(dir.path(), || ());
        }
        world.put("lost", (2, 2), u64::MAX);
        world.work();
        let (_, after, _) = world.changes(before);
        world = world.restart(copy.path(), || ());
        (0..5).for_each(|n| world.put(&format!("new{n}"), (n, n), u64::MAX));
        world.work();
        assert!(world.changes(after).2, "restarts: {restarts}");
        assert!(!world.changes(before).2);
    }
}

#[test]
fn a_grain_without_the_fields_is_reported_until_it_has_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::new(dir.path());
    world.append("old", &write(&grain("old"), None, 0, 1));
    world.put("new", (1, 2), u64::MAX);
    world.define(&["a", "c"]);
    world.work();
    let lacking =
        |world: &World, field| Vec::from_iter(world.scan(field).index.lacking_keys.iter().map(ToString::to_string));
    assert_eq!(lacking(&world, "a"), ["old"]);
    assert_eq!(lacking(&world, "c"), ["new", "old"]);
    world.put("old", (3, 4), u64::MAX);
    world.check("a");
}

#[test]
fn a_queued_row_does_not_outlive_its_table() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::new(dir.path());
    world.define(&["a"]);
    world.work();
    for key in ["changed", "deleted", "kept"] {
        world.put(key, (1, 1), u64::MAX);
    }
    world.storage.rows().define(&kind(), None).unwrap();
    world.put("changed", (2, 2), u64::MAX);
    world.delete("deleted");
    world.define(&["a"]);
    world.work();
    world.check("a");
}
