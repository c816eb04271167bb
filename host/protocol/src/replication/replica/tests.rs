//! Tests of a slot's replica.

mod groups;
mod handover;
mod provisional;
mod repair;

use granary_core::id::{Ballot, Seq};
use granary_core::time::Time;

use super::{Input, Limits, Output, RepairEvent, Replica};
use crate::configuration::config::ConfigNumber;
use crate::replication::body::Body;
use crate::replication::epochs::Displaced;
use crate::replication::messages::{Handover, Message, Payload, Proposal, ReplicaRequest, ReplicaResponse};
use crate::replication::mutation::Rules;
use crate::replication::record::ReplicaRecord;
use crate::replication::replica_set::Assignment;
use crate::replication::tests::*;
use crate::slot::Slot;

/// Host 1's replica of the grain's slot, its clock, and how far its disk is.
struct World {
    replica: Replica,
    now: Time,
    records: Vec<ReplicaRecord>,
    durable: usize,
}

impl World {
    fn absent() -> World {
        World::with(Limits::default())
    }

    fn with(limits: Limits) -> World {
        World {
            replica: Replica::new(host(1), Slot::of(GRAIN), limits, Rules::default()),
            now: Time(0),
            records: Vec::new(),
            durable: 0,
        }
    }

    /// Serves configuration 1 with hosts 2 and 3.
    fn serving() -> World {
        let mut world = World::absent();
        world.assign(1, &[1, 2, 3], &[]);
        world.sync(&["serving 1"]);
        world
    }

    fn handle(&mut self, input: Input, expect: &[&str]) {
        let mut out = Vec::new();
        self.replica.handle(self.now, input, &mut out);
        self.replica.send_requests(&mut out);
        let mut shown = Vec::new();
        for output in out {
            shown.extend(self.show(output));
        }
        assert_eq!(shown, expect);
    }

    fn show(&mut self, output: Output) -> Option<String> {
        Some(match output {
            Output::Send { to, message } => format!("{} <- {}", to.0[0], show_message(&message)),
            Output::Persist { record, .. } => {
                self.records.push(record);
                return None;
            }
            Output::Load { .. } => "load".into(),
            Output::Serving(n) => format!("serving {n}"),
            Output::Behind(n) => format!("behind {n}"),
            Output::Repair(RepairEvent::Blocked(grains)) => format!("blocked {}", grains.len()),
            Output::Repair(RepairEvent::Provisional(grains)) => format!("activate {}", grains.len()),
            Output::Repair(event) => format!("{event:?}").to_lowercase(),
        })
    }

    fn ask(&mut self, from: u8, n: u64, ask: ReplicaRequest, expect: &[&str]) {
        let message = Message::Ask {
            n: ConfigNumber(n),
            ask,
        };
        self.handle(
            Input::Received {
                from: host(from),
                message,
            },
            expect,
        );
    }

    fn hand(&mut self, from: u8, handover: Handover, expect: &[&str]) {
        let message = Message::Handover(handover);
        self.handle(
            Input::Received {
                from: host(from),
                message,
            },
            expect,
        );
    }

    fn prepare(&mut self, ballot: Ballot, expect: &[&str]) {
        self.ask(ballot.host.0[0], 1, prepare(ballot, false), expect);
    }

    fn accept(&mut self, ballot: Ballot, proposal: Proposal, expect: &[&str]) {
        self.ask(
            ballot.host.0[0],
            1,
            ReplicaRequest::Accept {
                grain: GRAIN,
                ballot,
                proposal,
            },
            expect,
        );
    }

    fn assign(&mut self, n: u64, hosts: &[u8], sources: &[(u64, &[u8])]) {
        let sources = sources.iter().map(|(n, hosts)| set(*n, hosts)).collect();
        let mut out = Vec::new();
        self.replica.handle(
            self.now,
            Input::Assigned(Assignment {
                set: set(n, hosts),
                sources,
            }),
            &mut out,
        );
        self.replica.send_requests(&mut out);
        for output in out {
            self.show(output);
        }
    }

    /// Makes all records durable.
    fn sync(&mut self, expect: &[&str]) {
        self.durable = self.records.len();
        self.handle(Input::Persisted(self.durable as u64), expect);
    }

    /// Restarts the replica with the synced records only; nothing is told yet.
    fn restart(&mut self) {
        self.records.truncate(self.durable);
        self.replica = Replica::new(host(1), Slot::of(GRAIN), Limits::default(), Rules::default());
        for record in &self.records {
            self.replica.replay(self.now, record);
        }
        self.records.clear();
        self.durable = 0;
    }
}

