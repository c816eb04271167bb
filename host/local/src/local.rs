//! A run: its types, its clock, and how its work gets done.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType, ModuleHash, Revision};
use granary_core::system::Effects;
use granary_grain::activation::Input;
use granary_grain::deployed::Deployed;
use granary_schema::compat::generations;
use granary_schema::description::Contract;

use crate::events::Event;
use crate::executor::Executor;
use crate::faults::Fail;
use crate::jobs::Guests;
use crate::options::Options;
use crate::program::{Instance, Program};
use crate::world::{Background, Job, Shared, World};

/// Rounds of new work after which grains are taken to keep each other busy for ever.
const ROUNDS: usize = 100_000;
/// Deliveries that a seed lets run at a time.
const AT_ONCE: u64 = 4;

/// Grains in memory and in virtual time. A clone is another handle to the same ones.
#[derive(Clone)]
pub struct Local {
    pub(crate) shared: Shared,
    guests: Rc<Guests>,
    executor: Rc<Executor<GrainName>>,
}

impl Local {
    /// A run without types.
    pub fn new(options: Options) -> Local {
        let shared = Shared::new(options);
        Local {
            guests: Rc::new(Guests::new(shared.clone())),
            executor: Rc::default(),
            shared,
        }
    }

    /// Makes a program the current revision of a type. Each grain is upgraded before its next turn, unless `module` is
    /// that of its revision.
    pub fn deploy(
        &self,
        kind: &GrainType,
        module: ModuleHash,
        contract: Contract,
        program: Rc<dyn Program>,
    ) -> Revision {
        let mut world = self.shared.lock();
        let revision = Revision(world.types.get(kind).map_or(0, Vec::len) as u32 + 1);
        // There is no sample, so an undeclared change shows as it does on a host whose sample has missed it.
        let next = |old: Arc<Deployed>| generations::next(&old.contract, &contract, &BTreeSet::new(), revision.0);
        let generations = world.current(kind).map(next).unwrap_or_default();
        let contract = contract.with_generations(generations);
        let deployed = Arc::new(Deployed {
            kind: kind.clone(),
            revision,
            module,
            at_ms: world.wall_ms,
            contract: Arc::new(contract),
            imports_effects: true,
            is_tombstone: false,
        });
        (self.guests.programs.borrow_mut()).insert((kind.clone(), deployed.revision), program);
        world.tables.deploy(&deployed);
        let mut held = Vec::new();
        for (_, slot) in world.grains.iter_mut().filter(|(grain, _)| grain.kind == *kind) {
            slot.obstacle = None;
            held.append(&mut slot.held);
        }
        for (sender, shipment) in held {
            world.later(&sender, 0, Background::Ship(shipment));
        }
        world.types.entry(kind.clone()).or_default().push(deployed.clone());
        deployed.revision
    }

    /// A type's current revision.
    pub fn current(&self, kind: &GrainType) -> Result<Arc<Deployed>, CallFailure> {
        self.shared.lock().current(kind)
    }

    /// The grains of a type that have a memory or an activation.
    pub fn grains(&self, kind: &GrainType) -> Vec<GrainName> {
        let world = self.shared.lock();
        let known = (world.grains.iter()).filter(|(_, slot)| slot.stored.revision.is_some() || slot.running.is_some());
        known
            .map(|(grain, _)| grain)
            .filter(|it| it.kind == *kind)
            .cloned()
            .collect()
    }

    /// Whether a grain has a committed memory.
    pub fn exists(&self, grain: &GrainName) -> bool {
        let world = self.shared.lock();
        world.grains.get(grain).is_some_and(|it| it.stored.revision.is_some())
    }

    /// A grain's committed messages, schedules, tasks and other effects.
    pub fn effects(&self, grain: &GrainName) -> Option<Arc<Effects>> {
        self.shared.lock().grains.get(grain)?.stored.system.effects.clone()
    }

