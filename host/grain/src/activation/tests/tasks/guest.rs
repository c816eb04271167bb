//! The model's guest and its oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, Revision};
use granary_core::rng::Rng;
use granary_core::system::{Encoding, Message, Task, TaskId, TaskResult, Wait, WaitId, WaitKind};

use crate::staged::TurnEffects;

pub(super) const GRAINS: usize = 3;
/// Calls whose ID is a multiple of this always trap.
pub(super) const POISON: u64 = 13;
/// Positions in a program. A program's ID is a multiple of this, so that the sum identifies one of its calls.
const LENGTH: u64 = 8;

/// A guest's suspended functions.
pub(super) type Memory = BTreeMap<TaskId, Function>;

#[derive(Clone, Debug)]
pub(super) struct Function {
    /// The program's ID plus the position of its pending wait.
    at: u64,
    waits: u32,
}

/// What a turn or a commit has done.
#[derive(Debug)]
pub(super) enum Event {
    Created(TaskId),
    Ended(TaskId),
    Restarted,
    Stepped(u64),
    Ran(u64),
    /// The call has returned a value, or has trapped for good.
    Replied(u64, bool),
    TypeDeleted,
}

#[derive(Debug, Default)]
pub(super) struct Oracle {
    unfinished: BTreeSet<(usize, TaskId)>,
    steps: BTreeSet<(usize, u64)>,
    runs: BTreeSet<(usize, u64)>,
    effects: BTreeSet<u64>,
    pub(super) ended: usize,
    pub(super) replies: usize,
    pub(super) restarts: usize,
    pub(super) releases: usize,
}

impl Oracle {
    pub(super) fn durable(&mut self, grain: usize, event: &Event) -> Result<(), String> {
        let is_legal = match *event {
            Event::Created(task) => self.unfinished.insert((grain, task)),
            Event::Ended(task) => self.unfinished.remove(&(grain, task)),
            Event::Stepped(at) => self.steps.insert((grain, at)),
            Event::Ran(call) => {
                self.effects.insert(call);
                // The step that has made the call must be durable too.
                self.runs.insert((grain, call)) && self.effects.contains(&!call)
            }
            Event::Replied(call, has_run) => self.effects.contains(&call) == has_run,
            Event::Restarted => true,
            Event::TypeDeleted => {
                self.unfinished.retain(|(of, _)| *of != grain);
                self.steps.retain(|(of, _)| *of != grain);
                self.runs.retain(|(of, _)| *of != grain);
                true
            }
        };
        match *event {
            Event::Stepped(at) => drop(self.effects.insert(!at)),
            Event::Ended(_) => self.ended += 1,
            Event::Replied(..) => self.replies += 1,
            Event::Restarted => self.restarts += 1,
            _ => {}
        }
        is_legal
            .then_some(())
            .ok_or_else(|| format!("grain {grain}: {event:?}"))
    }

    pub(super) fn unfinished(&self) -> &BTreeSet<(usize, TaskId)> {
        &self.unfinished
    }
}

pub(super) fn name(grain: usize) -> GrainName {
    GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&grain.to_string()).unwrap())
}

/// The ID of a client's program. Its low bits leave room for the IDs of the tasks that it starts.
pub(super) fn program(number: u64) -> u64 {
    number * LENGTH * LENGTH * 2
}

fn message(grain: usize, method: &str, argument: u64, reply_to: Option<WaitId>) -> Arc<Message> {
    Arc::new(Message {
        target: name(grain),
        method: method.into(),
        args: argument.to_bytes().into(),
        revision: Revision(1),
        request: RequestId([0; 16]),
        span: None,
        on_behalf_of: None,
        reply_to,
        nonce: 0,
    })
}

/// One turn of the guest.
pub(super) struct Turn<'a> {
    pub(super) grain: usize,
    pub(super) memory: &'a mut Memory,
    pub(super) effects: &'a mut TurnEffects,
    pub(super) events: &'a mut Vec<Event>,
    pub(super) now_ms: u64,
}

