//! One grain in memory. Carries out its machine's orders: starts jobs, appends commits, gives
//! replies.
//!
//! State changes happen in [`Driver::step`], under one short lock; what takes time is a [`Job`] of the task that runs
//! while there are jobs. The instance belongs to that task while a job runs and rests in the state otherwise,
//! unless the grain is small enough for [`parking`].
//!
//! **Not here:** decisions. A condition on what a caller or a turn did belongs into the machine.

mod claims;
mod effects;
mod holds;
mod parking;
mod record;
mod replace;
mod state;
mod status;
mod tasks;
mod upgrading;

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use granary_base::boxed_in_place;
use granary_base::threads::{Background, run_until_promoted};
use granary_cluster::{ActivationEvent, ActivationListener};
use granary_core::api::{Code, Durability};
use granary_core::guest::LogLevel;
use granary_core::id::{Ballot, GrainId, GrainName, HostId, Lsn};
use granary_core::message::{Caller, Reply, Request, Token};
use granary_core::system::Held;
use granary_core::time::Time;
use granary_grain::activation::{Input, Now, Output};
use granary_grain::events::stream::Notice;
use granary_grain::messages::lanes::Shipment;
use granary_grain::messages::releases::Release;
use granary_grain::transactions::messages::TransactionMessage;

pub use self::record::Recorded;
use self::state::DriverState;
pub use self::status::{DriverStatus, GrainActivity};
use super::commit_path::LastCommit;
use super::commit_path::replicated::{ReplicaStatus, Replicas};
use super::grain::Grain;
use super::jobs::load::{Before, Restored, Unsaved, load};
use super::jobs::turn;
use super::release::AwaitsDurable;
use super::resident_instance::ResidentInstance;
use super::turn_history::Asked;
use super::work_meter::TurnTime;
use super::{Catalog, Parts, Waiter, cohort, work_meter};
use crate::modules::TypeRevisions;

/// The most outputs for which a thread keeps room.
const KEPT_OUTPUTS: usize = 64;

thread_local! {
    /// Room for a step's outputs. A call takes three steps, and each would allocate.
    static OUTPUTS: Cell<Vec<Output>> = const { Cell::new(Vec::new()) };
    /// Likewise for the answers that wait until the lock is free.
    static ANSWERS: Cell<Vec<(Waiter, Reply, Lsn)>> = const { Cell::new(Vec::new()) };
}

/// One grain in memory.
pub struct Driver {
    grain: Arc<Grain>,
    catalog: Weak<Catalog>,
    state: Mutex<DriverState>,
}

enum Job {
    Load,
    Run(Box<Request>),
    Upgrade,
}

impl Job {
    fn is_for_query(&self) -> bool {
        matches!(self, Job::Run(request) if request.caller == Caller::Query)
    }
}

/// Work that waits until the lock is free.
#[derive(Default)]
struct After {
    answers: Vec<(Waiter, Reply, Lsn)>,
    returned: Option<(Box<Request>, Waiter)>,
    dropped: Option<Box<ResidentInstance>>,
    shipments: Vec<Shipment>,
    releases: Vec<Release>,
    held: Vec<Held>,
    outgoing: Vec<TransactionMessage>,
    spawn: bool,
    gone: bool,
    register: Option<Lsn>,
    alarm: Option<Time>,
}

impl Driver {
    pub(super) fn new(
        name: (GrainName, GrainId),
        revisions: Arc<TypeRevisions>,
        catalog: Weak<Catalog>,
        parts: Arc<Parts>,
    ) -> Arc<Driver> {
        let durability = revisions.current().contract.durability;
        let state = DriverState::new(durability, parts.limits, parts.clock.time());
        Arc::new_cyclic(|driver: &Weak<Driver>| Driver {
            grain: Arc::new(Grain::new(name, revisions, parts, driver.clone())),
            catalog,
            state: Mutex::new(state),
        })
    }

    pub fn id(&self) -> GrainId {
        self.grain.id
    }

    pub fn name(&self) -> &GrainName {
        &self.grain.name
    }

    /// The revisions of the grain's type.
    pub fn revisions(&self) -> &Arc<TypeRevisions> {
        &self.grain.revisions
    }

    /// Takes a request, or gives it back when this activation has ended.
    pub(crate) fn arrive(self: &Arc<Self>, request: Box<Request>, waiter: Waiter) -> Option<(Box<Request>, Waiter)> {
        let waiter = self.admit_post(&request, waiter)?;
        let mut state = self.lock();
        state.waiters.insert(request.token, waiter);
        self.step(state, Input::Arrive(request))
    }