    /// Shows `look` a grain's instance, if it has a memory or is active. `look` may use the run.
    pub fn with_instance<T>(
        &self,
        grain: &GrainName,
        look: impl FnOnce(&dyn Instance) -> T,
    ) -> Result<Option<T>, CallFailure> {
        let (revision, lsn) = {
            let mut world = self.shared.lock();
            let (lsn, slot) = (world.lsn, world.slot(grain));
            (
                slot.stored.revision.or(slot.running.as_ref().map(|it| it.revision)),
                lsn,
            )
        };
        let Some(revision) = revision else { return Ok(None) };
        let instance = self.guests.take_instance(grain, revision)?;
        let seen = look(&*instance);
        if self.shared.lock().lsn == lsn {
            self.guests.put_back(grain, instance);
        }
        Ok(Some(seen))
    }

    /// Makes the grain's next call or delivery fail.
    pub fn fail_next(&self, grain: &GrainName, fail: Fail) {
        self.shared.lock().faults.next.insert(grain.clone(), fail);
    }

    /// Ends all activations, as if every host had crashed between two turns.
    pub fn crash(&self) {
        self.block_on(|shared| async move {
            let mut world = shared.lock();
            let active = world.grains.iter().filter(|(_, slot)| slot.activation.is_some());
            for grain in Vec::from_iter(active.map(|(grain, _)| grain.clone())) {
                world.crash(&grain);
            }
        });
    }

    /// Makes the next lookup of a type's rows find too few replicas.
    pub fn fail_next_lookup(&self, kind: &GrainType) {
        self.shared.lock().tables.fail_next_lookup(kind);
    }

    /// From now on, each step of a task first runs on a host that crashes before the commit, if its program
    /// [can undo steps](Program::can_undo_steps).
    pub fn crash_at_every_step(&self) {
        self.shared.lock().faults.crashes_at_steps = true;
    }

    /// A number below `limit`, by the seed.
    pub fn choose(&self, limit: u64) -> u64 {
        self.shared.lock().rng.below(limit)
    }

    /// Whether the seed wants a fault that only the caller can bring about, such as sending an HTTP request twice. If so,
    /// the history says `what` has happened to the grain.
    pub fn strikes(&self, grain: &GrainName, what: &str) -> bool {
        let mut world = self.shared.lock();
        let strikes = world.strikes();
        if strikes {
            world.note(grain, Event::Fault(what));
        }
        strikes
    }

    /// The last turns and faults, one on each line.
    pub fn history(&self) -> String {
        self.shared.lock().history.to_string()
    }

    /// Runs all messages, schedules, callbacks and steps that are due, and all that they cause. Only crashes move the clock.
    ///
    /// # Panics
    ///
    /// If the grains never stop making new work.
    pub fn settle(&self) {
        self.shared.lock().faults.renew();
        let mut rounds = 0;
        while let Some(has_woken) = self.round() {
            // Working off a long queue is not a loop.
            rounds += usize::from(std::mem::take(&mut self.shared.lock().has_sent) || has_woken);
            assert!(
                rounds < ROUNDS,
                "messages are still pending after {ROUNDS} rounds of delivery: check for grains that send in a loop, and for \
                 tasks that loop without a sleep"
            );
        }
    }

    /// Runs work that is due now, but not what that causes. Returns whether there was any.
    pub fn run_due(&self) -> bool {
        self.round().is_some()
    }

    /// Returns whether it has woken a grain, or `None` if nothing is due.
    fn round(&self) -> Option<bool> {
        let round = Some(self.shared.lock().next_round()).filter(|round| !round.is_empty())?;
        let mut has_woken = false;
        for entries in round {
            for (grain, work) in Vec::from_iter(entries.iter().filter_map(|entry| self.shared.lock().take(*entry))) {
                has_woken |= matches!(work, Background::Wake);
                let shared = self.shared.clone();
                self.spawn(None, async move { shared.work(grain, work).await });
            }
            self.run_all();
        }
        Some(has_woken)
    }