fn prepare(ballot: Ballot, preempts: bool) -> ReplicaRequest {
    ReplicaRequest::Prepare {
        grain: GRAIN,
        ballot,
        have: None,
        wants_state: false,
        preempts,
    }
}

#[test]
fn a_promise_leaves_when_it_is_durable() {
    let mut world = World::serving();
    world.prepare(ballot(1), &[]);
    world.sync(&["1 <- promise 1 nothing"]);
}

#[test]
fn a_repeated_prepare_gets_the_same_response_and_is_written_once() {
    let mut world = World::serving();
    world.prepare(ballot(1), &[]);
    world.prepare(ballot(1), &[]);
    let records = world.records.len();
    world.sync(&["1 <- promise 1 nothing", "1 <- promise 1 nothing"]);
    world.prepare(ballot(1), &["1 <- promise 1 nothing"]);
    assert_eq!(world.records.len(), records);
}

#[test]
fn an_ack_leaves_when_its_commit_is_durable_and_the_next_is_taken_meanwhile() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.accept(ballot(1), proposal(2, 1, 2), &[]);
    world.sync(&["1 <- acked #1", "1 <- acked #2"]);
    world.accept(ballot(1), proposal(1, 0, 1), &["1 <- acked #2"]);
}

#[test]
fn a_lower_ballot_is_refused_before_and_after_a_restart() {
    let mut world = World::serving();
    world.prepare(ballot(5), &[]);
    world.accept(ballot(4), proposal(1, 0, 1), &["1 <- nack promised 5"]);
    world.sync(&["1 <- promise 5 nothing"]);
    world.restart();
    world.assign(1, &[1, 2, 3], &[]);
    world.accept(ballot(4), proposal(1, 0, 1), &["1 <- nack promised 5"]);
}

#[test]
fn what_was_not_durable_was_not_promised() {
    let mut world = World::serving();
    world.prepare(ballot(5), &[]);
    world.restart();
    world.assign(1, &[1, 2, 3], &[]);
    world.accept(ballot(4), proposal(1, 0, 1), &[]);
    world.sync(&["1 <- acked #1"]);
}

#[test]
fn a_snapshot_stands_for_all_records_before() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.prepare(ballot(3), &[]);
    world.accept(
        ballot(3),
        Proposal {
            deletes: true,
            ..proposal(2, 1, 2)
        },
        &[],
    );
    world.ask(
        1,
        1,
        ReplicaRequest::Forget {
            grain: GRAIN,
            ballot: ballot(3),
            hash: hash(2),
        },
        &[],
    );
    let snapshot: Vec<_> = world.replica.snapshot().collect();
    let mut again = Replica::new(host(1), Slot::of(GRAIN), Limits::default(), Rules::default());
    snapshot.iter().for_each(|record| again.replay(Time(0), record));
    assert_eq!(again.snapshot().collect::<Vec<_>>(), snapshot);
    assert_eq!((again.floor, again.serves()), (Some(ballot(3)), Some(ConfigNumber(1))));
}

#[test]
fn a_snapshot_has_the_end_of_a_takeover_that_is_not_durable_yet() {
    let mut world = World::absent();
    world.assign(1, &[1, 2, 3], &[]);
    let snapshot: Vec<_> = world.replica.snapshot().collect();
    world.sync(&["serving 1"]);
    let mut again = World::absent().replica;
    snapshot.iter().for_each(|record| again.replay(Time(0), record));
    assert_eq!(again.serves(), Some(ConfigNumber(1)));
}

#[test]
fn a_commit_that_does_not_follow_asks_for_what_lies_between() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.accept(ballot(1), proposal(3, 2, 3), &["1 <- need-snap #1a@1"]);
    world.accept(ballot(2), proposal(2, 9, 2), &["1 <- need-snap #1a@1"]);
}

#[test]
fn asks_of_another_configuration_are_refused() {
    let mut world = World::absent();
    world.ask(2, 0, prepare(ballot_of(1, 2), false), &["2 <- nack absent"]);
    world.assign(2, &[1, 2, 3], &[(1, &[2, 3, 4])]);
    world.ask(2, 2, prepare(ballot_of(1, 2), false), &["2 <- nack installing"]);
    world.ask(2, 1, prepare(ballot_of(1, 2), false), &["2 <- nack sealed 2"]);
    world.ask(
        2,
        3,
        prepare(ballot_of(1, 2), false),
        &["behind 3", "2 <- nack behind 2"],
    );
}

