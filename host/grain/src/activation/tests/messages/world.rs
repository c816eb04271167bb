//! The model's hosts, replicas, network and guest.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Durability};
use granary_core::id::{GrainKey, GrainName, GrainType, Lsn, RequestId, Revision, Seq};
use granary_core::message::{Caller, Reply, Request, RestsOn, Token, Work};
use granary_core::reply_table::Outcome;
use granary_core::rng::Rng;
use granary_core::system::{
    Agenda, Awake, DueIndex, Edit, Encoding, Message, Receipt, Sender, SystemState, SystemWork, Timing,
};
use granary_core::time::Time;

use super::oracle::{Event, Oracle};
use crate::activation::tests::request;
use crate::activation::{Activation, CommitOrder, Input, Limits, Loaded, Makes, Now, Output, TurnEnd};
use crate::messages::lanes::Shipment;

const GRAINS: usize = 3;
/// Messages and schedules whose id is a multiple of this always trap.
const POISON: u64 = 23;

/// What a quorum of a grain's replicas holds.
#[derive(Default)]
struct Register {
    seq: Seq,
    exists: bool,
    system: SystemState,
    /// The activation that may commit.
    owner: Option<u64>,
}

struct Active {
    grain: usize,
    machine: Activation,
    durable: Lsn,
    /// Commits that are not durable yet.
    pending: VecDeque<(CommitOrder, Vec<Event>)>,
    running: Option<Request>,
    /// What the turn that has just ended did.
    events: Vec<Event>,
    exists: bool,
}

/// Who gets a request's reply.
#[derive(Clone)]
enum Asker {
    Nobody,
    Courier(u64, usize),
    Waker(usize),
    Sweeper(usize, Sender, u64),
}

#[derive(Clone)]
enum Packet {
    Shipment(u64, Shipment),
    Request(usize, Work, Asker),
    Reply(Asker, Option<Vec<u8>>),
}

pub(super) struct World {
    rng: Rng,
    confirms_ownership: bool,
    has_faults: bool,
    durability: Durability,
    now_ms: u64,
    last_id: u64,
    registers: [Register; GRAINS],
    active: BTreeMap<u64, Active>,
    network: Vec<Packet>,
    /// Copies of requests that may arrive at any later time.
    late: Vec<Packet>,
    /// The packets of frozen activations.
    frozen: BTreeMap<u64, Vec<Packet>>,
    /// Requests in mailboxes, with the activation that has them.
    waiting: BTreeMap<Token, (u64, Asker)>,
    due: DueIndex,
    oracle: Oracle,
}

fn name(grain: usize) -> GrainName {
    GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&grain.to_string()).unwrap())
}

fn index(name: &GrainName) -> usize {
    name.key.as_str().parse().unwrap()
}

fn system(work: SystemWork) -> Work {
    Work::System(Arc::new(work))
}

impl World {
    pub(super) fn new(seed: u64, confirms_ownership: bool) -> World {
        World {
            rng: Rng::new(seed),
            confirms_ownership,
            has_faults: true,
            durability: [Durability::Committed, Durability::Relaxed][seed as usize % 2],
            now_ms: 1,
            last_id: 0,
            registers: Default::default(),
            active: BTreeMap::new(),
            network: Vec::new(),
            late: Vec::new(),
            frozen: BTreeMap::new(),
            waiting: BTreeMap::new(),
            due: DueIndex::default(),
            oracle: Oracle::default(),
        }
    }

