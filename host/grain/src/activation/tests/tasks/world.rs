//! The model's hosts, storage and network.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Durability};
use granary_core::id::{Lsn, Revision, Seq};
use granary_core::message::{Request, Token, Work};
use granary_core::reply_table::{Outcome, Window};
use granary_core::rng::Rng;
use granary_core::system::{
    Control, Edit, Encoding, EventKind, Receipt, Sender, SystemState, SystemWork, TaskEdit, TaskRequest,
};
use granary_core::time::Time;

use super::guest::{Event, GRAINS, Memory, Oracle, POISON, Turn, name, program};
use crate::activation::tests::request;
use crate::activation::{
    Activation, CommitOrder, Input, Limits, Loaded, Makes, Now, Output, TurnEnd, UpgradeEnd, Upgraded,
};

/// A grain's state as of one commit.
#[derive(Clone, Default)]
struct Stored {
    seq: Seq,
    revision: Revision,
    /// `None` if the grain does not exist.
    memory: Option<Memory>,
    system: SystemState,
}

#[derive(Default)]
struct Grain {
    durable: Stored,
    /// The commits that are not durable yet.
    pending: VecDeque<(Stored, Vec<Event>)>,
    machine: Option<Activation>,
    /// Rises with each activation.
    life: u64,
    running: Option<Request>,
    /// The memory, the revision and the events for the next commit.
    changed: (Option<Memory>, Revision, Vec<Event>),
    target: Revision,
    /// Whether the next upgrade finds the grain's type deleted.
    is_doomed: bool,
}

/// The activation that waits for a batch's receipt.
type Courier = Option<(usize, u64)>;

#[derive(Clone)]
enum Packet {
    Request(usize, Work, Courier),
    Receipt(usize, Courier, Option<Receipt>),
}

pub(super) struct World {
    rng: Rng,
    has_faults: bool,
    now_ms: u64,
    last_id: u64,
    grains: [Grain; GRAINS],
    network: Vec<Packet>,
    /// Copies of batches that may arrive at any later time.
    late: Vec<Packet>,
    waiting: BTreeMap<Token, (usize, Courier)>,
    oracle: Oracle,
}

fn system(work: SystemWork) -> Work {
    Work::System(Arc::new(work))
}

