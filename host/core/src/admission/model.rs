//! A host with one worker and its clients, in virtual time.
//!
//! The worker runs tasks in FIFO order and preempts a turn after a time slice, as the runtime does. Reading a request
//! and writing a response cost CPU time whether or not the call runs.

use std::collections::{BTreeMap, VecDeque};

use super::{Admission, Pacer, Settings, Source, Ticket, Verdict};
use crate::rng::Rng;
use crate::time::Time;

pub(super) const US: u64 = 1_000;
pub(super) const MS: u64 = 1_000 * US;
pub(super) const SECOND: u64 = 1_000 * MS;

const READ: u64 = 20 * US;
const WRITE: u64 = 10 * US;
const SLICE: u64 = MS;
const PROBE_INTERVAL: u64 = 2 * MS;
const MAILBOX: usize = 1024;

/// A group of identical clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clients {
    pub(super) connections: usize,
    /// Offered load as a share of what the worker could do alone. `None` is a closed loop.
    pub(super) percent: Option<u64>,
    /// CPU time of a call, including its request and response.
    pub(super) cost: u64,
    /// How long a call is blocked before its turn.
    pub(super) blocked: u64,
    /// Whether all calls go to one grain, which runs them one at a time.
    pub(super) is_flood: bool,
    pub(super) timeout: u64,
}

impl Clients {
    /// Small calls to many grains. A refusal costs 30 % of such a call.
    pub(super) fn closed(connections: usize) -> Clients {
        Clients {
            connections,
            percent: None,
            cost: 100 * US,
            blocked: 0,
            is_flood: false,
            timeout: 10 * SECOND,
        }
    }

    /// Poisson arrivals that wait in the client while all connections are busy.
    pub(super) fn open(percent: u64) -> Clients {
        Clients {
            percent: Some(percent),
            ..Clients::closed(8_000)
        }
    }
}

/// What a group of clients saw in the second half of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// CPU time of the calls that were answered within their deadline, in percent of the time.
    pub(super) goodput: u64,
    pub(super) answered: u64,
    /// Refusals in the whole run.
    pub(super) refused: u64,
    /// The longest time from sending a call to its answer.
    pub(super) slowest: u64,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    group: usize,
    sent: u64,
    started: u64,
    cpu_left: u64,
}

#[derive(Clone, Copy, Debug)]
enum Task {
    /// A call of an open loop is due.
    Offer(usize),
    Read(Call),
    Turn(Ticket, Call),
    Answer(Ticket, Call),
    Refuse(Call),
    /// The probe's timer expired at this time.
    Probe(u64),
}

struct Group {
    clients: Clients,
    idle_connections: usize,
    unsent: u64,
    seen: Seen,
}

struct World {
    now: u64,
    counted_from: u64,
    rng: Rng,
    admission: Admission,
    pacer: Pacer,
    groups: Vec<Group>,
    ready: VecDeque<Task>,
    timers: BTreeMap<(u64, u64), Task>,
    queued: BTreeMap<Ticket, Call>,
    /// The flooded grain's calls. The first one is running.
    mailbox: VecDeque<(Ticket, Call)>,
    is_probing: bool,
}

/// Runs the groups against one host for this many seconds.
pub(super) fn run<const N: usize>(target_nanos: Option<u64>, seconds: u64, groups: [Clients; N]) -> [Seen; N] {
    let settings = Settings {
        target_nanos,
        ..Settings::of_threads(1)
    };
    let group = |clients: Clients| Group {
        clients,
        idle_connections: clients.connections,
        unsent: if clients.percent.is_some() { 0 } else { u64::MAX },
        seen: Seen::default(),
    };
    let mut world = World {
        now: 0,
        counted_from: seconds * SECOND / 2,
        rng: Rng::new(1),
        admission: Admission::new(settings),
        pacer: Pacer::new(settings.refusals_per_second),
        groups: groups.map(group).into(),
        ready: VecDeque::new(),
        timers: BTreeMap::new(),
        queued: BTreeMap::new(),
        mailbox: VecDeque::new(),
        is_probing: false,
    };
    (0..N).for_each(|group| world.offer(0, group));
    while world.now < seconds * SECOND {
        world.step();
    }
    std::array::from_fn(|index| {
        let Group { clients, seen, .. } = &world.groups[index];
        Seen {
            goodput: 100 * seen.answered * clients.cost / world.counted_from,
            ..seen.clone()
        }
    })
}

