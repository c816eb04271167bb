//! What a scrub reads and rewrites, and what waits for it.

use std::sync::atomic::Ordering;

use super::*;
use crate::StorageError;

impl World {
    fn scrub(&self, room: u64, pace: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        self.work();
        self.storage.rows().scrub(self.storage.damage(), room, pace)
    }

    /// Has the row of `k` in a file, and nothing that was replaced.
    fn compacted(dir: &Path) -> World {
        let mut world = World::new(dir);
        world.define(&["a"]);
        for value in [0, 1] {
            world.put("k", (value, 918_273_645), u64::MAX);
            world.work();
        }
        world.scrub(u64::MAX, &mut || true).unwrap();
        world
    }
}

fn tables(dir: &Path) -> Vec<PathBuf> {
    let mut tables = files(&dir.join(ROWS_DIR));
    tables.retain(|path| path.parent().unwrap().ends_with("tables"));
    tables.sort();
    tables
}

fn with_row(dir: &Path) -> Vec<PathBuf> {
    let has_row = |path: &PathBuf| {
        let bytes = std::fs::read(path).unwrap_or_default();
        bytes.windows(9).any(|it| it == b"918273645")
    };
    tables(dir).into_iter().filter(has_row).collect()
}

#[test]
fn a_scrub_leaves_neither_a_deleted_row_nor_a_copy_in_the_index_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::compacted(dir.path());
    assert_eq!(with_row(dir.path()).len(), 1);
    world.delete("k");
    // The deleted row stays in its record until that is settled, so this scrub cannot be the last.
    world.scrub(u64::MAX, &mut || true).unwrap();
    let unsettled = world.storage.rows().unsettled(&kind(), None, Duration::ZERO);
    world.storage.rows().settle(&kind(), &unsettled.records, None);
    world.storage.rows().persist().unwrap();
    let world = world.restart(dir.path(), || ());
    world.scrub(u64::MAX, &mut || true).unwrap();
    assert_eq!(with_row(dir.path()).len(), 0);
}

#[test]
fn a_scrub_only_reads_the_files_unless_a_row_was_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::compacted(dir.path());
    world.put("new", (2, 2), u64::MAX);
    world.work();
    world.storage.rows().persist().unwrap();
    world = world.restart(dir.path(), || ());
    let (before, mut steps) = (with_row(dir.path()), 0);
    let mut pace = || {
        steps += 1;
        true
    };
    world.scrub(0, &mut pace).unwrap();
    assert!(steps >= 2);
    world.scrub(u64::MAX, &mut || true).unwrap();
    assert_eq!((with_row(dir.path()), world.storage.damage().found()), (before, 0));

    world.put("new", (3, 3), u64::MAX);
    let error = world.scrub(0, &mut || true).unwrap_err();
    assert!(error.to_string().contains("above the disk's reserve"), "{error}");
}

#[test]
fn a_scrub_finds_a_flipped_bit_anywhere_in_a_file_and_a_missing_file() {
    for place in [Some(0), Some(70), Some(100), None] {
        let dir = tempfile::tempdir().unwrap();
        let world = World::compacted(dir.path());
        let path = &with_row(dir.path())[0];
        let mut bytes = std::fs::read(path).unwrap();
        match place.map(|percent| (bytes.len() - 1) * percent / 100) {
            Some(at) => {
                bytes[at] ^= 1;
                std::fs::write(path, bytes).unwrap();
            }
            None => std::fs::remove_file(path).unwrap(),
        }
        let rows = world.storage.rows();
        rows.scrub(world.storage.damage(), u64::MAX, &mut || true).unwrap();
        assert_eq!(world.storage.damage().repaired(), 1, "{place:?}");
        let skipped = rows.scrub(world.storage.damage(), u64::MAX, &mut || true);
        assert!(skipped.is_err(), "there is no tree to verify until it is rebuilt");
    }
}

#[test]
fn a_writer_waits_for_the_scrubs_compaction_without_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::compacted(dir.path());
    let shared = world.storage.rows().lock().tree.as_ref().unwrap().files().shared;
    shared.max_runs.store(0, Ordering::Relaxed);
    assert_eq!(world.scan("a").page.found.len(), 1, "it has nothing to write");
    world.put("new", (2, 2), u64::MAX);
    world.storage.settle();
    std::thread::scope(|scope| {
        let checkpoint = scope.spawn(|| world.storage.rows().persist());
        assert!(!world.scan("a").index.is_built, "a lookup gives up, and misses no row");
        assert!(world.storage.rows().checks().is_empty() && !checkpoint.is_finished());
        shared.max_runs.store(usize::MAX, Ordering::Relaxed);
    });
    world.check("a");
}