#[test]
fn a_limit_that_is_reached_is_a_refusal() {
    let mut world = World::with(Limits {
        grains: 0,
        ..Limits::default()
    });
    world.assign(1, &[1], &[]);
    world.sync(&["serving 1"]);
    world.prepare(ballot(1), &["1 <- nack full"]);
    let mut world = World::with(Limits {
        waiting: 1,
        ..Limits::default()
    });
    world.assign(1, &[1], &[]);
    world.sync(&["serving 1"]);
    world.prepare(ballot(1), &[]);
    world.prepare(ballot(2), &["1 <- nack full"]);
}

#[test]
fn nobody_pre_empts_a_holder_that_shows_life() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.now = Time(2_900_000_000);
    world.prepare(ballot_of(2, 2), &["2 <- busy 1 100ms"]);
    let confirm = ReplicaRequest::Confirm {
        slot: Slot::of(GRAIN),
        stamp: 1,
        grains: vec![(GRAIN, ballot(1))],
        group: None,
    };
    world.ask(1, 1, confirm, &["1 <- confirmed 1"]);
    world.now = Time(5_800_000_000);
    world.prepare(ballot_of(2, 2), &["2 <- busy 1 100ms"]);
    world.now = Time(5_900_000_000);
    world.prepare(ballot_of(2, 2), &[]);
    world.sync(&["1 <- acked #1", "2 <- promise 2.2 #1a@1"]);
}

#[test]
fn a_first_commit_without_a_promise_pre_empts_nobody() {
    let mut world = World::serving();
    world.prepare(ballot(1), &[]);
    world.sync(&["1 <- promise 1 nothing"]);
    world.accept(ballot_of(2, 2), proposal(1, 0, 1), &["2 <- busy 1 3000ms"]);
    world.accept(ballot(1), proposal(1, 0, 2), &[]);
    world.sync(&["1 <- acked #1"]);
}

#[test]
fn whoever_sees_the_holder_dead_pre_empts_it() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.ask(2, 1, prepare(ballot_of(2, 2), true), &[]);
    let confirm = ReplicaRequest::Confirm {
        slot: Slot::of(GRAIN),
        stamp: 1,
        grains: vec![(GRAIN, ballot(1))],
        group: None,
    };
    world.ask(1, 1, confirm, &["1 <- confirmed 0, promised 2.2"]);
}

#[test]
fn a_released_grain_waits_a_little_for_whom_it_is_handed_to() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.sync(&["1 <- acked #1"]);
    world.ask(
        1,
        1,
        ReplicaRequest::Release {
            grain: GRAIN,
            ballot: ballot(1),
            to: Some(host(3)),
        },
        &[],
    );
    world.prepare(ballot_of(2, 2), &["2 <- busy 3 300ms"]);
    world.prepare(ballot_of(2, 3), &[]);
    world.sync(&["3 <- promise 2.3 #1a@1"]);
}

#[test]
fn a_promise_brings_the_state_when_it_is_wanted_and_unknown() {
    let wanted = |have| ReplicaRequest::Prepare {
        grain: GRAIN,
        ballot: ballot(2),
        have,
        wants_state: true,
        preempts: false,
    };
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.sync(&["1 <- acked #1"]);
    world.ask(1, 1, wanted(None), &["load"]);
    world.handle(
        Input::Loaded {
            grain: GRAIN,
            state: Some(state(1, 1)),
        },
        &[],
    );
    world.sync(&["1 <- promise 2 #1a@1 with state"]);
    world.ask(1, 1, wanted(Some(hash(1))), &["1 <- promise 2 #1a@1"]);
}

#[test]
fn a_state_that_is_fetched_is_the_one_asked_for() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.ask(
        1,
        1,
        ReplicaRequest::Fetch {
            grain: GRAIN,
            ballot: ballot(1),
            hash: Some(hash(1)),
        },
        &["load"],
    );
    world.handle(
        Input::Loaded {
            grain: GRAIN,
            state: Some(state(1, 1)),
        },
        &["1 <- fetched #1"],
    );
    world.ask(
        1,
        1,
        ReplicaRequest::Fetch {
            grain: GRAIN,
            ballot: ballot(1),
            hash: Some(hash(9)),
        },
        &["load"],
    );
    world.handle(
        Input::Loaded {
            grain: GRAIN,
            state: Some(state(1, 1)),
        },
        &[],
    );
    let (grain, ballot, hash) = (GRAIN, ballot(1), None);
    world.ask(1, 1, ReplicaRequest::Fetch { grain, ballot, hash }, &["load"]);
    let state = Some(state(1, 1));
    world.handle(Input::Loaded { grain, state }, &["1 <- fetched #1"]);
}