impl Grain {
    fn last(&self) -> &Stored {
        self.pending.back().map_or(&self.durable, |(stored, _)| stored)
    }
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let grain = |_| Grain {
            target: Revision(1),
            ..Grain::default()
        };
        World {
            rng: Rng::new(seed),
            has_faults: true,
            now_ms: 1_000_000,
            last_id: 0,
            grains: std::array::from_fn(grain),
            network: Vec::new(),
            late: Vec::new(),
            waiting: BTreeMap::new(),
            oracle: Oracle::default(),
        }
    }

    pub(super) fn step(&mut self) -> Result<(), String> {
        let at = self.rng.below(GRAINS as u64) as usize;
        let (choice, is_heads) = (
            self.rng.below(if self.has_faults { 1000 } else { 940 }),
            self.rng.below(2) == 0,
        );
        let request = |work| Packet::Request(at, work, None);
        match choice {
            0..300 if !self.network.is_empty() => {
                let packet = self
                    .network
                    .swap_remove(self.rng.below(self.network.len() as u64) as usize);
                self.receive(packet);
            }
            300..550 => self.end_turn(at)?,
            550..850 => self.sync(at)?,
            850..935 => self.tick(at),
            935..940 => self.input(at, Input::Evict),
            940..946 => {
                self.last_id += 1;
                self.network.push(request(Work::Call {
                    method: "start".into(),
                    args: program(self.last_id).to_bytes(),
                    read: false,
                    revision: Revision(1),
                }));
            }
            946..975 => self.network.extend(self.rng.choose(&self.late).cloned()),
            975..982 => self.crash(at),
            982..997 => self.grains[at].target.0 += 1,
            997 if is_heads => self.network.push(request(Work::Delete)),
            998 if is_heads => self.network.push(request(control(Control::Kill))),
            999 if is_heads => {
                self.network.push(request(Work::Upgrade));
                self.grains[at].is_doomed = true;
                self.grains[at].target.0 += 1;
            }
            _ => {}
        }
        Ok(())
    }

    /// Ends the faults. Every task must then end.
    pub(super) fn heal(mut self) -> Result<Oracle, String> {
        self.has_faults = false;
        // Failed steps may have paused a task.
        for round in 0..30_000 {
            if round % 2000 == 0 {
                let retries = (0..GRAINS).map(|at| Packet::Request(at, control(Control::Retry), None));
                self.network.extend(retries);
            }
            self.step()?;
            if self.oracle.unfinished().is_empty() {
                return Ok(self.oracle);
            }
        }
        Err(format!("these tasks never ended: {:?}", self.oracle.unfinished()))
    }

    fn happens(&mut self, percent: u64) -> bool {
        self.has_faults && self.rng.below(100) < percent
    }

    /// Only a durable agenda wakes a grain.
    fn tick(&mut self, at: usize) {
        self.now_ms += self.rng.below(3000);
        let agenda = self.grains[at].durable.system.agenda().unwrap_or_default();
        if agenda.is_sending || agenda.next_due_ms.is_some_and(|due_ms| due_ms <= self.now_ms) {
            self.network.push(Packet::Request(at, system(SystemWork::Wake), None));
        }
        self.input(at, Input::Wake);
    }

    fn crash(&mut self, at: usize) {
        let grain = &mut self.grains[at];
        (grain.machine, grain.running, grain.life) = (None, None, grain.life + 1);
        (grain.pending, grain.changed) = Default::default();
        let lost = self.waiting.extract_if(.., |_, (holder, _)| *holder == at);
        self.network
            .extend(lost.map(|(_, (_, courier))| Packet::Receipt(at, courier, None)));
    }

    fn receive(&mut self, packet: Packet) {
        match packet {
            Packet::Receipt(from, Some((to, life)), receipt) if self.grains[to].life == life => {
                let receipt = receipt.filter(|_| !self.happens(10));
                self.input(to, Input::Delivered(name(from), receipt));
            }
            Packet::Receipt(..) => {}
            Packet::Request(at, _, courier) if self.happens(5) => self.network.push(Packet::Receipt(at, courier, None)),
            Packet::Request(at, work, courier) => {
                if courier.is_some() && self.happens(50) {
                    self.late.push(Packet::Request(at, work.clone(), None));
                }
                let new = || Activation::new(Durability::Committed, Limits::default());
                self.grains[at].machine.get_or_insert_with(new);
                self.last_id += 1;
                let (deadline, request) = (Time(u64::MAX), request(self.last_id));
                self.waiting.insert(request.token, (at, courier));
                self.input(
                    at,
                    Input::Arrive(Request {
                        work,
                        deadline,
                        ..request
                    }),
                );
            }
        }
    }

    /// Makes a grain's oldest pending commit durable.
    fn sync(&mut self, at: usize) -> Result<(), String> {
        let Some((stored, events)) = self.grains[at].pending.pop_front() else {
            return Ok(());
        };
        self.grains[at].durable = stored;
        events.iter().try_for_each(|event| self.oracle.durable(at, event))?;
        self.input(at, Input::Durable);
        Ok(())
    }

    fn end_turn(&mut self, at: usize) -> Result<(), String> {
        let traps = self.happens(5);
        let grain = &mut self.grains[at];
        let Some(Work::Call { method, args, .. }) = grain.running.take().map(|request| request.work) else {
            return Ok(());
        };
        let (mut memory, mut events) = (grain.last().memory.clone().unwrap_or_default(), Vec::new());
        let machine = grain.machine.as_mut().unwrap();
        let mut effects = machine.begin_turn();
        let (step, argument) = (effects.step, u64::from_bytes(&args).unwrap_or_default());
        let steps_in = |stored: &Stored| {
            let mut unfinished = stored.system.effects.as_ref()?.tasks()?.unfinished();
            unfinished
                .find(|(id, ..)| Some(*id) == step)
                .map(|(.., progress)| progress.steps)
        };
        if steps_in(grain.pending.back().map_or(&grain.durable, |(stored, _)| stored))
            > steps_in(&grain.durable).or(Some(0))
        {
            return Err("a step has begun before the previous one was durable".to_owned());
        }
        let mut turn = Turn {
            grain: at,
            memory: &mut memory,
            effects: &mut effects,
            events: &mut events,
            now_ms: self.now_ms,
        };
        let is_call = step.is_none() && &*method == "add";
        match step {
            Some(task) => turn.step(task)?,
            None if is_call => events.push(Event::Ran(argument)),
            None => turn.start(argument)?,
        }
        // Only poison makes a call fail for good, so that the oracle knows that it has never run.
        let end = if is_call && argument % POISON == 0 || traps && !is_call {
            TurnEnd::Failed(CallFailure::before(Code::Trap, "asked to trap"))
        } else {
            grain.changed = (Some(memory), machine.revision(), events);
            TurnEnd::Done(Outcome::Value(args))
        };
        machine.stage(effects);
        self.input(at, Input::Ended { end, seen: Lsn(0) });
        Ok(())
    }

    fn input(&mut self, at: usize, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let grain = &mut self.grains[at];
            let now = Now {
                time: Time(self.now_ms * 1_000_000),
                wall_ms: self.now_ms,
                durable: Lsn(grain.durable.seq.0),
                target: grain.target,
            };
            let mut out = Vec::new();
            if let Some(machine) = &mut grain.machine {
                machine.handle(now, input, &mut out);
            }
            out.into_iter()
                .for_each(|output| inputs.extend(self.output(at, output)));
        }
    }

    fn output(&mut self, at: usize, output: Output) -> Option<Input> {
        let grain = &mut self.grains[at];
        match output {
            Output::Load => {
                let last = grain.last();
                return Some(Input::Loaded(Loaded {
                    seq: last.seq,
                    lsn: Lsn(last.seq.0),
                    exists: last.memory.is_some(),
                    revision: last.memory.as_ref().map_or(grain.target, |_| last.revision),
                    system: last.system.clone(),
                    seed: self.rng.draw(),
                    ..Loaded::default()
                }));
            }
            Output::Run(request) => grain.running = Some(request),
            Output::Upgrade => return Some(Input::Upgraded(upgrade(grain))),
            Output::Commit(order) => return Some(commit(grain, order)),
            Output::Send(shipment) => {
                let (to, courier) = (shipment.target.key.as_str().parse().unwrap(), Some((at, grain.life)));
                let work = system(SystemWork::Deliver(shipment.into_batch(name(at))));
                self.network.push(Packet::Request(to, work, courier));
            }
            Output::Held(_) => unreachable!("every revision has every method"),
            Output::Release(release) => {
                let (grain, generation) = (name(at), release.generation);
                let work = system(SystemWork::Forget(vec![(Sender { grain, generation }, release.number)]));
                let packet = Packet::Request(release.target.key.as_str().parse().unwrap(), work, None);
                self.late.push(packet.clone());
                self.network.push(packet);
                self.oracle.releases += 1;
            }
            Output::Answer { token, reply, .. } => {
                let (_, courier) = self.waiting.remove(&token).expect("a request is answered once");
                let receipt = reply.result.ok().and_then(|reply| Receipt::from_bytes(&reply).ok());
                self.network
                    .extend(courier.map(|_| Packet::Receipt(at, courier, receipt)));
            }
            Output::Gone => {
                // Closing an activation waits for its last commit, which has no events.
                grain.durable = grain.last().clone();
                self.crash(at);
            }
            Output::Drop | Output::Publish(_) => {}
            Output::Keep | Output::Return(_) => unreachable!("{output:?}"),
        }
        None
    }
}

