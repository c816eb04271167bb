//! Hosts of one user compile an engine once, and never depend on the cache that they share.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use granary_core::id::ModuleHash;

use super::cache::compiled;
use super::guest::*;
use crate::{Engine, WasmConfig};

const SCRIPT: &str = r#"(data (i32.const 66100) "{}") (@custom "granary:grain/engine" "")"#;

/// Prepares a module on a host with a new data directory.
fn deploy(shared: &Path, extra: &'static str) {
    let own = tempfile::tempdir().unwrap();
    let config = WasmConfig {
        cache: Some(own.path().to_owned()),
        shared_cache: Some(shared.to_owned()),
        ..config()
    };
    let guest = Guest {
        extra,
        ..Guest::default()
    };
    let prepared = run(Engine::new(&config).unwrap().prepare(ModuleHash([1; 32]), guest.wasm()));
    assert_eq!(prepared.unwrap().document, b"{}");
    assert_eq!(compiled(own.path()).len(), 1, "a restart needs no shared cache");
}

fn only_file(shared: &Path) -> PathBuf {
    let [file] = compiled(shared).try_into().unwrap();
    file
}

/// Whether a deploy compiles the engine, which replaces its file.
fn compiles(shared: &Path) -> bool {
    let before = fs::File::open(only_file(shared)).unwrap();
    deploy(shared, SCRIPT);
    before.metadata().unwrap().nlink() == 0
}

#[test]
fn only_an_engine_is_shared_and_it_is_compiled_once() {
    let home = tempfile::tempdir().unwrap();
    let shared = home.path().join("new/cache");
    deploy(&shared, r#"(data (i32.const 66100) "{}")"#);
    assert!(!shared.exists());
    deploy(&shared, SCRIPT);
    assert!(!compiles(&shared));
    assert_eq!(fs::read_dir(&shared).unwrap().count(), 2, "the code and the key");
    assert_eq!(fs::metadata(&shared).unwrap().mode() & 0o777, 0o700);
}

#[test]
fn damaged_code_or_a_damaged_key_costs_one_compilation() {
    let shared = tempfile::tempdir().unwrap();
    deploy(shared.path(), SCRIPT);
    for file in [only_file(shared.path()), shared.path().join("key")] {
        let mut bytes = fs::read(&file).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(file, bytes).unwrap();
        assert!(compiles(shared.path()));
        assert!(!compiles(shared.path()));
    }
}

#[test]
fn hosts_that_start_at_once_leave_one_usable_file() {
    for _ in 0..10 {
        let shared = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| deploy(shared.path(), SCRIPT));
            }
        });
        assert!(!compiles(shared.path()));
        assert_eq!(fs::read_dir(&shared).unwrap().count(), 2);
    }
}

#[test]
fn a_cache_that_cannot_be_created_or_is_another_users_is_left_alone() {
    let file = tempfile::NamedTempFile::new().unwrap();
    deploy(&file.path().join("cache"), SCRIPT);

    let home = tempfile::tempdir().unwrap();
    if chown(&home, Some(65_534), None).is_err() {
        return eprintln!("skipped: a cache of another user wants root");
    }
    for shared in [home.path(), &home.path().join("cache")] {
        deploy(shared, SCRIPT);
        assert_eq!(fs::read_dir(&home).unwrap().count(), 0);
    }
}
