//! One host takes over many slots from peers that are slow, silent or unable to read some states.

use granary_core::id::GrainId;

use super::*;
use crate::replication::body::Body;
use crate::replication::messages::{GrainHead, Message};
use crate::replication::mutation::Rules;
use crate::replication::replica::{Input, Limits, Output};
use crate::replication::replica_set::Assignment;
use crate::replication::replicas::Replicas;
use crate::replication::tests::{accepted, ballot, host, set};

const MILLI: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLI;

/// Host 1, and peers that each work through their requests in order.
struct World {
    replicas: Replicas,
    now: Time,
    grains_per_slot: u8,
    body: Body,
    service_nanos: u64,
    /// Requests for which this holds get no response.
    is_ignored: fn(HostId, &Handover) -> bool,
    syncs: bool,
    busy_until: BTreeMap<HostId, Time>,
    responses: BTreeMap<(Time, HostId), Handover>,
    requests: usize,
    most_in_flight: usize,
    unsynced: Vec<(Slot, u64)>,
    serving: Vec<Slot>,
}

impl World {
    fn new(grains_per_slot: u8, state_bytes: usize, service_nanos: u64) -> World {
        World {
            replicas: Replicas::new(host(1), Limits::default(), Rules::default()),
            now: Time(0),
            grains_per_slot,
            body: vec![0; state_bytes].into(),
            service_nanos,
            is_ignored: |_, _| false,
            syncs: true,
            busy_until: BTreeMap::new(),
            responses: BTreeMap::new(),
            requests: 0,
            most_in_flight: 0,
            unsynced: Vec::new(),
            serving: Vec::new(),
        }
    }

    fn assign(&mut self, slots: std::ops::Range<u16>, sources: &[u8]) {
        for slot in slots.filter_map(Slot::new) {
            let (set, sources) = (set(2, &[1, 2, 3]), vec![set(1, sources)]);
            self.handle(slot, Input::Assigned(Assignment { set, sources }));
        }
    }

    fn handle(&mut self, slot: Slot, input: Input) {
        let mut out = Vec::new();
        self.replicas.handle(self.now, slot, input, &mut out);
        self.apply(out);
    }

    fn apply(&mut self, out: Vec<(Slot, Output)>) {
        for (slot, output) in out {
            match output {
                Output::Send {
                    to,
                    message: Message::Handover(request),
                } => self.request(to, &request),
                Output::Persist { ticket, .. } if self.syncs => self.handle(slot, Input::Persisted(ticket)),
                Output::Persist { ticket, .. } => self.unsynced.push((slot, ticket)),
                Output::Serving(_) => self.serving.push(slot),
                _ => {}
            }
        }
    }

    fn request(&mut self, to: HostId, request: &Handover) {
        self.requests += 1;
        if (self.is_ignored)(to, request) {
            return;
        }
        let accepted = accepted(1, 1, 1);
        let response = match *request {
            Handover::Seal { slot, n, after, .. } => {
                let head = |number: u8| {
                    let mut grain = GrainId([number; 16]);
                    grain.0[14..].copy_from_slice(&slot.number().to_be_bytes());
                    GrainHead {
                        grain,
                        promised: Some(ballot(1)),
                        accepted: Some(accepted),
                        holder: None,
                    }
                };
                let heads = (0..self.grains_per_slot).map(head).collect();
                Handover::Sealed {
                    slot,
                    n,
                    after,
                    floor: None,
                    heads,
                    more: false,
                }
            }
            Handover::Pull { slot, n, grain } => Handover::Pulled {
                slot,
                n,
                grain,
                accepted,
                body: self.body.clone(),
            },
            _ => panic!("{request:?}"),
        };
        let done = self.busy_until.entry(to).or_default();
        *done = self.now.max(*done).plus_nanos(self.service_nanos);
        self.responses.insert((*done, to), response);
        self.most_in_flight = self.most_in_flight.max(self.responses.len());
    }

    fn run(&mut self, nanos: u64) {
        let end = self.now.plus_nanos(nanos);
        loop {
            let response = self.responses.first_key_value().map(|((at, _), _)| *at);
            let next = response.into_iter().chain(self.replicas.deadline()).min();
            let Some(at) = next.filter(|at| *at <= end) else { break };
            self.now = at;
            if response == Some(at) {
                let ((_, from), response) = self.responses.pop_first().unwrap();
                let message = Message::Handover(response);
                self.handle(message.slot(), Input::Received { from, message });
            } else {
                let mut out = Vec::new();
                self.replicas.wake(at, &mut out);
                self.apply(out);
            }
        }
        self.now = end;
    }
}