    /// Tells the machine that a request's caller has stopped waiting.
    pub(crate) fn withdraw(self: &Arc<Self>, token: Token) {
        self.step(self.lock(), Input::Withdraw(token));
    }

    /// Fails a request that is part of a circle of calls, if it hasn't begun.
    pub(crate) fn cancel(self: &Arc<Self>, token: Token) {
        self.step(self.lock(), Input::Cancel(token));
    }

    /// Ends the activation if the grain is idle.
    pub fn evict(self: &Arc<Self>) {
        let state = self.lock();
        if state.outgoing == 0 {
            self.step(state, Input::Evict);
        }
    }

    /// Ends the activation once its running work is done. The next one begins on the host `to`, or wherever the grain
    /// is called next.
    pub fn depart(self: &Arc<Self>, to: Option<HostId>) {
        self.grain.commits.leave_for(to);
        self.step(self.lock(), Input::Depart);
    }

    /// Waits until an activation that departs has left memory. At once on a host alone, where none departs.
    pub async fn gone(&self) {
        if let Some(replicas) = self.replicas() {
            replicas.gone().await;
        }
    }

    /// Tells those who look at the grain what happened to it.
    pub fn note(&self, message: String) {
        self.grain.note(LogLevel::Info, message);
    }

    /// The activation's ballot, once the grain has been loaded.
    pub fn ballot(&self) -> Option<Ballot> {
        self.lock().ballot()
    }

    /// Whether a transaction holds the grain as a participant.
    pub fn is_held(&self) -> bool {
        self.lock().machine.holder().is_some()
    }

    /// Whether the grain has state, and that state is in memory.
    pub fn has_state(&self) -> bool {
        let state = self.lock();
        state.commit_context.is_some() && state.machine.exists()
    }

    /// Whether the grain has state that needn't be anywhere but in memory yet.
    pub(crate) fn replies_early(&self) -> bool {
        let state = self.lock();
        state.machine.exists() && state.machine.durability() != Durability::Committed
    }

    /// Whether the grain commits only when it leaves memory.
    pub(crate) fn is_volatile(&self) -> bool {
        self.lock().machine.durability() == Durability::Volatile
    }

    /// Whether the activation has its replicas' promise, as far as it knows, or is about to get it.
    pub(crate) fn is_serving(&self) -> bool {
        let state = self.lock();
        (state.commit_context.is_some() || state.is_running) && !self.is_over()
    }

    fn replicas(&self) -> Option<&Replicas> {
        self.grain.commits.replicas()
    }

    /// Whether another activation has taken the grain over.
    fn is_over(&self) -> bool {
        self.replicas()
            .map(Replicas::status)
            .is_some_and(|ReplicaStatus { is_over, .. }| is_over)
    }

    fn unused_ms(&self, state: &DriverState) -> u64 {
        self.grain.parts.clock.time().nanos_since(state.machine.last_used()) / 1_000_000
    }

    fn now(&self) -> Now {
        let Grain {
            parts,
            commits,
            revisions,
            ..
        } = &*self.grain;
        let (durable, is_speculative) = commits.progress(parts);
        Now {
            time: parts.clock.time(),
            wall_ms: granary_base::clock::wall_millis(),
            durable,
            target: revisions.revision(),
            is_speculative,
        }
    }

