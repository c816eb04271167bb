//! The grain engine and the coordinator of rows on a [whole](crate::whole) cluster.
//!
//! Real activations run real turns on small native guests (`guests`), and commit through the real replication. Real coordinators
//! answer lookups, find the rivals of claims and check new unique indexes. A seed picks a [`Scenario`]: random faults under a
//! workload (`storms`), or a sequence of faults that is too rare for chance (`scripts`). The `oracle` sees only what the guests
//! have done in commits that a quorum has.
//!
//! The simulator stands in for what a host does with I/O: it drives activations (`activations`, `jobs`, `environment`), carries
//! requests (`routing`, `background`), follows deploys (`revisions`), stores index entries (`table`) and reaches the
//! blob store (`blobs`).
//!
//! **Not here:** the change feed, outgoing HTTP, PostgreSQL, and closing the sockets of a host that is gone.

mod activations;
mod background;
mod blobs;
mod channel;
mod creations;
mod environment;
mod guests;
mod jobs;
mod live;
mod live_host;
mod mutations;
mod oracle;
mod pipelines;
mod plans;
mod releases;
mod revisions;
mod routing;
mod rows;
mod sagas;
mod scenarios;
mod scripts;
mod storms;
mod table;
mod transactions;
mod workloads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Poll, Waker};

use granary_core::id::{GrainId, GrainName, GrainType};
use granary_core::message::{Reply, Token};
use granary_core::system::{Batch, TransactionVerb};
use granary_core::time::Time;
use granary_grain::environment::Pending;
use granary_local::Executor;
use granary_protocol::cluster::{Input, Output, RowFences};
use granary_protocol::configuration::config::ConfigNumber;
use granary_protocol::routing::Output as Route;
use granary_protocol::slot::Slot;

use self::activations::Active;
use self::blobs::Bucket;
use self::channel::Sender;
pub use self::mutations::Mutation;
use self::oracle::Oracle;
use self::releases::Releases;
use self::revisions::{Following, TableEdit};
pub use self::scenarios::Scenario;
use self::table::Table;
use crate::coverage::Coverage;
use crate::queue::{MILLIS, SECONDS};
use crate::whole::{Broken, Upcall, Whole};

/// A scenario that takes longer than this waits for something that will never come.
const RUN_LIMIT: Time = Time(600 * SECONDS);
/// The Unix time in milliseconds at which a run begins.
const EPOCH_MS: u64 = 1_800_000_000_000;

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// The first broken rule.
    pub broken: Option<Broken>,
    /// Counts of reached events.
    pub coverage: Coverage,
    /// What has happened, if that was asked for.
    pub trace: Vec<String>,
}

/// Runs one seed. A panic is a finding like any other: it would end a host.
pub fn run(scenario: Scenario, seed: u64, mutation: Option<Mutation>, traces: bool) -> Report {
    let sim = Sim::new(Whole::driven(seed), mutation, traces);
    mutations::break_rule(mutation);
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| sim.run(scenario))).err();
    mutations::break_rule(None);
    sim.0.clear_poison();
    let mut world = sim.lock();
    // They refer to the world.
    world.jobs.clear();
    if let Some(panic) = panic {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        world.fail(format!("nothing makes a host panic: {}", text.unwrap_or("?")));
    }
    Report {
        broken: world.whole.broken.take(),
        coverage: std::mem::take(&mut world.whole.coverage),
        trace: world.trace.take().unwrap_or_default(),
    }
}

/// The world, as tasks share it. There is one thread, but the engine's traits ask for a lock.
#[derive(Clone)]
struct Sim(Arc<Mutex<World>>);

struct World {
    this: Weak<Mutex<World>>,
    whole: Whole,
    hosts: Vec<Host>,
    /// All activations that there have been. A position is also the token that the cluster machine knows it by.
    actives: Vec<Active>,
    releases: Releases,
    bucket: Bucket,
    oracle: Oracle,
    conditions: Conditions,
    mutation: Option<Mutation>,
    /// Batches of messages that the network may deliver again.
    batches: VecDeque<Batch>,
    watches: Vec<live::Watch>,
    timers: BTreeMap<(Time, u64), Waker>,
    jobs: VecDeque<Job>,
    last_number: u64,
    trace: Option<Vec<String>>,
    /// How far all wall clocks have stepped.
    wall_step_ms: u64,
    /// [`RUN_LIMIT`], unless the scenario needs longer.
    limit: Time,
    is_over: bool,
}

/// What a host has besides its cluster machine.
#[derive(Default)]
struct Host {
    process: Process,
    table: Table,
    fences: RowFences,
}

