//! Snapshots and replacements of a grain's memory.

use granary_core::message::MemoryWork;

use super::*;

impl World {
    fn ask_for(&mut self, token: u64, work: MemoryWork) {
        let work = Work::Memory(Arc::new(work));
        self.input(Input::Arrive(Box::new(Request { work, ..request(token) })));
    }

    fn replace(&mut self, token: u64, overwrites: bool) {
        let image = Default::default();
        self.ask_for(token, MemoryWork::Replace { image, overwrites });
    }

    fn end_memory_work(&mut self, end: UpgradeEnd) {
        self.running.take().expect("a request runs");
        self.input(Input::Upgraded(end));
    }

    fn replaced(&mut self, switches_module: bool) {
        let upgraded = Upgraded {
            revision: Revision(1),
            durability: self.durability,
            window: Window::default(),
        };
        self.end_memory_work(UpgradeEnd::Replaced {
            upgraded,
            switches_module,
        });
    }
}

#[test]
fn a_replacement_is_durable_before_its_reply_whatever_the_type_promises() {
    for durability in [Durability::Committed, Durability::Relaxed, Durability::Volatile] {
        let mut world = World::new(durability);
        world.replace(1, false);
        world.replace(2, false);
        world.replaced(false);
        world.expect(&["load", "run 1", "commit 1"]);
        assert_eq!(world.published, 0, "subscribers hear of it only once it is durable");
        world.durable(1);
        assert_eq!(world.published, 1);
        world.expect(&["answer 1 null", "answer 2 precondition_failed no"]);
        assert!(world.machine.exists());
    }
}

#[test]
fn a_replacement_keeps_stored_replies_and_commits_twice_if_it_switches_modules() {
    let mut world = World::new(Durability::Committed);
    world.input(Input::Arrive(Box::new(once(1, 9, 9))));
    world.replace(2, true);
    world.end_well();
    world.replaced(true);
    world.expect(&["load", "run 1", "commit 1", "run 2", "commit 2", "commit 3"]);
    world.durable(2);
    world.expect(&["answer 1 ok"]);
    world.durable(3);
    world.input(Input::Arrive(Box::new(once(3, 9, 9))));
    world.expect(&["answer 2 null", "answer 3 ok"]);
}

#[test]
fn a_snapshot_starts_no_upgrade_and_waits_for_the_commits_that_it_shows() {
    let mut world = World::new(Durability::Committed);
    world.call(1);
    world.end_well();
    world.now.target = Revision(2);
    world.ask_for(2, MemoryWork::Snapshot);
    world.end_memory_work(UpgradeEnd::Unchanged(Ok(b"image".to_vec())));
    world.expect(&["load", "run 1", "commit 1", "run 2"]);
    world.durable(1);
    world.expect(&["answer 1 ok", "answer 2 image"]);
    assert_eq!(world.rests_on.last(), Some(&RestsOn::State));
}

#[test]
fn a_replacement_on_an_ousted_activation_commits_nothing() {
    let mut world = World::new(Durability::Committed);
    world.replace(1, true);
    world.input(Input::Oust);
    world.replaced(false);
    world.expect(&["load", "run 1", "answer 1 moved unknown", "drop", "gone"]);
}