    fn lock(&self) -> MutexGuard<'_, DriverState> {
        self.state.lock().expect("a step doesn't panic")
    }

    /// Gives `input` to the machine and carries out its orders.
    fn step(self: &Arc<Self>, mut state: MutexGuard<'_, DriverState>, input: Input) -> Option<(Box<Request>, Waiter)> {
        if state.is_handed_over {
            return None;
        }
        let (mut after, mut out, now) = (After::default(), OUTPUTS.take(), self.now());
        state.machine.handle(now, input, &mut out);
        let mut at = 0;
        while at < out.len() {
            // An order to commit is answered at once; orders that follow from the answer come last.
            let output = std::mem::replace(&mut out[at], Output::Drop);
            self.output(&mut state, (now, output), &mut out, &mut after);
            at += 1;
        }
        if out.capacity() <= KEPT_OUTPUTS {
            out.clear();
            OUTPUTS.set(out);
        }
        state.observe_holder(&self.grain);
        if let Some(place) = state.machine.waits_for()
            && state.registered.is_none()
        {
            state.registered = Some(place);
            after.register = Some(place);
        }
        if let Some(at) = state.machine.deadline()
            && state.alarm.is_none_or(|alarm| at < alarm)
        {
            if state.machine.rests_until() == Some(at) {
                self.grain.parts.metrics.backoffs.inc();
            }
            state.alarm = Some(at);
            after.alarm = Some(at);
        }
        if state.job.is_some() && !state.is_running {
            state.is_running = true;
            after.spawn = true;
        }
        drop(state);
        self.settle(&mut after)
    }

    fn output(&self, state: &mut DriverState, (now, output): (Now, Output), out: &mut Vec<Output>, after: &mut After) {
        match output {
            Output::Load => state.job = Some(Job::Load),
            Output::Run(request) => state.job = Some(Job::Run(request)),
            Output::Upgrade => state.job = Some(Job::Upgrade),
            Output::Commit(order) => {
                let appended = state.commit(&self.grain, order);
                let durable = self.grain.commits.durable(&self.grain.parts);
                state.machine.handle(Now { durable, ..now }, appended, out);
            }
            Output::Send(shipment) => after.shipments.push(shipment),
            Output::Release(release) => after.releases.push(release),
            Output::Held(held) => after.held.push(held),
            Output::Publish(publication) => self.grain.notify(&Notice::Published(publication)),
            Output::Apply(delta) => state.changes = Some(delta),
            Output::Transaction(outgoing) => {
                state.outgoing += 1;
                after.outgoing.push(outgoing);
            }
            Output::Verify => self.replicas().into_iter().for_each(Replicas::verify),
            Output::Keep => state.keep_changes(&self.grain),
            Output::Answer { token, reply, horizon } => {
                if let Err(failure) = &reply.result
                    && failure.code.status() == 500
                {
                    state.last_error = Some(failure.to_string());
                }
                if let Some(waiter) = state.waiters.remove(token) {
                    if after.answers.is_empty() {
                        after.answers = ANSWERS.take();
                    }
                    after.answers.push((waiter, reply, horizon));
                }
            }
            Output::Drop => {
                (state.memory_bytes, state.parked, state.seat) = (0, None, None);
                after.dropped = state.resident.take().or(after.dropped.take());
            }
            Output::Return(request) => {
                after.returned = state.waiters.remove(request.token).map(|waiter| (request, waiter));
            }
            Output::Gone => {
                state.end(&self.grain);
                if self.is_over() {
                    // The grain is on another host now, which tries the upgrade for itself.
                    self.revisions().failed_upgrades().forget(self.grain.id);
                    self.revisions().held_back().forget(self.grain.id);
                }
                after.gone = true;
            }
        }
    }

    /// Does the work that has waited until the lock is free.
    fn settle(self: &Arc<Self>, after: &mut After) -> Option<(Box<Request>, Waiter)> {
        let Grain { parts, commits, .. } = &*self.grain;
        for (waiter, reply, horizon) in after.answers.drain(..) {
            waiter.answer(reply, horizon);
        }
        if (1..=KEPT_OUTPUTS).contains(&after.answers.capacity()) {
            ANSWERS.set(std::mem::take(&mut after.answers));
        }
        after.dropped = None;
        after.shipments.drain(..).for_each(|shipment| self.ship(shipment));
        for outgoing in after.outgoing.drain(..) {
            let driver = self.clone();
            parts.runtime.spawn(async move {
                let event = outgoing.send(&*driver.grain).await;
                let mut state = driver.lock();
                state.outgoing -= 1;
                if let Some(event) = event {
                    driver.step(state, Input::Transaction(event));
                }
            });
        }
        for release in after.releases.drain(..) {
            let Some(router) = parts.call_router() else { break };
            router.release(self.name(), release);
        }
        for held in after.held.drain(..) {
            let Some(router) = parts.call_router() else { break };
            router.check_held(self.name(), held);
        }
        if let Some(place) = after.register {
            commits.notify(parts, place, self.clone());
        }
        if after.gone {
            if let Some(catalog) = self.catalog.upgrade() {
                catalog.remove(self);
            }
            if let Some(replicas) = self.replicas() {
                replicas.set_gone();
            }
        }
        if let Some(at) = after.alarm {
            parts.runtime.spawn(self.clone().wake(at));
        }
        if after.spawn {
            let work = self.clone().work();
            if Background::is_current_thread() {
                let driver = self.clone();
                let is_wanted = move || driver.lock().has_calls();
                tokio::spawn(run_until_promoted(work, is_wanted, parts.runtime.clone()));
            } else {
                tokio::spawn(work);
            }
        }
        after.returned.take()
    }

    /// Wakes the machine at its deadline.
    async fn wake(self: Arc<Self>, at: Time) {
        tokio::time::sleep(Duration::from_nanos(at.nanos_since(self.grain.parts.clock.time()))).await;
        let mut state = self.lock();
        state.alarm.take_if(|alarm| *alarm == at);
        self.step(state, Input::Wake);
    }

    /// The grain's task.
    async fn work(self: Arc<Self>) {
        cohort::join().await;
        // Boxed after the wait: the turns of a cohort then reuse one allocation, which stays in the CPU cache.
        boxed_in_place(|| self.do_jobs()).await;
    }

    /// Does jobs until there are none.
    async fn do_jobs(self: &Arc<Self>) {
        loop {
            match self.next_job().await {
                None => return,
                // Boxed: nearly every turn has a task of its own, which would have room for these.
                Some(Job::Load) => boxed_in_place(|| self.load()).await,
                Some(Job::Upgrade) => Box::pin(self.upgrade()).await,
                Some(Job::Run(request)) if request.is_for_memory() => Box::pin(self.memory_work(request)).await,
                Some(Job::Run(request)) => self.turn(request).await,
            }
            self.grain.has_admitted_row.store(false, Ordering::Release);
            if Background::is_current_thread() {
                // The next job may be a call's.
                tokio::task::yield_now().await;
            }
            // A grain with a full mailbox must not keep its thread from the others.
            tokio::task::consume_budget().await;
        }
    }

    async fn load(self: &Arc<Self>) {
        let result = load(&self.grain, self).await;
        let result = result.and_then(|restored| self.take_seat().map(|()| restored));
        let mut state = self.lock();
        match result {
            Ok(restored) => {
                let Restored {
                    resident,
                    loaded,
                    commit_context,
                } = restored;
                state.put_back(Box::new(resident));
                state.start_from(&self.grain, commit_context, loaded.seq);
                self.step(state, Input::Loaded(loaded));
            }
            Err(failure) => {
                let is_passing = matches!(failure.code, Code::Overloaded | Code::Moved | Code::NoQuorum);
                let is_new = state.commit_context.is_none() && is_passing;
                self.step(state, Input::LoadFailed(failure));
                if is_new {
                    // This activation knows nothing that would be worth a place in the catalog. Refused calls to many
                    // keys must not fill it.
                    self.evict();
                }
            }
        }
    }

    async fn turn(self: &Arc<Self>, request: Box<Request>) {
        let (resident, start) = {
            let mut state = self.lock();
            state.observe_turn_start(&self.grain, &request);
            (state.resident.take(), state.machine.start_of_turn())
        };
        let mut resident = resident.expect("a turn runs on an instance that was loaded");
        let asked = Asked::of(&request);
        let (mut changes, mut time) = (None, TurnTime::default());
        let ended = {
            let turn = pin!(turn::run(&self.grain, &mut resident, start, request, &mut changes));
            work_meter::measure(turn, &mut time).await
        };
        let now = self.grain.parts.clock.time();
        let mut state = self.lock();
        state.work.count(now, time.running_nanos);
        if let Some(asked) = asked.filter(|_| !ended.is_aborted_run()) {
            state.history.note(now, asked, time.whole, &ended.end);
        }
        state.put_back(resident);
        state.changes = changes;
        state.observe_turn_end();
        let input = state.machine.end_of_turn(ended);
        self.step(state, input);
    }
}

