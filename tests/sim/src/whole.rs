//! Clusters of whole machines: hosts agree on configurations, keep slots and find grains all by themselves.
//!
//! [`crate::world`] has replication alone under an authority that knows all, and runs thousands of seeds a minute. Here
//! each host is the machine that a real host drives (`granary_protocol::cluster`). The machine has the chain of
//! configurations with its 4,096 slots, their hand-over, replication, directory and routing. Only joining and leaving
//! are decided from outside. A seed costs a hundred times as much.
//!
//! Clients ask any host, requests go where routing says, activations commit. Hosts crash and lose unsynced data, are
//! cut off in one direction or both, join, leave, lose their disks. Then all is mended. Within a bound every slot has
//! to be served by all its replicas, and every host has to find every grain with one hop. No acknowledged commit may be
//! missing, and a replica that was away has to catch up. No host may cause a storm of messages at any time.
//!
//! **Not here:** membership (its own tests have a network), and real turns ([`crate::grains`]).

mod convergence;
mod disk;
mod driven;
mod faults;
mod files;
mod grains;
mod history;
mod host;
mod lives;
mod mended;
mod requests;
mod rules;
mod scenarios;
mod traffic;
mod traps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use granary_core::id::{GrainName, HostId, Seq};
use granary_core::time::Time;
use granary_protocol::cluster::{Input, Output, PeerMessage};
use granary_protocol::configuration::config::Member;
use granary_protocol::membership::{MemberChange, MemberStatus, Seen};
use granary_protocol::placement::LoadReport;
use granary_protocol::replication::messages::{GrainState, Message, ReplicaRequest};
use granary_protocol::routing::ForwardState;

use self::disk::File;
pub(crate) use self::driven::Upcall;
use self::grains::Grains;
pub use self::history::{Broken, History};
use self::host::Host;
use self::requests::ClientRequests;
pub use self::rules::Rule;
pub use self::scenarios::Recovery;
pub use self::traffic::Cost;
use self::traffic::Traffic;
use crate::coverage::Coverage;
use crate::dice::Dice;

const MILLI: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLI;
/// Hosts at the beginning.
const FOUNDERS: u8 = 3;
/// The time in which faults strike.
const STORM: u64 = 45 * SECOND;
/// Between looks at which hosts can be reached.
const GLANCE: u64 = 250 * MILLI;
const SUSPECT_AFTER: u64 = 800 * MILLI;
const DOWN_AFTER: u64 = 3_000 * MILLI;

enum Event {
    Deliver {
        to: usize,
        from: HostId,
        message: Box<PeerMessage>,
    },
    ClientRequest {
        to: usize,
        from: Option<HostId>,
        request: u64,
        forward_state: ForwardState,
    },
    /// A file's sync has ended.
    Synced {
        at: usize,
        life: u32,
        file: File,
    },
    /// A state is read. Nothing says when: now, if it wasn't read yet.
    Loaded {
        at: usize,
        life: u32,
        name: GrainName,
        state: Option<Option<GrainState>>,
    },
    /// A checkpoint ends; then the next begins.
    Checkpoint {
        at: usize,
        life: u32,
    },
    /// A host has to do work that nobody waits for.
    Tidy {
        at: usize,
        life: u32,
        /// Whether the host's journal is to be written anew.
        is_long: bool,
    },
    Wake {
        at: usize,
        life: u32,
    },
    /// A client's turn, and the request that the client waits for.
    Client(usize, Option<u64>),
    Glance,
    Fault,
    Mend(faults::Mend),
}

impl Event {
    /// The host that has to run for it.
    fn host(&self) -> Option<usize> {
        match self {
            Event::Deliver { to: at, .. }
            | Event::ClientRequest { to: at, .. }
            | Event::Synced { at, .. }
            | Event::Loaded { at, .. }
            | Event::Checkpoint { at, .. }
            | Event::Tidy { at, .. }
            | Event::Wake { at, .. } => Some(*at),
            Event::Client(..) | Event::Glance | Event::Fault | Event::Mend(_) => None,
        }
    }
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The first broken rule.
    pub broken: Option<Broken>,
    /// Counts of reached events.
    pub coverage: Coverage,
    /// Commits that clients were told of.
    pub acknowledged: u64,
    /// Configurations.
    pub configs: usize,
}

