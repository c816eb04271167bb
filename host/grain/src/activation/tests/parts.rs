//! A part of a response and the step that reads it, as one request.

use std::collections::BTreeSet;

use granary_core::id::HostId;
use granary_core::system::{Claim, ClaimFetch, Encoding, Part, PartReceipt, SystemWork, TaskId, Wait, WaitKind};

use super::*;
use crate::fixtures::start_fetching;

/// A task that has made a request, which a host has claimed. Both commits are durable.
struct Reader {
    world: World,
    task: TaskId,
    claim: ClaimFetch,
    waits: u32,
}

fn arrive(world: &mut World, token: u64, work: SystemWork) {
    let work = Work::System(Arc::new(work));
    world.input(Input::Arrive(Box::new(Request { work, ..request(token) })));
}

fn taken(token: u64) -> String {
    format!(
        "answer {token} {}",
        String::from_utf8_lossy(&PartReceipt::Taken.to_bytes())
    )
}

impl Reader {
    fn new() -> Reader {
        let mut world = World::new(Durability::Committed);
        world.call(1);
        let mut turn = world.machine.begin_turn();
        let (task, _) = start_fetching(&mut turn);
        world.machine.stage(turn);
        world.end_well();
        let listed = crate::deliveries::waking::asleep(&mut world.machine.active().ledger)
            .unwrap()
            .fetches;
        let claim = ClaimFetch {
            id: listed[0].id,
            claim: Claim {
                host: HostId([0; 16]),
                nonce: 0,
            },
            replaces: None,
        };
        arrive(&mut world, 2, SystemWork::ClaimFetch(claim));
        world.durable(2);
        world.log.clear();
        Reader {
            world,
            task,
            claim,
            waits: 1,
        }
    }

    fn send(&mut self, token: u64, index: u32) {
        let (ClaimFetch { id, claim, .. }, value) = (self.claim, [index as u8].into());
        arrive(
            &mut self.world,
            token,
            SystemWork::Part(Part {
                id,
                claim,
                index,
                value,
            }),
        );
    }

    /// Ends the running step, which asks for the next part unless it `ends` the task. Returns what it has read.
    fn step(&mut self, ends: bool) -> Vec<u8> {
        let mut turn = self.world.machine.begin_turn();
        let results = turn.begin_step(self.task, Revision(1), 0).unwrap().results;
        self.waits += 1;
        let wait = Wait {
            number: self.claim.id.number,
            ..Wait::new(WaitKind::Body, 0)
        };
        let waits = Vec::from_iter((!ends).then(|| (turn.wait_id(self.waits).unwrap(), wait)));
        turn.end_step(waits, BTreeSet::new(), ends.then(|| Ok(Box::default())))
            .unwrap();
        self.world.machine.stage(turn);
        self.world.end_well();
        results.iter().map(|(_, part)| (**part).as_ref().unwrap()[0]).collect()
    }
}

#[test]
fn a_part_runs_its_step_and_is_acknowledged_when_both_are_durable() {
    let mut reader = Reader::new();
    for (index, ends) in [(0, false), (1, true)] {
        let (token, commit) = (10 + u64::from(index), 3 + 2 * u64::from(index));
        reader.send(token, index);
        reader
            .world
            .expect(&[&format!("commit {commit}"), &format!("run {token}")]);
        assert_eq!(reader.step(ends), [index as u8]);
        reader.world.durable(commit);
        reader.world.expect(&[&format!("commit {}", commit + 1)]);
        reader.world.durable(commit + 1);
        reader.world.expect(&[&taken(token)]);
    }
}

#[test]
fn a_copy_of_a_part_runs_no_second_step() {
    let mut reader = Reader::new();
    reader.send(10, 0);
    reader.send(11, 0);
    assert_eq!(reader.step(false), [0]);
    reader.world.durable(4);
    reader
        .world
        .expect(&["commit 3", "run 10", "commit 4", &taken(10), &taken(11)]);
}

#[test]
fn a_step_that_the_host_refuses_runs_when_its_part_is_sent_again() {
    let mut reader = Reader::new();
    reader.send(10, 0);
    reader
        .world
        .end(TurnEnd::Refused(CallFailure::before(Code::Overloaded, "busy")));
    reader.world.durable(3);
    reader.world.expect(&["commit 3", "run 10", "answer 10 overloaded no"]);
    reader.send(11, 0);
    assert_eq!(reader.step(false), [0]);
}