fn control(control: Control) -> Work {
    system(SystemWork::Tasks(TaskRequest {
        control: Some(control),
        ..TaskRequest::default()
    }))
}

/// What the driver does. The new code has none of the old one's functions.
fn upgrade(grain: &mut Grain) -> UpgradeEnd {
    let upgraded = Upgraded {
        revision: grain.target,
        durability: Durability::Committed,
        window: Window::default(),
    };
    if grain.last().memory.is_none() {
        UpgradeEnd::Unwritten(upgraded)
    } else if grain.is_doomed {
        UpgradeEnd::TypeDeleted
    } else if grain.machine.as_ref().is_some_and(Activation::is_pinned) {
        UpgradeEnd::HeldBack(CallFailure::before(Code::HeldBack, ""))
    } else {
        grain.changed = (Some(Memory::new()), grain.target, Vec::new());
        UpgradeEnd::Done(upgraded)
    }
}

fn commit(grain: &mut Grain, order: CommitOrder) -> Input {
    let (mut stored, (memory, revision, mut events)) = (grain.last().clone(), std::mem::take(&mut grain.changed));
    for edit in order.system.effects.iter().flat_map(|change| &change.edits) {
        if let Edit::Task(TaskEdit::Event(id, Some(event))) = edit {
            events.extend(match event.kind {
                EventKind::Created => Some(Event::Created(id.task)),
                EventKind::Ended => Some(Event::Ended(id.task)),
                EventKind::Restarted => Some(Event::Restarted),
                _ => None,
            });
        }
    }
    match order.makes {
        Makes::Changes => (stored.memory, stored.revision) = (memory, revision),
        Makes::SystemOnly => {}
        Makes::Vacancy => stored.memory = None,
        Makes::Deletion => {
            (stored.memory, stored.system) = Default::default();
            events.extend(std::mem::take(&mut grain.is_doomed).then_some(Event::TypeDeleted));
        }
    }
    stored.seq = order.seq;
    stored.system.apply(order.system);
    grain.pending.push_back((stored, events));
    Input::Appended {
        lsn: Lsn(order.seq.0),
        bytes: 100,
    }
}