/// A simulated cluster whose hosts run all of the protocols.
pub struct Whole {
    pub(crate) now: Time,
    queue: BTreeMap<(Time, u64), Event>,
    queued: u64,
    pub(crate) dice: Dice,
    hosts: Vec<Host>,
    inputs: VecDeque<(usize, Input)>,
    is_giving: bool,
    /// From and to: no message gets through.
    cuts: Vec<(usize, usize)>,
    loss_permille: u64,
    /// Messages for which this holds never arrive.
    is_lost: fn(&PeerMessage) -> bool,
    /// The rule that is broken on purpose.
    broken_rule: Option<Rule>,
    /// Anti-entropy messages that wait in send queues for hosts that are down, by receiver and sender.
    queued_for: BTreeMap<(usize, HostId), Vec<PeerMessage>>,
    /// Hosts whose replication messages are lost, although all their others arrive.
    pub(crate) muted: BTreeSet<usize>,
    /// While this is set, those messages are delayed here instead.
    delayed: Option<Vec<Event>>,
    /// Whether the faults include new hosts, whose handovers cost more than all the rest.
    has_joins: bool,
    /// Set if the activations are not this module's, but those of a driver.
    upcalls: Option<VecDeque<Upcall>>,
    grains: Grains,
    pub(crate) history: History,
    requests: ClientRequests,
    traffic: Traffic,
    pub(crate) coverage: Coverage,
    pub(crate) broken: Option<Broken>,
}