impl Turn<'_> {
    pub(super) fn start(&mut self, at: u64) -> Result<(), String> {
        let task = Task {
            call: message(self.grain, "start", at, None),
            first_call: None,
            callers: Vec::new(),
            created_ms: self.now_ms,
            retention_ms: 100_000,
            is_workflow: self.grain == 0 && self.effects.workflow().is_none(),
        };
        let id = self.effects.create_task(task).unwrap();
        self.step(id)
    }

    pub(super) fn step(&mut self, id: TaskId) -> Result<(), String> {
        let live = self.effects.live_tasks();
        self.memory.retain(|id, _| live.contains(id));
        let input = self.effects.begin_step(id, Revision(1), self.now_ms).unwrap();
        if input.is_start {
            let at = u64::from_bytes(&input.call.args).unwrap();
            self.memory.insert(id, Function { at, waits: 0 });
        }
        let mut function = self.memory.remove(&id).ok_or("a live task is not in the memory")?;
        match &input.results[..] {
            [] if input.is_start => {}
            [] => {
                self.memory.insert(id, function);
                return self.effects.end_step(Vec::new(), BTreeSet::new(), None);
            }
            [(wait, result)] if *wait == u64::from(function.waits) => {
                self.check(function.at, result)?;
                function.at += 1;
            }
            other => return Err(format!("{function:?} has got {other:?}")),
        }
        self.events.push(Event::Stepped(function.at));
        let (at, is_last) = (function.at, function.at % LENGTH == LENGTH - 1);
        function.waits += 1;
        let wait = self.effects.wait_id(function.waits).unwrap();
        let waits = Vec::from_iter((!is_last).then(|| (wait, self.wait(at, wait))));
        self.memory.extend((!is_last).then_some((id, function)));
        let outcome = is_last.then(|| Ok((at / LENGTH * LENGTH).to_bytes().into()));
        self.effects.end_step(waits, BTreeSet::new(), outcome)
    }

    fn wait(&mut self, at: u64, id: WaitId) -> Wait {
        let (kind, callee) = instruction(at);
        let mut wait = Wait::new(kind, self.now_ms);
        match kind {
            WaitKind::Call => self.effects.send(message(callee, "add", at, Some(id)), 0, 0).unwrap(),
            WaitKind::Task => self
                .effects
                .send(message(callee, "start", child(at), Some(id)), 0, 0)
                .unwrap(),
            _ => {
                wait.number = self.now_ms + 20_000;
                wait.restart = (callee > 0).then(|| message(self.grain, "start", at + 1, None));
            }
        }
        wait
    }

    fn check(&mut self, at: u64, result: &TaskResult) -> Result<(), String> {
        let is_right = match (instruction(at).0, result) {
            (WaitKind::Call, Ok(value)) => **value == *at.to_bytes(),
            (WaitKind::Task, Ok(value)) => **value == *child(at).to_bytes(),
            (WaitKind::Sleep, result) => result.as_deref() == Ok(b"null"),
            (WaitKind::Call, Err(error)) => &*error.code == "trap",
            (_, Err(error)) => ["killed", "trap"].contains(&&*error.code),
            _ => false,
        };
        if instruction(at).0 == WaitKind::Call {
            self.events.push(Event::Replied(at, result.is_ok()));
        }
        is_right
            .then_some(())
            .ok_or_else(|| format!("the wait at {at} has got {result:?}"))
    }
}

/// What a program waits for at a position, and a grain for it. Only a client's program starts tasks.
fn instruction(at: u64) -> (WaitKind, usize) {
    let mut rng = Rng::new(at);
    let kind = match rng.below(8) {
        0..3 => WaitKind::Sleep,
        3 if at % program(1) < LENGTH => WaitKind::Task,
        _ => WaitKind::Call,
    };
    (kind, rng.below(GRAINS as u64) as usize)
}

fn child(at: u64) -> u64 {
    at / LENGTH * LENGTH + (at % LENGTH + 1) * LENGTH
}