#[test]
fn a_forgotten_grain_keeps_its_old_activations_out() {
    let mut world = World::serving();
    world.accept(ballot(3), tombstone(1, 0, 1), &[]);
    assert_eq!(world.replica.tombstones().collect::<Vec<_>>(), [GRAIN]);
    world.ask(
        1,
        1,
        ReplicaRequest::Forget {
            grain: GRAIN,
            ballot: ballot(3),
            hash: hash(1),
        },
        &[],
    );
    world.sync(&["1 <- acked #1"]);
    assert!(world.replica.is_empty());
    world.accept(ballot(2), proposal(1, 0, 1), &["1 <- nack below floor 3"]);
    world.restart();
    world.assign(1, &[1, 2, 3], &[]);
    world.accept(ballot(2), proposal(1, 0, 1), &["1 <- nack below floor 3"]);
    world.prepare(ballot(4), &[]);
    world.sync(&["1 <- promise 4 nothing"]);
}

fn release(ballot: Ballot) -> ReplicaRequest {
    let (grain, to) = (GRAIN, None);
    ReplicaRequest::Release { grain, ballot, to }
}

/// A crawler that asks for ever new keys leaves nothing behind.
#[test]
fn a_promise_for_which_nothing_was_written_is_forgotten_with_its_activation() {
    let mut world = World::serving();
    world.prepare(ballot(3), &[]);
    world.sync(&["1 <- promise 3 nothing"]);
    world.ask(1, 1, release(ballot(2)), &[]);
    assert_eq!(world.replica.len(), 1, "that's another one");
    world.ask(1, 1, release(ballot(3)), &[]);
    assert!(world.replica.is_empty());
    world.sync(&[]);
    world.accept(ballot(3), proposal(1, 0, 1), &["1 <- nack below floor 3"]);
    world.restart();
    world.assign(1, &[1, 2, 3], &[]);
    world.accept(ballot(3), proposal(1, 0, 1), &["1 <- nack below floor 3"]);
}

#[test]
fn a_promise_whose_activation_is_not_heard_of_any_more_is_forgotten_in_time() {
    let mut world = World::serving();
    world.prepare(ballot(3), &[]);
    let lease = Limits::default().lease_nanos + Limits::default().unused_nanos;
    world.now = Time(lease - 1);
    world.handle(Input::Collect, &[]);
    assert_eq!(world.replica.len(), 1);
    world.now = Time(lease);
    world.handle(Input::Collect, &[]);
    assert!(world.replica.is_empty());
    // A written grain stays.
    world.accept(ballot(4), proposal(1, 0, 1), &[]);
    world.ask(1, 1, release(ballot(4)), &[]);
    world.now = Time(10 * lease);
    world.handle(Input::Collect, &[]);
    assert_eq!(world.replica.len(), 1);
}

#[test]
fn responses_to_nobody_change_nothing() {
    let mut world = World::serving();
    let answer = ReplicaResponse::Acked {
        grain: GRAIN,
        ballot: ballot(1),
        seq: Seq(1),
        hash: hash(1),
    };
    let message = Message::Answer {
        n: ConfigNumber(1),
        answer,
    };
    world.handle(Input::Received { from: host(2), message }, &[]);
    let full = Proposal {
        payload: Payload::Full(Body::default()),
        ..proposal(7, 0, 7)
    };
    world.accept(ballot(1), full, &[]);
    world.sync(&["1 <- acked #7"]);
}

/// Host 2 has deleted the grain and activated it again, and this replica has missed the second Prepare.
#[test]
fn a_late_request_to_forget_displaces_the_next_activation_of_its_host() {
    let [first, second] = [1, 2].map(|counter| ballot_of(counter, 2));
    for (is_active_again, expected) in [(false, Displaced::Nobody), (true, Displaced::Host(host(2)))] {
        let mut world = World::serving();
        let mut ask = |ask| {
            let (from, message) = (
                host(2),
                Message::Ask {
                    n: ConfigNumber(1),
                    ask,
                },
            );
            world
                .replica
                .handle(Time(0), Input::Received { from, message }, &mut Vec::new())
        };
        let (grain, ballot, deletes) = (GRAIN, first, true);
        let proposal = Proposal {
            deletes,
            ..proposal(1, 0, 1)
        };
        ask(ReplicaRequest::Accept {
            grain,
            ballot,
            proposal,
        });
        if is_active_again {
            ask(ReplicaRequest::Confirm {
                slot: Slot::of(GRAIN),
                stamp: 1,
                grains: vec![(GRAIN, second)],
                group: None,
            });
        }
        assert_eq!(
            ask(ReplicaRequest::Forget {
                grain,
                ballot,
                hash: hash(1)
            }),
            expected
        );
        assert!(world.replica.is_empty());
    }
}
