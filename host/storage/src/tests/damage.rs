//! A damaged image harms no other grain, and deletions free a full disk without any further commit.

use std::time::{Duration, Instant};

use granary_core::commit::{CommitChange, Head};

use super::limits::Disk;
use super::suite::{append, commit, grain, memory, small_config, write};
use crate::files::Files;
use crate::files::faulty::Faults;
use crate::*;

fn until(what: &str, holds: impl Fn() -> bool) {
    let limit = Instant::now() + Duration::from_secs(20);
    while !holds() {
        assert!(Instant::now() < limit, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Gives a grain `count` more commits, whose bytes do not compress.
fn grow(storage: &SledStorage, key: &str, mut head: Option<Head>, count: u64) -> Head {
    for n in 1..=count {
        until("the log has room", || storage.admit().is_ok());
        let value = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        head = Some(append(storage, &write(&grain(key), head.as_ref(), n as usize * 8, value)).0);
    }
    head.unwrap()
}

fn damage_images(disk: &Disk) {
    for file in disk.files.list("images").unwrap() {
        let path = format!("images/{file}");
        let mut bytes = disk.files.bytes(&path);
        bytes
            .iter_mut()
            .rev()
            .skip(100)
            .step_by(200)
            .for_each(|byte| *byte ^= 1);
        disk.files.set_bytes(&path, &bytes);
    }
}

#[test]
fn a_damaged_image_neither_pins_the_log_nor_passes_for_an_older_state() {
    let (disk, name) = (Disk::new(), grain("a"));
    let storage = disk.open_with(small_config());
    let head = grow(&storage, "a", None, 200);
    storage.close();
    drop(storage);
    let storage = disk.open_with(small_config());
    let head = grow(&storage, "a", Some(head), 1);
    let good = storage.load(&name).unwrap().unwrap();
    damage_images(&disk);
    storage.scrub(&mut || true).unwrap();
    assert_eq!(storage.damage().grains(10), std::slice::from_ref(&name));

    // Several times the log's limit.
    grow(&storage, "b", None, 5000);
    drop(storage);
    let storage = disk.open_with(small_config());
    assert!(matches!(storage.load(&name), Err(StorageError::Corrupt(_))));
    assert_eq!(storage.head(&name).unwrap().unwrap().head, head);

    let mut state = Vec::new();
    good.to_commit(&name).encode(&mut state);
    storage.repair(&name, state.into());
    until("the grain is repaired", || storage.damage().count() == 0);
    assert!(memory(&storage.load(&name).unwrap().unwrap()) == memory(&good));
}

#[test]
fn a_read_that_a_deletion_overtakes_leaves_no_damage_behind() {
    for _ in 0..20 {
        let (disk, name) = (Disk::new(), grain("a"));
        let storage = disk.open_with(small_config());
        let head = grow(&storage, "a", None, 200);
        storage.close();
        drop(storage);
        damage_images(&disk);
        let storage = disk.open_with(small_config());
        std::thread::scope(|scope| {
            // Ends with the read that was in progress at the deletion.
            scope.spawn(|| {
                while storage.head(&name).unwrap().is_some_and(|it| it.exists()) {
                    drop(storage.load(&name));
                }
            });
            until("the damage is found", || storage.damage().has(&name));
            append(&storage, &commit(&name, Some(&head), CommitChange::Delete));
        });
        assert_eq!(storage.damage().count(), 0);
    }
}

#[test]
fn deletions_free_a_full_disk_while_all_other_commits_are_refused() {
    deletions_free_space(900 << 10);
}

#[test]
fn deletions_free_a_nearly_full_disk_without_further_commits() {
    deletions_free_space(1500 << 10);
}

fn deletions_free_space(free: u64) {
    let disk = Disk::new();
    let config = StorageConfig {
        reserve_bytes: 1 << 20,
        ..small_config()
    };
    let storage = disk.open_with(config.clone());
    let heads: Vec<_> = (0..20).map(|key| grow(&storage, &key.to_string(), None, 100)).collect();
    storage.close();
    drop(storage);
    disk.files.set_faults(Faults {
        free: Some(free),
        ..Faults::default()
    });
    let storage = disk.open_with(config);
    let is_refused = matches!(storage.admit(), Err(StorageError::DiskReserve { .. }));
    assert_eq!(is_refused, free < 1 << 20);
    let before = storage.stats().image_bytes;
    for (key, head) in heads.iter().enumerate() {
        append(
            &storage,
            &commit(&grain(&key.to_string()), Some(head), CommitChange::Delete),
        );
    }
    assert!(before > 10_000);
    until("the images are gone", || storage.stats().image_bytes < before / 10);
}