    /// Runs a future, and all turns that it causes.
    pub(crate) fn block_on<T: 'static, F: Future<Output = T> + 'static>(&self, work: impl FnOnce(Shared) -> F) -> T {
        assert!(self.executor.is_idle(), "a test cannot use its host during a turn");
        self.shared.lock().faults.renew();
        let (result, work) = (Rc::new(RefCell::new(None)), work(self.shared.clone()));
        let slot = result.clone();
        self.spawn(None, async move { *slot.borrow_mut() = Some(work.await) });
        self.run_all();
        result.take().expect("all tasks have ended")
    }

    fn spawn(&self, grain: Option<GrainName>, future: impl Future<Output = ()> + 'static) {
        let number = self.shared.lock().next_number();
        self.executor.spawn(number, grain, Box::pin(future));
    }

    /// Runs until no task is left, and no grain is held.
    fn run_all(&self) {
        loop {
            self.start_jobs();
            let choose = |count| {
                let mut world = self.shared.lock();
                if world.is_seeded {
                    world.rng.below(count as u64) as usize
                } else {
                    0
                }
            };
            if self.executor.poll_one(choose) {
                continue;
            }
            let mut world = self.shared.lock();
            let alarm = world.alarms.iter().map(|(grain, at)| (*at, grain.clone())).min();
            let timer = world.timers.first_key_value().map(|((at, _), _)| *at);
            if let Some((at, grain)) = alarm.filter(|(at, _)| timer.is_none_or(|timer| *at <= timer)) {
                world.time = world.time.max(at);
                world.step(&grain, Input::Wake);
                continue;
            }
            if self.executor.is_idle() {
                return;
            }
            let ((at, _), waker) = world
                .timers
                .pop_first()
                .expect("a call that would close a cycle is refused");
            world.time = world.time.max(at);
            waker.wake();
        }
    }

    fn start_jobs(&self) {
        loop {
            let Some((grain, job)) = self.shared.lock().jobs.pop_front() else {
                return;
            };
            let (guests, owner) = (self.guests.clone(), Some(grain.clone()));
            match job {
                Job::Load => guests.load(&grain),
                Job::Run(request) if request.is_for_memory() => {
                    self.spawn(owner, async move { guests.replace(&grain, request).await });
                }
                Job::Run(request) => self.spawn(owner, async move { guests.turn(&grain, request).await }),
                Job::RunAlone(request) => self.spawn(owner, async move { guests.turn_alone(&grain, request).await }),
                Job::Upgrade => self.spawn(owner, async move { guests.upgrade(&grain).await }),
                Job::Send(outgoing) => self.spawn(owner, async move { guests.send(&grain, outgoing).await }),
                Job::Abort => self.executor.abort(&grain),
            }
        }
    }
}

impl World {
    /// The entries that are due, in groups that run concurrently. With a seed they are a random part of those, so that later
    /// ones can overtake the rest.
    fn next_round(&mut self) -> Vec<Vec<(u64, u64)>> {
        let mut due = Vec::from_iter(
            self.background
                .range(..=(self.wall_ms, u64::MAX))
                .map(|(entry, _)| *entry),
        );
        if !self.is_seeded || due.is_empty() {
            return due.into_iter().map(|entry| vec![entry]).collect();
        }
        self.shuffle(&mut due);
        due.truncate(1 + self.rng.below(due.len() as u64) as usize);
        let size = 1 + self.rng.below(AT_ONCE) as usize;
        due.chunks(size).map(<[_]>::to_vec).collect()
    }

    /// An entry's work, unless an earlier turn has moved or removed it.
    fn take(&mut self, entry: (u64, u64)) -> Option<(GrainName, Background)> {
        let (grain, work) = self.background.remove(&entry)?;
        self.slot(&grain).wake.take_if(|wake| *wake == entry);
        Some((grain, work))
    }
}

impl std::fmt::Debug for Local {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Local").finish_non_exhaustive()
    }
}