impl Whole {
    /// Runs one seed, with this rule broken on purpose.
    ///
    /// A panic of a machine is a finding like any other: it would end the host.
    pub fn run(seed: u64, broken_rule: Option<Rule>) -> Report {
        let run = std::panic::catch_unwind(|| Whole::live(seed, broken_rule));
        run.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Report {
                broken: Some(format!("no message makes a host panic: {}", text.unwrap_or("?"))),
                coverage: Coverage::default(),
                acknowledged: 0,
                configs: 0,
            }
        })
    }

    fn new(seed: u64, hosts: u8, broken_rule: Option<Rule>) -> Whole {
        let mut world = Whole::stopped(seed, hosts, broken_rule);
        world.start_all();
        world
    }

    fn stopped(seed: u64, hosts: u8, broken_rule: Option<Rule>) -> Whole {
        Whole {
            now: Time(SECOND),
            queue: BTreeMap::new(),
            queued: 0,
            dice: Dice::new(seed),
            hosts: (1..=hosts).map(Host::new).collect(),
            inputs: VecDeque::new(),
            is_giving: false,
            cuts: Vec::new(),
            loss_permille: 5,
            is_lost: |_| false,
            broken_rule,
            queued_for: BTreeMap::new(),
            muted: BTreeSet::new(),
            delayed: None,
            has_joins: true,
            upcalls: None,
            grains: Grains::new(),
            history: History::default(),
            requests: ClientRequests::default(),
            traffic: Traffic::default(),
            coverage: Coverage::default(),
            broken: None,
        }
    }

    fn start_all(&mut self) {
        (0..self.hosts.len()).for_each(|at| self.start(at));
        self.push(0, Event::Glance);
    }

    fn live(seed: u64, broken_rule: Option<Rule>) -> Report {
        let mut world = Whole::new(seed, FOUNDERS, broken_rule);
        // A cluster comes first, then clients, then faults.
        world.run_until(world.now.plus_nanos(20 * SECOND));
        (0..requests::CLIENTS).for_each(|client| world.push(0, Event::Client(client, None)));
        world.push(2 * SECOND, Event::Fault);
        world.run_until(world.now.plus_nanos(STORM));
        world.mend();
        Report {
            broken: world.broken,
            acknowledged: world.requests.acknowledged,
            configs: world.history.configs(),
            coverage: world.coverage,
        }
    }

    fn push(&mut self, after: u64, event: Event) {
        self.queued += 1;
        self.queue.insert((self.now.plus_nanos(after), self.queued), event);
    }

    fn run_until(&mut self, end: Time) {
        while self.broken.is_none()
            && let Some(((at, _), event)) = self.queue.pop_first()
        {
            if at > end {
                self.queued += 1;
                self.queue.insert((at, self.queued), event);
                break;
            }
            self.now = at;
            self.happen(event);
        }
        self.now = self.now.max(end);
    }

    fn happen(&mut self, event: Event) {
        if let Some(until) = event.host().and_then(|at| self.paused_until(at)) {
            return self.push(until.nanos_since(self.now), event);
        }
        match event {
            Event::Deliver { to, from, message } if !self.hosts[to].is_up() => self.keep_queued(to, from, *message),
            Event::Deliver { to, from, message } => {
                let message = *message;
                self.step(to, Input::Received { from, message });
            }
            Event::ClientRequest {
                to,
                from,
                request,
                forward_state,
            } => self.route(to, request, from, forward_state),
            Event::Synced { at, life, file } => self.synced(at, life, file),
            Event::Loaded { at, life, name, state } => self.loaded(at, life, &name, state),
            Event::Checkpoint { at, life } => self.checkpoint(at, life),
            Event::Tidy { at, life, is_long } => self.tidy(at, life, is_long),
            Event::Wake { at, life } => {
                if self.lives(at, life) && self.hosts[at].wake_at.is_some_and(|due| due <= self.now) {
                    self.hosts[at].wake_at = None;
                    self.step(at, Input::Wake);
                }
            }
            Event::Client(client, waits) => self.client(client, waits),
            Event::Glance => self.glance(),
            Event::Fault => self.fault(),
            Event::Mend(mend) => self.mend_one(mend),
        }
    }

    fn lives(&self, at: usize, life: u32) -> bool {
        self.hosts[at].is_up() && self.hosts[at].incarnation == life
    }

    pub(crate) fn start(&mut self, at: usize) {
        self.hosts[at].disk.has_reader = self.upcalls.is_some();
        let (seed, rule) = (self.dice.roll(), self.broken_rule);
        self.hosts[at].disk.compares_numbers = rule == Some(Rule::SameNumber);
        self.hosts[at].disk.shares_sectors = rule == Some(Rule::SharedSector);
        if let Err(what) = self.hosts[at].start(self.now, seed, rule) {
            let host = self.hosts[at].id;
            self.hold(|_| Err(format!("a host starts with what it has: {host:?}: {what}")));
            return;
        }
        self.upcall(Upcall::Started(at));
        let is_first = at == 0 && self.hosts[at].incarnation == 1;
        let founds = is_first.then(|| Member {
            host: self.hosts[at].id,
            weight: 100,
            zone: String::new(),
        });
        self.step(at, Input::Start { founds });
        let (life, pause) = (self.hosts[at].incarnation, self.dice.between(0, SECOND));
        self.push(pause, Event::Checkpoint { at, life });
        self.deliver_queued(at);
    }

    pub(crate) fn index(&self, host: HostId) -> usize {
        usize::from(host.0[0]) - 1
    }

    /// Hands a machine its input, and carries out its outputs. Inputs that these cause follow in their order.
    pub(crate) fn step(&mut self, at: usize, input: Input) {
        self.inputs.push_back((at, input));
        if self.is_giving {
            return;
        }
        self.is_giving = true;
        while let Some((at, input)) = self.inputs.pop_front() {
            let host = &mut self.hosts[at];
            let Some(cluster) = &mut host.cluster else {
                continue;
            };
            let mut out = Vec::new();
            cluster.handle(self.now, input, &mut host.disk, &mut out);
            self.look_at_files(at);
            for output in out {
                self.apply_output(at, output);
            }
            self.plan_wake(at);
        }
        self.is_giving = false;
    }

    fn plan_wake(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let Some(due) = host.cluster.as_ref().and_then(|cluster| cluster.deadline()) else {
            return;
        };
        if host.wake_at.is_none_or(|planned| due < planned) {
            let life = host.incarnation;
            host.wake_at = Some(due);
            self.push(due.nanos_since(self.now), Event::Wake { at, life });
        }
    }

    fn apply_output(&mut self, at: usize, output: Output) {
        match output {
            Output::Send { to, message } => self.send(at, to, message),
            Output::Load { name } => self.load(at, name),
            Output::Opened { .. }
            | Output::Event { .. }
            | Output::Confirmed { .. }
            | Output::Edit { .. }
            | Output::Edited { .. }
            | Output::Route(_)
            | Output::Absent(_)
            | Output::NeedTableVersion
            | Output::LateRow(_)
                if self.upcalls.is_some() =>
            {
                self.upcall(Upcall::Output(at, output))
            }
            Output::Opened { token, opened } => self.opened(at, token, opened),
            Output::Event { token, event } => self.apply_event(at, token, event),
            Output::Confirmed { token, is_confirmed } => self.confirmed(at, token, is_confirmed),
            Output::Edit { token, table, bytes } => self.rewrite(at, token, table, bytes),
            Output::Edited { token, edited } => self.edited(at, token, edited),
            Output::Route(route) => self.routed(at, route),
            Output::Configured(config) => {
                self.traffic.event(self.now);
                self.hold(|world| world.history.configured(&config));
            }
            Output::Served(..) | Output::Repair { .. } | Output::Absent(_) => {}
            Output::NeedTableVersion | Output::LateRow(_) => unreachable!("these grains have no rows"),
            Output::Lagging(slots) => self.hosts[at].reports_lag = !slots.is_empty(),
            Output::Unsound { from } => {
                self.hold(|_| Err(format!("peers send what they say: {from:?} has sent something else")));
            }
            Output::Forked { n, .. } => {
                self.hold(|_| {
                    Err(format!(
                        "4, one successor: a host has met another configuration {}",
                        n.0
                    ))
                });
            }
        }
    }

    /// Notes the first broken rule.
    fn hold(&mut self, check: impl FnOnce(&mut Whole) -> Result<(), Broken>) {
        if let Err(what) = check(self) {
            self.broken.get_or_insert(what);
        }
    }

    pub(crate) fn passes(&mut self, from: usize, to: usize) -> bool {
        !self.cuts.contains(&(from, to)) && !self.dice.permille(self.loss_permille)
    }

    fn send(&mut self, from: usize, to: HostId, message: PeerMessage) {
        self.coverage.count("message", kind(&message));
        self.hold(|world| world.traffic.count(world.now, from, &message));
        let at = self.index(to);
        if at >= self.hosts.len() || (self.is_lost)(&message) || !self.passes(from, at) {
            return;
        }
        let is_muted = self.muted.contains(&from) && matches!(message, PeerMessage::Replication(_));
        let from = self.hosts[from].id;
        if is_muted {
            let message = Box::new(message);
            return self.delayed.iter_mut().for_each(|all| {
                all.push(Event::Deliver {
                    to: at,
                    from,
                    message: message.clone(),
                })
            });
        }
        let copies = if self.dice.permille(10) && !is_first_commit(&message) {
            2
        } else {
            1
        };
        for _ in 0..copies {
            // Mostly quick, now and then so slow that others overtake it.
            let late = if self.dice.percent(2) { 60 * MILLI } else { 600_000 };
            let delay = self.dice.between(200_000, 200_000 + late);
            let message = Box::new(message.clone());
            self.push(delay, Event::Deliver { to: at, from, message });
        }
    }

    /// Plays membership: a host that can't be reached for a while is suspected, then called down; a host that can is
    /// alive.
    fn glance(&mut self) {
        for viewer in 0..self.hosts.len() {
            if self.paused_until(viewer).is_some() {
                continue;
            }
            if self.hosts[viewer].is_up() {
                self.step(viewer, Input::Load(LoadReport::default()));
            }
            for other in (0..self.hosts.len()).filter(|other| *other != viewer) {
                if self.hosts[viewer].is_up() {
                    self.glance_at(viewer, other);
                }
            }
        }
        self.push(GLANCE, Event::Glance);
    }

    fn glance_at(&mut self, viewer: usize, other: usize) {
        let (host, incarnation) = (self.hosts[other].id, self.hosts[other].incarnation);
        let is_cut = self.cuts.contains(&(viewer, other)) || self.cuts.contains(&(other, viewer));
        let is_there = self.hosts[other].is_up() && !is_cut && self.paused_until(other).is_none();
        let was = self.hosts[viewer].seen.get(&host).copied();
        if was.is_some_and(|was| was.status == MemberStatus::Left) {
            return;
        }
        let status = if is_there && self.hosts[other].is_over {
            MemberStatus::Left
        } else if is_there {
            self.hosts[viewer].missing.remove(&host);
            MemberStatus::Alive
        } else {
            let since = *self.hosts[viewer].missing.entry(host).or_insert(self.now);
            match self.now.nanos_since(since) {
                gone if gone >= DOWN_AFTER => MemberStatus::Down,
                gone if gone >= SUSPECT_AFTER => MemberStatus::Suspect,
                _ => return,
            }
        };
        self.see(viewer, other, status, incarnation);
    }

    fn see(&mut self, viewer: usize, other: usize, status: MemberStatus, incarnation: u32) {
        let host = self.hosts[other].id;
        let was = self.hosts[viewer].seen.get(&host).copied();
        if was.is_some_and(|was| (was.status, was.incarnation) == (status, incarnation))
            || (was.is_none() && status != MemberStatus::Alive)
        {
            return;
        }
        let now = Seen {
            host,
            incarnation,
            renewal: 0,
            address: "127.0.0.1:1".parse().expect("an address"),
            status,
            since: self.now,
        };
        self.hosts[viewer].seen.insert(host, now);
        self.traffic.event(self.now);
        self.step(viewer, Input::Seen(MemberChange { was, now }));
    }
}

fn kind(message: &PeerMessage) -> &'static str {
    match message {
        PeerMessage::Chain(_) => "chain",
        PeerMessage::Replication(_) => "replication",
        PeerMessage::Directory(_) => "directory",
        PeerMessage::Load(_) => "load report",
        PeerMessage::Share(_) => "share",
        PeerMessage::AntiEntropy(_) => "anti-entropy",
        PeerMessage::Epoch(_) => "epoch",
    }
}

/// The real transport duplicates nothing. Only an aborted speculation relies on that, and only for this message.
fn is_first_commit(message: &PeerMessage) -> bool {
    let PeerMessage::Replication(Message::Ask { ask, .. }) = message else {
        return false;
    };
    matches!(ask, ReplicaRequest::Accept { proposal, .. } if proposal.seq == Seq(1))
}