impl World {
    fn step(&mut self) {
        if self.ready.is_empty() {
            let (&(next, _), _) = self.timers.first_key_value().unwrap();
            self.now = self.now.max(next);
        }
        while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().0 <= self.now) {
            match timer.remove_entry() {
                ((due, _), Task::Offer(group)) => self.offer(due, group),
                (_, task) => self.ready.push_back(task),
            }
        }
        let mut verdicts = Vec::new();
        match self.ready.pop_front() {
            None | Some(Task::Offer(_)) => {}
            Some(Task::Read(call)) => self.read(call, &mut verdicts),
            Some(Task::Turn(ticket, call)) => self.turn(ticket, call),
            Some(Task::Answer(ticket, call)) => self.answer(ticket, call, &mut verdicts),
            Some(Task::Refuse(call)) => {
                self.groups[call.group].seen.refused += 1;
                self.respond(call);
            }
            Some(Task::Probe(due)) => {
                self.is_probing = false;
                self.admission.probed(Time(self.now), self.now - due, &mut verdicts);
            }
        }
        while !verdicts.is_empty() {
            for (ticket, verdict) in std::mem::take(&mut verdicts) {
                let call = self.queued.remove(&ticket).unwrap();
                match verdict {
                    Verdict::Start => self.start(ticket, call, &mut verdicts),
                    Verdict::Refuse => self.refuse(call),
                }
            }
        }
        if self.admission.has_waiting() && !std::mem::replace(&mut self.is_probing, true) {
            let due = self.now + PROBE_INTERVAL;
            self.at(due, Task::Probe(due));
        }
    }

    fn at(&mut self, time: u64, task: Task) {
        self.timers.insert((time, self.rng.draw()), task);
    }

    fn offer(&mut self, due: u64, group: usize) {
        let Clients { percent, cost, .. } = self.groups[group].clients;
        if let Some(percent) = percent {
            self.groups[group].unsent += 1;
            let uniform = (self.rng.below(1 << 32) + 1) as f64 / (1_u64 << 32) as f64;
            let gap = -uniform.ln() * (cost * 100 / percent) as f64;
            self.at(due + gap as u64, Task::Offer(group));
        }
        self.send(group);
    }

    fn send(&mut self, index: usize) {
        let group = &mut self.groups[index];
        while group.idle_connections > 0 && group.unsent > 0 {
            group.idle_connections -= 1;
            group.unsent -= 1;
            self.ready.push_back(Task::Read(Call {
                group: index,
                sent: self.now,
                started: 0,
                cpu_left: group.clients.cost - READ - WRITE,
            }));
        }
    }

    fn read(&mut self, call: Call, verdicts: &mut Vec<(Ticket, Verdict)>) {
        self.now += READ;
        let clients = self.groups[call.group].clients;
        let grain = if clients.is_flood { 0 } else { 1 + self.rng.below(4_000) };
        let (ticket, starts) = self
            .admission
            .arrive(Time(self.now), Source::Client, grain, clients.timeout);
        if starts {
            self.start(ticket, call, verdicts);
        } else {
            self.queued.insert(ticket, call);
        }
    }

    fn start(&mut self, ticket: Ticket, mut call: Call, verdicts: &mut Vec<(Ticket, Verdict)>) {
        call.started = self.now;
        let clients = self.groups[call.group].clients;
        if clients.is_flood {
            if self.mailbox.len() > MAILBOX {
                self.admission.leave(Time(self.now), ticket, None, verdicts);
                return self.refuse(call);
            }
            self.mailbox.push_back((ticket, call));
            if self.mailbox.len() > 1 {
                return;
            }
        }
        self.at(self.now + clients.blocked, Task::Turn(ticket, call));
    }

    fn turn(&mut self, ticket: Ticket, mut call: Call) {
        let slice = call.cpu_left.min(SLICE);
        self.now += slice;
        call.cpu_left -= slice;
        if call.cpu_left > 0 {
            return self.at(self.now, Task::Turn(ticket, call));
        }
        self.ready.push_back(Task::Answer(ticket, call));
        let clients = self.groups[call.group].clients;
        if clients.is_flood {
            self.mailbox.pop_front();
            if let Some(&(ticket, call)) = self.mailbox.front() {
                self.at(self.now + clients.blocked, Task::Turn(ticket, call));
            }
        }
    }

    fn answer(&mut self, ticket: Ticket, call: Call, verdicts: &mut Vec<(Ticket, Verdict)>) {
        let ran = self.now - call.started;
        self.admission.leave(Time(self.now), ticket, Some(ran), verdicts);
        self.pacer.answered();
        let (latency, group) = (self.now - call.sent, &mut self.groups[call.group]);
        if self.now >= self.counted_from {
            group.seen.answered += u64::from(latency <= group.clients.timeout);
            group.seen.slowest = group.seen.slowest.max(latency);
        }
        self.respond(call);
    }

    fn refuse(&mut self, call: Call) {
        let delay = self.pacer.refused(Time(self.now));
        self.at(self.now + delay, Task::Refuse(call));
    }

    fn respond(&mut self, call: Call) {
        self.now += WRITE;
        self.groups[call.group].idle_connections += 1;
        self.send(call.group);
    }
}
