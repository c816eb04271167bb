//! Which commits have a unique index checked again.

use granary_core::commit::Delta;
use granary_protocol::rows::check::CheckUpdate;
use granary_protocol::rows::layout::{IndexId, Members};
use granary_protocol::rows::record::INTENT_VALUES;

use super::*;

/// The module of [`World::define`], and the one that adds the index.
const EARLIER: ModuleHash = ModuleHash([7; 32]);
const CURRENT: ModuleHash = ModuleHash([8; 32]);

fn unique() -> Index {
    Index::new(index("a").fields, true)
}

impl World {
    /// The check of its new unique index has begun.
    fn checked(dir: &Path) -> World {
        let world = World::new(dir);
        world.define(&[]);
        world.define_unique();
        assert!(world.is_marked());
        world.begin(1);
        world
    }

    fn define_unique(&self) {
        let layout = Layout {
            since: Revision(1),
            module: CURRENT,
            indexes: vec![unique()],
        };
        self.storage.rows().define(&kind(), Some(Arc::new(layout))).unwrap();
    }

    fn is_marked(&self) -> bool {
        self.work();
        let status = self.storage.rows().status(&kind()).unwrap().unwrap();
        status.indexes[&unique().id].0.check.is_marked
    }

    fn begin(&self, number: u64) {
        let begin = CheckUpdate::Begin { number, fence: 7 };
        self.storage.rows().update_check(&kind(), unique().id, begin).unwrap();
    }

    /// Commits a row that has one value and wants another, or copies such a state of a module.
    fn hold(&mut self, key: &str, (held, wanted): (&str, &str), copy_of: Option<ModuleHash>) {
        self.version += 1;
        let json = |value| format!(r#"{{"a":{value},"b":{}}}"#, self.version);
        let row = Row {
            id: self.version,
            shape: 1,
            chosen: 0,
            writer: 0,
            table_version: None,
            json: Some(json(held).into()),
            wanted: unique().unique_values(&Members::of(&json(wanted)).unwrap()).collect(),
        };
        let mut commit = write(&grain(key), self.heads.get(key), 0, self.version);
        commit.system.effects = Some(Box::new(EffectsChange {
            edits: vec![Edit::Row(Some(Arc::new(row)))],
            ..EffectsChange::default()
        }));
        if let Some(module) = copy_of {
            let state = Some(Delta::placeholder());
            (commit.module, commit.change) = (module, CommitChange::Whole { hash: [1; 16], state });
        }
        self.append(key, &commit);
    }
}

#[test]
fn claimed_values_and_their_copies_need_no_check() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::checked(dir.path());
    for values in [
        ("null", "1"),
        ("1", "null"),
        ("1.0", "2"),
        ("2", "null"),
        ("null", "null"),
    ] {
        world.hold("a", values, None);
    }
    world.hold("b", ("3", "null"), Some(CURRENT));
    world.hold("b", ("3", "null"), None);
    world.hold("stuck", ("4", "null"), Some(EARLIER));
    assert!(!world.is_marked());
}

#[test]
fn a_value_without_a_claim_needs_a_check_that_begins_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::checked(dir.path());
    world.hold("a", ("1", "null"), None);
    assert!(world.is_marked());
    world.begin(2);
    world.hold("b", ("1", "null"), None);
    world.work();
    world.begin(2);
    let world = world.restart(dir.path(), || ());
    assert!(world.is_marked());
    world.begin(3);
    let world = world.restart(dir.path(), || ());
    assert!(!world.is_marked());
}

#[test]
fn a_row_that_comes_back_needs_a_check_but_a_new_replica_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::new(dir.path());
    world.hold("a", ("1", "null"), Some(CURRENT));
    world.define_unique();
    assert!(!world.is_marked());
    world.storage.rows().define(&kind(), None).unwrap();
    let world = world.restart(dir.path(), || ());
    world.define_unique();
    assert!(world.is_marked());
}

#[test]
fn a_new_unique_index_lists_an_earlier_intent_apart_from_its_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::new(dir.path());
    world.define(&[]);
    let row = Row {
        shape: 1,
        wanted: vec![IndexId::INTENTS.unique_value(&[])],
        ..Row::default()
    };
    let mut commit = write(&grain("a"), None, 0, 1);
    commit.system.effects = Some(Box::new(EffectsChange {
        edits: vec![Edit::Row(Some(Arc::new(row)))],
        ..EffectsChange::default()
    }));
    world.append("a", &commit);
    world.work();
    world.define_unique();
    let counts = |world: &World| {
        world.work();
        [INTENT_VALUES, &[]].map(|prefix| {
            let scan = Scan {
                kind: kind(),
                index: unique().id,
                range: Range::prefix(prefix),
                limit: 10,
                with_rows: false,
            };
            world.storage.rows().scan(&scan).unwrap().page.found.len()
        })
    };
    assert_eq!(counts(&world), [1, 0]);
    world.hold("a", ("1", "null"), None);
    assert_eq!(counts(&world), [0, 1]);
}
