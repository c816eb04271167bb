//! Each newer format is refused without a write, and a damaged version number is still damage.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use granary_core::commit::Commit;
use granary_core::id::HostId;

use super::*;
use crate::heads::{Table, grain_key};
use crate::images::compression::PackedImage;
use crate::tests::suite::{grain, small_config, write};
use crate::{Repair, SledStorage, Storage, StorageConfig};

fn config() -> StorageConfig {
    StorageConfig {
        ballast_bytes: 0,
        ..small_config()
    }
}

/// A data directory with `count` groups in its log, and then a commit of this format.
fn directory(count: usize, format: u8) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    // Roomy enough that no checkpoint reads the commits.
    let config = StorageConfig {
        ballast_bytes: 0,
        segment_bytes: 2 << 20,
        ..StorageConfig::default()
    };
    let storage = SledStorage::open(dir.path(), config).unwrap();
    for n in 0..=count {
        let commit = write(&grain(&format!("g{n}")), None, 0, 1);
        let mut encoded = Vec::new();
        commit.encode(&mut encoded);
        if n == count {
            encoded[0] = format;
        } else {
            // Groups that straddle a read, and groups that are longer than one.
            encoded.resize((n + 1) * 100_000, 0);
        }
        storage.append_encoded(&commit, &encoded, Commit::hash(&encoded));
        assert!(storage.settle());
    }
    storage.stop_for_test();
    drop(storage);
    // sled's threads may outlive it, and would disturb comparisons. An open would rebuild the store.
    fs::remove_dir_all(dir.path().join(crate::SNAPSHOT_DIR)).unwrap();
    dir
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), blake3::hash(&fs::read(path).unwrap()));
        }
    }
    found
}

#[track_caller]
fn assert_refused(dir: &Path, format: &str) {
    let before = contents(dir);
    for error in [SledStorage::open(dir, config()).err(), Repair::examine(dir).err()] {
        assert!(
            matches!(&error, Some(StorageError::NewerRelease(what)) if what.contains(format)),
            "{error:?}"
        );
    }
    assert_eq!(contents(dir), before);
}

#[test]
fn newer_headers_are_refused() {
    for (name, header, format) in [
        ("identity", "granary data folder 10\n", "data directory format 10"),
        ("log/segments", "granary log 2\n", "segment list format 2"),
        ("log/next", "GRANLOG3", "log segment format 3"),
        ("copy/next", "GRANCPY2", "mirror format 2"),
        ("images/next", "IMG2", "image format 2"),
    ] {
        let dir = directory(0, 1);
        fs::write(dir.path().join(name), [header.as_bytes(), &[0xff; 9]].concat()).unwrap();
        assert_refused(dir.path(), format);
    }
}

#[test]
fn a_newer_commit_is_refused_wherever_it_is() {
    for count in [0, 4] {
        check_formats(directory(count, 1).path()).unwrap();
        assert_refused(directory(count, 3).path(), "commit format 3");
    }
}

#[test]
fn a_newer_head_is_refused() {
    let dir = directory(0, 1);
    let files = RealFiles::new(dir.path(), Sabotage::default());
    let mut mirror = copy::Copy::create(&files, 9, HostId([1; 16])).unwrap();
    mirror.publish(&files).unwrap();
    // A tombstone's value begins with its round, not with a format.
    for (table, format) in [
        (Table::Tombstone, 7),
        (Table::Grain, 1),
        (Table::Grain, 2),
        (Table::Grain, 3),
        (Table::Grain, 4),
    ] {
        check_formats(dir.path()).unwrap();
        mirror
            .note(1, &(grain_key(table, &grain("a")), Some(vec![format; 20])))
            .unwrap();
        mirror.sync(1).unwrap();
    }
    assert_refused(dir.path(), "head format 4");
}

#[test]
fn a_flipped_bit_in_a_version_is_not_a_newer_format() {
    let dir = directory(0, 1);
    let image = PackedImage {
        raw_len: 3,
        bytes: vec![1, 2, 3],
    };
    let entry = images::encode_entry(b"key", &image, blake3::hash(&image.bytes).as_bytes());
    fs::write(dir.path().join(images::path(&images::file_name(0))), entry).unwrap();
    let first_commit = 4096 + 56 + 16;
    for (magic, at) in [
        ("granary log 1", 12),
        ("GRANLOG2", 7),
        ("GRANLOG2", first_commit),
        ("GRANCPY1", 7),
        ("IMG1", 3),
    ] {
        let mut flipped = 0;
        for path in contents(dir.path()).into_keys() {
            let good = fs::read(&path).unwrap();
            if good.starts_with(magic.as_bytes()) && at < good.len() {
                let mut bad = good.clone();
                // The digit 2 becomes 3, and 1 becomes 3.
                bad[at] ^= if good[at] == b'2' { 1 } else { 2 };
                fs::write(&path, bad).unwrap();
                check_formats(dir.path()).unwrap();
                fs::write(&path, good).unwrap();
                flipped += 1;
            }
        }
        assert!(flipped > 0, "{magic}");
    }
}
