//! When dropping a log deletes its segments, and when it must not.

use std::collections::BTreeMap;
use std::time::Duration;

use granary_sdk::blobs::Log;
use granary_sdk::prelude::*;
use granary_sdk::testing::{Host, simulate};

use super::grains::{Journal, entries, segments};

/// Runs a test on a log with two segments: with a state that stays in memory, and with one that is reloaded.
fn with_segments(test: impl Fn(&Host)) {
    let run = |host: Host| {
        let host = host.with::<Journal>();
        host.grain::<Journal>("a").push(entries(0..200)).unwrap();
        assert_eq!(segments(&host).len(), 2);
        test(&host);
    };
    run(Host::new());
    simulate(0..4, run);
}

#[test]
fn replacing_a_log_deletes_its_segments_unless_the_method_fails() {
    with_segments(|host| {
        let journal = host.grain::<Journal>("a");
        journal.replace(true).unwrap_err();
        journal.push(vec![]).unwrap();
        assert_eq!(journal.slice(0, 200).unwrap(), entries(0..200));
        journal.replace(false).unwrap();
        assert_eq!(segments(host), []);
    });
}

#[test]
fn a_moved_log_keeps_its_segments_and_only_the_one_it_replaces_loses_them() {
    with_segments(|host| {
        let journal = host.grain::<Journal>("a");
        journal.shelve("old".into()).unwrap();
        journal.push(entries(500..600)).unwrap();
        assert_eq!(segments(host).len(), 3);
        journal.unshelve("old".into()).unwrap();
        assert_eq!(segments(host).len(), 2);
        assert_eq!(journal.slice(0, 200).unwrap(), entries(0..200));
    });
}

#[test]
fn serialized_copies_delete_nothing() {
    with_segments(|host| {
        let journal = host.grain::<Journal>("a");
        journal.copy_and_drop_the_copy().unwrap();
        journal.move_through_a_blob().unwrap();
        for _ in 0..2 {
            assert_eq!(journal.read_from_the_blob().unwrap(), entries(0..200));
        }
    });
}

#[test]
fn a_task_keeps_a_log_until_it_ends() {
    with_segments(|host| {
        let task = host.start(host.prepare::<Journal>("a").consume()).unwrap();
        host.grain::<Journal>("a").push(vec![]).unwrap();
        host.advance(Duration::from_secs(2));
        assert_eq!(task.result().unwrap().unwrap(), entries(0..200));
        assert_eq!(segments(host), []);
    });
}

#[test]
fn a_log_can_still_delete_its_segments_after_an_upgrade() {
    with_segments(|host| {
        assert_eq!(host.upgrade::<Journal>(), BTreeMap::new());
        let journal = host.grain::<Journal>("a");
        journal.push(vec![]).unwrap();
        assert_eq!(journal.slice(0, 200).unwrap(), entries(0..200));
        journal.replace(false).unwrap();
        assert_eq!(segments(host), []);
    });
}

#[derive(Default, Serialize, Deserialize)]
pub struct Twins([Log<String>; 2]);

#[grain(name = "journal", version = 2, migrate = Self::migrate)]
impl Twins {
    fn migrate(saved: SavedState) -> Result<Self, StateError> {
        drop(saved.decode::<Journal>()?);
        Ok(Self([saved.decode::<Journal>()?.log, saved.decode::<Journal>()?.log]))
    }

    pub fn replace(&mut self, index: usize) {
        self.0[index] = Log::new();
    }
}

#[test]
fn copies_that_a_migration_has_made_share_the_segments() {
    with_segments(|host| {
        assert_eq!(host.upgrade::<Twins>(), BTreeMap::new());
        host.grain::<Twins>("a").replace(0).unwrap();
        assert_eq!(segments(host).len(), 2);
        host.grain::<Twins>("a").replace(1).unwrap();
        assert_eq!(segments(host), []);
    });
}