/// The whole transfer takes a hundred times the initial timeout.
#[test]
fn each_state_is_asked_of_a_slow_peer_once() {
    let mut world = World::new(12, 100, 20 * MILLI);
    world.assign(0..256, &[2, 3, 4]);
    world.run(30 * SECOND);
    assert!(
        world.serving.len() > 128,
        "slots finish one by one: {}",
        world.serving.len()
    );
    world.run(10 * SECOND);
    assert_eq!(world.serving.len(), 256);
    assert!(world.requests <= 256 * (3 + 12), "{}", world.requests);
    assert_eq!(world.replicas.deadline(), None);
}

#[test]
fn large_states_are_requested_a_few_at_a_time() {
    let mut world = World::new(20, 4 << 20, 200 * MILLI);
    world.assign(0..8, &[2]);
    world.run(10 * SECOND);
    world.most_in_flight = 0;
    world.run(30 * SECOND);
    assert_eq!((world.serving.len(), world.most_in_flight), (8, 1));
    assert_eq!(world.requests, 8 * 21);
}

#[test]
fn silent_peers_get_only_probes_and_hold_up_no_other_slots() {
    let mut world = World::new(0, 0, 10_000);
    world.is_ignored = |to, _| to >= host(4);
    world.assign(0..2048, &[4, 5, 6]);
    world.assign(2048..4096, &[2, 3, 4]);
    world.run(100 * MILLI);
    assert_eq!(world.serving.len(), 2048);
    world.requests = 0;
    world.run(60 * SECOND);
    assert!(world.requests <= 3 * 10 * 60, "{}", world.requests);
    world.is_ignored = |_, _| false;
    world.run(3 * SECOND);
    assert_eq!(world.serving.len(), 4096);
}

#[test]
fn states_move_to_another_source_when_one_stops_responding() {
    let mut world = World::new(12, 100, 100_000);
    world.is_ignored = |to, request| to == host(2) && matches!(request, Handover::Pull { .. });
    world.assign(0..64, &[2, 3, 4]);
    world.run(5 * SECOND);
    assert_eq!(world.serving.len(), 64);
}

#[test]
fn unreadable_states_do_not_starve_other_slots() {
    let mut world = World::new(40, 100, 100_000);
    world.is_ignored = |_, request| matches!(request, Handover::Pull { slot, .. } if slot.number() == 0);
    world.assign(0..64, &[2]);
    world.run(30 * SECOND);
    assert_eq!(world.serving.len(), 63);
}

#[test]
fn requests_wait_for_a_slow_disk_and_resume_by_themselves() {
    let mut world = World::new(200, 1 << 20, 100_000);
    world.syncs = false;
    world.assign(0..1, &[2]);
    world.run(10 * SECOND);
    assert!(world.requests <= 1 + 2 * 16, "{}", world.requests);
    world.syncs = true;
    let (slot, ticket) = world.unsynced.pop().unwrap();
    world.handle(slot, Input::Persisted(ticket));
    world.run(SECOND);
    assert_eq!(world.serving.len(), 1);
}

#[test]
fn a_slot_that_a_call_waits_for_goes_first() {
    let mut world = World::new(12, 100, MILLI);
    world.assign(0..1024, &[2]);
    let (slot, stamp, grains) = (Slot::new(1023).unwrap(), 1, Vec::new());
    let ask = crate::replication::messages::ReplicaRequest::Confirm {
        slot,
        stamp,
        grains,
        group: None,
    };
    let (from, message) = (host(2), Message::Ask { n: set(2, &[]).n, ask });
    world.handle(slot, Input::Received { from, message });
    world.run(2 * SECOND);
    assert!(world.serving.contains(&slot) && world.serving.len() < 256);
}

#[test]
fn repairs_are_rate_limited() {
    let mut world = World::new(0, 100_000, 1_000);
    world.assign(0..64, &[2]);
    world.run(SECOND);
    (world.grains_per_slot, world.requests) = (10, 0);
    for slot in Slot::all().take(64) {
        world.handle(slot, Input::Repair { has_grace: false });
    }
    let copied = |world: &World| world.replicas.iter().map(|(_, replica)| replica.len()).sum::<usize>();
    world.run(2 * SECOND);
    assert!(
        (100..=360).contains(&copied(&world)),
        "{} states of 100 kB",
        copied(&world)
    );
    world.run(4 * SECOND);
    assert_eq!(copied(&world), 640);
}