    pub(super) fn step(&mut self) -> Result<(), String> {
        let grain = self.rng.below(GRAINS as u64) as usize;
        let ids: Vec<u64> = self.active.keys().copied().collect();
        let some = self.rng.choose(&ids).copied();
        match (self.rng.below(if self.has_faults { 200 } else { 180 }), some) {
            (0..70, _) if !self.network.is_empty() => {
                let at = self.rng.below(self.network.len() as u64) as usize;
                let packet = self.network.swap_remove(at);
                self.receive(packet)?;
            }
            (70..120, Some(id)) => self.end_turn(id)?,
            (120..165, Some(id)) => self.sync(id)?,
            (165..171, _) => self.tick()?,
            (171..173, Some(id)) => self.input(id, Input::Evict)?,
            (180..187, _) => self
                .network
                .push(Packet::Request(grain, request(0).work, Asker::Nobody)),
            (187..191, _) => self.network.push(Packet::Request(grain, Work::Delete, Asker::Nobody)),
            (191..196, _) => self.network.extend(self.rng.choose(&self.late).cloned()),
            (196, Some(id)) => self.crash(id),
            // The owner freezes, and does not learn that it has lost the grain.
            (197, _) => self
                .frozen
                .extend(self.registers[grain].owner.take().map(|id| (id, Vec::new()))),
            (198, Some(id)) if self.rng.below(2) == 0 => self.input(id, Input::Depart)?,
            (199, _) => {
                let waiting: Vec<_> = self.waiting.iter().map(|(token, (id, _))| (*token, *id)).collect();
                if let Some((token, id)) = self.rng.choose(&waiting) {
                    self.input(*id, Input::Withdraw(*token))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Ends the faults. Everything must then run, and deleted grains must drop their marks.
    pub(super) fn heal(mut self) -> Result<Oracle, String> {
        self.has_faults = false;
        for id in self.active.keys().copied().collect::<Vec<_>>() {
            if !self.is_owner(id) {
                self.crash(id);
            }
        }
        for _ in 0..30_000 {
            self.step()?;
            let is_quiet = self.network.is_empty() && self.waiting.is_empty() && self.due.sleeping() == 0;
            if is_quiet && self.oracle.is_drained() {
                return Ok(self.oracle);
            }
        }
        Err(format!("never came to rest: {:?}, {:?}", self.oracle, self.due))
    }

    fn happens(&mut self, percent: u64) -> bool {
        self.has_faults && self.rng.below(100) < percent
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn is_owner(&self, id: u64) -> bool {
        self.registers.iter().any(|register| register.owner == Some(id))
    }

    fn tick(&mut self) -> Result<(), String> {
        self.now_ms += self.rng.below(60_000);
        while let Some(grain) = self.due.pop(self.now_ms, |_| 0) {
            let (grain, wake) = (index(&grain), system(SystemWork::Wake));
            self.network.push(Packet::Request(grain, wake, Asker::Waker(grain)));
        }
        let ids: Vec<u64> = self.active.keys().copied().collect();
        ids.into_iter().try_for_each(|id| self.input(id, Input::Wake))
    }

    fn crash(&mut self, id: u64) {
        let Some(active) = self.active.remove(&id) else { return };
        self.registers[active.grain].owner.take_if(|owner| *owner == id);
        let lost = self.waiting.extract_if(.., |_, (holder, _)| *holder == id);
        self.network
            .extend(lost.map(|(_, (_, asker))| Packet::Reply(asker, None)));
    }

    fn receive(&mut self, packet: Packet) -> Result<(), String> {
        if let Packet::Shipment(id, _) | Packet::Reply(Asker::Courier(id, _), _) = &packet
            && let Some(held) = self.frozen.get_mut(id)
        {
            held.push(packet);
            return Ok(());
        }
        match packet {
            Packet::Shipment(id, shipment) => {
                let Some(sender) = self.active.get(&id).map(|active| name(active.grain)) else {
                    return Ok(());
                };
                let (target, needs_owner) = (index(&shipment.target), shipment.ticket.is_some());
                let (work, asker) = (
                    SystemWork::Deliver(shipment.into_batch(sender)),
                    Asker::Courier(id, target),
                );
                self.network
                    .push(match needs_owner && self.confirms_ownership && !self.is_owner(id) {
                        true => Packet::Reply(asker, None),
                        false => Packet::Request(target, system(work), asker),
                    });
            }
            Packet::Request(grain, work, asker) => {
                if matches!(&work, Work::System(work) if matches!(**work, SystemWork::Forget(_))) {
                    self.replay_to(grain);
                }
                if matches!(work, Work::System(_)) && self.happens(50) {
                    self.late.push(Packet::Request(grain, work.clone(), Asker::Nobody));
                }
                match self.happens(5) {
                    true => self.network.push(Packet::Reply(asker, None)),
                    false => self.arrive(grain, work, asker)?,
                }
            }
            Packet::Reply(asker, reply) => {
                let is_lost = self.happens(10);
                self.replied(asker, reply.filter(|_| !is_lost))?;
            }
        }
        Ok(())
    }

    /// The worst time for late copies and frozen senders is just after a mark is dropped.
    fn replay_to(&mut self, grain: usize) {
        if self.happens(60) {
            let is_for_grain = |packet: &mut Packet| matches!(packet, Packet::Request(to, ..) if *to == grain);
            self.network.extend(self.late.extract_if(.., is_for_grain));
            self.network
                .extend(std::mem::take(&mut self.frozen).into_values().flatten());
        }
    }

    fn replied(&mut self, asker: Asker, reply: Option<Vec<u8>>) -> Result<(), String> {
        match asker {
            Asker::Nobody => {}
            Asker::Courier(id, target) => {
                let receipt = reply.map(|reply| Receipt::from_bytes(&reply).unwrap());
                self.input(id, Input::Delivered(name(target), receipt))?;
            }
            Asker::Waker(grain) => {
                let awake = reply.map(|reply| Awake::from_bytes(&reply).unwrap());
                if let Some(wait_ms) = awake.as_ref().map_or(Some(1000), |awake| awake.wait_ms) {
                    self.due
                        .hint(&name(grain), Agenda::at(self.now_ms + wait_ms), self.now_ms);
                }
                for (sender, number) in awake.into_iter().flat_map(|awake| awake.marks) {
                    let probe = system(SystemWork::Probe {
                        target: name(grain),
                        generation: sender.generation,
                        number,
                    });
                    let probed = index(&sender.grain);
                    self.network
                        .push(Packet::Request(probed, probe, Asker::Sweeper(grain, sender, number)));
                }
            }
            Asker::Sweeper(grain, sender, number) => {
                if reply == Some(false.to_bytes()) {
                    let forget = system(SystemWork::Forget(vec![(sender, number)]));
                    self.network.push(Packet::Request(grain, forget, Asker::Nobody));
                }
            }
        }
        Ok(())
    }

    /// Routes a request to the grain's owner, or now and then to an activation that has lost the grain.
    fn arrive(&mut self, grain: usize, work: Work, asker: Asker) -> Result<(), String> {
        let oldest = self
            .active
            .iter()
            .find(|(_, active)| active.grain == grain)
            .map(|(id, _)| *id);
        let routed = oldest.filter(|_| self.happens(10)).or(self.registers[grain].owner);
        let id = routed.unwrap_or_else(|| self.next_id());
        if routed.is_none() {
            let register = &mut self.registers[grain];
            register.owner = Some(id);
            let active = Active {
                grain,
                machine: Activation::new(self.durability, Limits::default()),
                durable: Lsn(register.seq.0),
                pending: VecDeque::new(),
                running: None,
                events: Vec::new(),
                exists: register.exists,
            };
            self.active.insert(id, active);
        }
        let request = Request {
            work,
            deadline: Time(u64::MAX),
            ..request(self.next_id())
        };
        self.waiting.insert(request.token, (id, asker));
        self.input(id, Input::Arrive(request))
    }

    /// Makes an owner's oldest pending commit durable.
    fn sync(&mut self, id: u64) -> Result<(), String> {
        let is_owner = self.is_owner(id);
        let Some(active) = self.active.get_mut(&id).filter(|_| is_owner) else {
            return Ok(());
        };
        let Some((order, events)) = active.pending.pop_front() else {
            return Ok(());
        };
        let (grain, register) = (active.grain, &mut self.registers[active.grain]);
        assert!(
            register.exists || order.makes != Makes::SystemOnly,
            "there is no memory to keep"
        );
        (active.durable, register.seq) = (Lsn(order.seq.0), order.seq);
        register.exists = matches!(order.makes, Makes::Changes | Makes::SystemOnly);
        if order.makes == Makes::Deletion {
            register.system = SystemState::default();
        }
        register.system.apply(order.system);
        self.due
            .set(&name(grain), register.system.agenda().unwrap_or_default(), self.now_ms);
        events
            .into_iter()
            .try_for_each(|event| self.oracle.durable(grain, event))?;
        self.input(id, Input::Durable)
    }

    /// The guest: a message or schedule may trap, and any turn may have effects of its own.
    fn end_turn(&mut self, id: u64) -> Result<(), String> {
        let Some(request) = self.active.get_mut(&id).and_then(|active| active.running.take()) else {
            return Ok(());
        };
        let (grain, mut effects) = (self.active[&id].grain, self.active[&id].machine.begin_turn());
        let ran = match &request.work {
            Work::Call { args, .. } if request.caller == Caller::Effect => Some(u64::from_bytes(args).unwrap()),
            _ => None,
        };
        let mut events: Vec<_> = ran.map(Event::Ran).into_iter().collect();
        while self.happens(if ran.is_some() { 15 } else { 65 }) {
            let (id, target, kind) = (
                self.next_id(),
                self.rng.below(GRAINS as u64) as usize,
                self.rng.below(8),
            );
            let message = Message {
                target: name(if kind == 0 { grain } else { target }),
                method: "run".into(),
                args: id.to_bytes().into(),
                revision: Revision(1),
                request: RequestId([0; 16]),
                span: None,
                on_behalf_of: None,
                reply_to: None,
                nonce: 0,
            };
            let (event, result) = match kind {
                0 => (
                    Event::Scheduled(id),
                    effects.schedule(&id.to_string(), Timing::After(9000), message, self.now_ms),
                ),
                1 => (Event::Delayed(id), effects.send(Arc::new(message), 9000, self.now_ms)),
                _ => (Event::Sent(target, id), effects.send(Arc::new(message), 0, self.now_ms)),
            };
            result.unwrap();
            events.push(event);
        }
        if self.happens(15) {
            effects.delete_self();
            events.push(Event::Deleted);
        }
        let mut end = TurnEnd::Done(Outcome::Value(Vec::new()));
        if ran.is_some_and(|id| id % POISON == 0) || self.happens(5) {
            (end, events) = (
                TurnEnd::Failed(CallFailure::before(Code::Trap, "asked to trap")),
                Vec::new(),
            );
        }
        let active = self.active.get_mut(&id).unwrap();
        active.events = events;
        active.machine.stage(effects);
        self.input(id, Input::Ended { end, seen: Lsn(0) })
    }

    fn input(&mut self, id: u64, input: Input) -> Result<(), String> {
        let (mut inputs, mut is_gone) = (VecDeque::from([input]), false);
        while let Some((input, active)) = inputs.pop_front().zip(self.active.get_mut(&id)) {
            let now = Now {
                time: Time(self.now_ms * 1_000_000),
                wall_ms: self.now_ms,
                durable: active.durable,
                target: Revision(1),
            };
            let mut out = Vec::new();
            active.machine.handle(now, input, &mut out);
            is_gone |= out.iter().any(|output| matches!(output, Output::Gone));
            out.into_iter()
                .for_each(|output| inputs.extend(self.output(id, output)));
        }
        if is_gone {
            // Closing an activation waits for its last commit.
            self.sync(id)?;
            self.crash(id);
        }
        Ok(())
    }

    fn output(&mut self, id: u64, output: Output) -> Option<Input> {
        let is_owner = self.is_owner(id);
        let active = self.active.get_mut(&id)?;
        match output {
            Output::Load => {
                let register = &self.registers[active.grain];
                return Some(Input::Loaded(Loaded {
                    seq: Seq(active.durable.0 + active.pending.len() as u64),
                    exists: active.exists,
                    revision: Revision(1),
                    durability: self.durability,
                    system: register.system.clone(),
                    seed: self.rng.draw(),
                    ..Loaded::default()
                }));
            }
            Output::Run(request) => active.running = Some(request),
            Output::Commit(order) => {
                let (lsn, mut events) = (Lsn(order.seq.0), std::mem::take(&mut active.events));
                let exists = matches!(order.makes, Makes::Changes | Makes::SystemOnly);
                if std::mem::replace(&mut active.exists, exists) && !exists {
                    events.push(Event::Deleted);
                }
                let edits = order.system.effects.iter().flat_map(|change| &change.edits);
                events.extend(edits.filter_map(|edit| match edit {
                    Edit::DeadLetter(_, Some(dead)) => u64::from_bytes(&dead.message.args).ok().map(Event::GaveUp),
                    _ => None,
                }));
                active.pending.push_back((order, events));
                return Some(Input::Appended { lsn, bytes: 100 });
            }
            Output::Publish(_) => unreachable!("these grains publish nothing"),
            Output::Send(shipment) => self.network.push(Packet::Shipment(id, shipment)),
            Output::Answer { token, reply, .. } => {
                let Reply { result, rests_on, .. } = reply;
                let is_confirmed = is_owner || rests_on != RestsOn::State;
                let (_, asker) = self.waiting.remove(&token).expect("a request is answered once");
                self.network
                    .push(Packet::Reply(asker, result.ok().filter(|_| is_confirmed)));
            }
            Output::Drop | Output::Gone => {}
            Output::Upgrade | Output::Keep | Output::Return(_) | Output::Release(_) | Output::Held(_) => {
                unreachable!("{output:?}")
            }
        }
        None
    }
}