/// The part of a host that a crash loses.
#[derive(Default)]
struct Process {
    catalog: BTreeMap<GrainId, usize>,
    replies: BTreeMap<Token, Sender<Reply>>,
    routes: BTreeMap<Token, Sender<Route>>,
    reads: BTreeMap<Token, Sender<bool>>,
    edits: BTreeMap<Token, TableEdit>,
    following: Following,
    /// The grains whose puts it is writing.
    writing: BTreeSet<GrainName>,
    coordinator: Arc<granary_rows::State>,
    /// The slots that it was last seen taking over.
    installing: (ConfigNumber, BTreeSet<Slot>),
}

/// What a scenario changes about the hosts. A host may be late with any background work, so leaving some out is a legal run.
#[derive(Default)]
struct Conditions {
    /// Hosts neither upgrade grains for their rows, nor check an index before a lookup needs it.
    is_upkeep_late: bool,
    /// Unless it is 0, all that tasks do is sleep for so long.
    tasks_sleep_ms: u64,
    /// Hosts wake no grains.
    is_scheduler_late: bool,
    /// The steps of the commit protocol that the network loses.
    lost_verbs: Vec<TransactionVerb>,
    /// How far each host's wall clock is ahead of the previous one's, for the ages of accounts' requests.
    skew_ms: u64,
    /// How many upgrades find no room, so that a turn goes first.
    postponed_percent: u64,
    /// How many receipts of messages, and replies within transactions, are lost.
    lost_receipts_percent: u64,
    /// How many requests to the blob store fail.
    store_failures_percent: u64,
    /// Whether payments do what only the record of their attempts makes safe, and their calls fail.
    has_fragile_payments: bool,
    /// Whether the callees of sagas have a bug, on which some calls always trap.
    has_bug: bool,
    /// Until when the calls of turns to each type are refused.
    outages: BTreeMap<GrainType, Time>,
    /// The clients and faults that are still at work.
    clients: usize,
    /// Whether the workloads and the faults have ended.
    is_calm: bool,
}

/// Work for the executor, which is outside of the lock.
enum Job {
    /// A task of a host, or else of the scenario.
    Spawn(Option<usize>, Pending<'static, ()>),
    Abort(usize),
}

impl Sim {
    fn new(whole: Whole, mutation: Option<Mutation>, traces: bool) -> Sim {
        Sim(Arc::new_cyclic(|this| {
            Mutex::new(World {
                this: this.clone(),
                whole,
                hosts: Vec::new(),
                actives: Vec::new(),
                releases: Releases::default(),
                bucket: Bucket::default(),
                oracle: Oracle::default(),
                conditions: Conditions::default(),
                mutation,
                batches: VecDeque::new(),
                watches: Vec::new(),
                timers: BTreeMap::new(),
                jobs: VecDeque::new(),
                last_number: 0,
                trace: traces.then(Vec::new),
                wall_step_ms: 0,
                limit: RUN_LIMIT,
                is_over: false,
            })
        }))
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.0.try_lock().expect("nothing waits while it holds the world")
    }

    fn with<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut self.lock())
    }

    fn run(&self, scenario: Scenario) {
        let (executor, sim) = (Executor::default(), self.clone());
        self.lock().spawn(None, async move {
            scenario.play(&sim).await;
            sim.lock().is_over = true;
        });
        while self.with(|world| !world.is_over && world.whole.broken.is_none()) {
            while let Some(job) = self.with(World::next_job) {
                match job {
                    Job::Spawn(at, work) => {
                        let number = self.lock().next_number();
                        executor.spawn(number, at, Box::pin(self.clone().unless_paused(at, work)));
                    }
                    Job::Abort(at) => executor.abort(&at),
                }
            }
            if !executor.poll_one(|count| self.lock().below(count as u64) as usize) {
                self.lock().advance();
            }
        }
    }

    async fn unless_paused(self, at: Option<usize>, mut work: Pending<'static, ()>) {
        let number = self.lock().next_number();
        poll_fn(|context| {
            let Some(until) = at.and_then(|at| self.lock().whole.paused_until(at)) else {
                return work.as_mut().poll(context);
            };
            self.lock().timers.insert((until, number), context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn now(&self) -> Time {
        self.lock().whole.now
    }

    /// The time in so many milliseconds.
    fn in_ms(&self, ms: u64) -> Time {
        self.now().plus_nanos(ms * MILLIS)
    }

    fn sleep_until(&self, until: Time) -> Pending<'static, ()> {
        let (sim, number) = (self.clone(), self.lock().next_number());
        Box::pin(poll_fn(move |context| {
            let mut world = sim.lock();
            if world.whole.now >= until {
                return Poll::Ready(());
            }
            world.timers.insert((until, number), context.waker().clone());
            Poll::Pending
        }))
    }

    fn sleep_ms(&self, ms: u64) -> Pending<'static, ()> {
        self.sleep_until(self.in_ms(ms))
    }

    /// Sleeps for a random time of up to `ms`.
    fn sleep_up_to(&self, ms: u64) -> Pending<'static, ()> {
        self.sleep_until(self.now().plus_nanos(1 + self.below(ms * MILLIS)))
    }

    /// Waits until something holds, but not beyond `deadline`. Returns whether it does.
    async fn poll_until(&self, deadline: Time, every_ms: u64, holds: impl Fn(&mut World) -> bool) -> bool {
        while !self.with(&holds) {
            if self.now() >= deadline {
                return false;
            }
            self.sleep_ms(every_ms).await;
        }
        true
    }

    fn below(&self, limit: u64) -> u64 {
        self.lock().below(limit)
    }

    fn percent(&self, percent: u64) -> bool {
        self.below(100) < percent
    }

    fn count(&self, group: &'static str, name: &'static str) {
        self.lock().whole.coverage.count(group, name);
    }

    fn expect(&self, holds: bool, rule: &str) {
        if !holds {
            self.lock().fail(rule.to_owned());
        }
    }
}