impl Before for Driver {
    fn last_commit(&self) -> Option<LastCommit> {
        self.lock().last_commit()
    }

    fn unsaved(&self) -> Option<Unsaved> {
        self.lock().unsaved()
    }

    fn may_speculate(&self) -> bool {
        self.lock().machine.may_speculate()
    }
}

impl AwaitsDurable for Driver {
    fn on_durable(self: Arc<Self>) {
        let mut state = self.lock();
        state.registered = None;
        self.step(state, Input::Durable);
    }
}

impl ActivationListener for Driver {
    fn on_event(self: Arc<Self>, event: ActivationEvent) {
        if let Some(replicas) = self.replicas() {
            replicas.on_event(event);
        }
        match event {
            ActivationEvent::Committed(_) => drop(self.step(self.lock(), Input::Durable)),
            ActivationEvent::Over => {
                tracing::debug!(grain = %self.name(), "activation ended");
                drop(self.step(self.lock(), Input::Oust));
            }
            ActivationEvent::Aborted => {
                self.grain.parts.metrics.aborted_speculations.inc();
                drop(self.step(self.lock(), Input::Abort));
            }
            ActivationEvent::Rejected => self.depart(None),
            ActivationEvent::Isolated | ActivationEvent::Reachable => {}
        }
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Driver({})", self.grain.name)
    }
}