impl World {
    fn sim(&self) -> Sim {
        Sim(self.this.upgrade().expect("the world is borrowed through it"))
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.whole.dice.below(limit)
    }

    fn wall_ms(&self) -> u64 {
        EPOCH_MS + self.wall_step_ms + self.whole.now.0 / MILLIS
    }

    fn process(&mut self, at: usize) -> &mut Process {
        &mut self.hosts[at].process
    }

    fn spawn(&mut self, at: Option<usize>, work: impl Future<Output = ()> + Send + 'static) {
        self.jobs.push_back(Job::Spawn(at, Box::pin(work)));
    }

    /// Notes the first broken rule.
    fn fail(&mut self, broken: Broken) {
        self.whole.broken.get_or_insert(broken);
    }

    fn check(&mut self, result: Result<(), Broken>) {
        result.unwrap_or_else(|broken| self.fail(broken));
    }

    fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:10.4} {}", self.whole.now.0 as f64 / SECONDS as f64, line()));
        }
    }

    fn next_job(&mut self) -> Option<Job> {
        while self.jobs.is_empty() {
            let upcall = self.whole.next_upcall()?;
            self.hear(upcall);
        }
        self.jobs.pop_front()
    }

    /// Moves the clock to the next upcall or timer.
    fn advance(&mut self) {
        let next = self.timers.first_key_value().map_or(self.limit, |((at, _), _)| *at);
        self.whole.advance(next);
        while let Some(timer) = self.timers.first_entry().filter(|it| it.key().0 <= self.whole.now) {
            timer.remove().wake();
        }
        if self.whole.now >= self.limit {
            self.fail("the scenario ends".to_owned());
        }
    }

    fn hear(&mut self, upcall: Upcall) {
        match upcall {
            Upcall::Started(at) => self.started(at),
            Upcall::Crashed(at) => {
                self.note(|| format!("host {at} crashes"));
                self.hosts[at].process = Process::default();
                self.jobs.push_back(Job::Abort(at));
            }
            Upcall::Forgotten(grain, deletion) => self.chosen(grain, Some(deletion)),
            Upcall::Output(at, output) => self.apply_output(at, output),
        }
    }

    fn started(&mut self, at: usize) {
        self.note(|| format!("host {at} starts"));
        self.hosts.resize_with(self.hosts.len().max(at + 1), Host::default);
        if self.mutation == Some(Mutation::ForgottenFence) {
            self.hosts[at].fences.clear();
        }
        self.whole.step(at, Input::RowFences(self.hosts[at].fences.clone()));
        let host = self.live_host(at);
        self.spawn(Some(at), host.clone().follow());
        self.spawn(Some(at), host.clone().schedule());
        self.start_upkeep(&host);
    }

    fn apply_output(&mut self, at: usize, output: Output) {
        let process = self.process(at);
        match output {
            Output::Opened { token, opened } => {
                let active = &mut self.actives[token.0 as usize];
                active.is_speculative = opened.as_ref().is_ok_and(|opened| opened.is_speculative);
                answer(active.opening.take(), opened);
            }
            Output::Event { token, event } => self.hear_replicas(token.0 as usize, event),
            Output::Confirmed { token, is_confirmed } => answer(process.reads.remove(&token), is_confirmed),
            Output::Route(
                route @ (Route::Serve { token, .. } | Route::Forward { token, .. } | Route::Refuse { token, .. }),
            ) => {
                answer(process.routes.remove(&token), route);
            }
            Output::Edit { token, table, bytes } => self.rewrite_table(at, token, table, bytes),
            Output::Edited { token, edited } => answer(process.edits.remove(&token).map(|it| it.done), edited),
            Output::Absent(n) => process.following.last_absence = n,
            Output::NeedTableVersion => process.following.needs_read = true,
            Output::LateRow(_) => self.whole.coverage.count("row", "late"),
            other => unreachable!("{other:?} is for the cluster's own simulator"),
        }
    }
}

/// Answers whoever has asked, unless that was an earlier life of the host.
fn answer<T>(asker: Option<Sender<T>>, value: T) {
    if let Some(asker) = asker {
        asker.send(value);
    }
}
