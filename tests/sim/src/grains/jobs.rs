//! Loads grains, runs their turns and upgrades them.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::commit::{Commit, CommitChange, NOTHING};
use granary_core::id::{GrainName, Lsn};
use granary_core::message::{MemoryWork, Request, Token, Work};
use granary_core::system::{BlobSet, Encoding};
use granary_grain::activation::{Input, Loaded, Output, UpgradeEnd, Upgraded};
use granary_grain::deployed::Deployed;
use granary_grain::environment::{Environment, Obstacle};
use granary_grain::rows::ahead;
use granary_grain::rows::evaluation::of_new_memory;
use granary_grain::transactions::messages::TransactionMessage;
use granary_grain::turn::{self, TurnEnd};
use granary_grain::upgrades::{self, UpgradePlan};
use granary_protocol::cluster::{self, Opened};

use super::World;
use super::activations::Image;
use super::channel::channel;
use super::environment::Surroundings;
use super::guests::{Instance, Memory, files_of};
use super::live_host::LiveHost;
use super::releases::Release;

/// How long replicas have to promise.
const PROMISE_MS: u64 = 4000;

impl LiveHost {
    /// Carries out an activation's order that takes time, and answers it.
    pub(super) async fn work(self, number: usize, order: Output) {
        let input = match order {
            Output::Load => self.load(number).await.map_or_else(Input::LoadFailed, Input::Loaded),
            Output::Run(ref request) if let Work::Memory(work) = &request.work => {
                Input::Upgraded(self.sim.lock().replace(number, work))
            }
            Output::Run(request) => self.turn(number, request).await,
            Output::Upgrade => Input::Upgraded(self.upgrade(number).await),
            other => unreachable!("{other:?} is no job"),
        };
        let (mut world, has_failed) = (self.sim.lock(), matches!(input, Input::LoadFailed(_)));
        world.step(number, input);
        let active = &mut world.actives[number];
        (active.jobs, active.has_admitted_row) = (active.jobs - 1, false);
        if has_failed && active.running.is_none() {
            world.step(number, Input::Evict);
        }
    }

    /// Sends a message of the commit protocol.
    pub(super) async fn send(self, number: usize, message: TransactionMessage) {
        let (sim, name) = (self.sim.clone(), self.sim.lock().actives[number].name.clone());
        if let Some(event) = message
            .send(&Surroundings {
                host: self,
                number,
                name,
            })
            .await
        {
            sim.lock().step(number, Input::Transaction(event));
        }
    }

    async fn load(&self, number: usize) -> Result<Loaded, CallFailure> {
        let name = self.sim.lock().actives[number].name.clone();
        if self.sim.lock().actives[number].ballot.is_none() {
            self.open(number, &name).await?;
        }
        let last = self.sim.lock().actives[number].last.clone();
        let held = self.sim.with(|world| {
            let changes = world.actives[number].machine.held_changes()?;
            Some((world.running(number).revision, Memory::of(&changes)))
        });
        let (revision, memory) = held.or_else(|| last.memory.clone()).unzip();
        let has_intent = last.system.effects.as_ref().is_some_and(|it| it.intent.is_some());
        let revision = revision
            .or(has_intent.then_some(last.revision))
            .map(|it| u64::from(it.0));
        self.catch_up(revision.unwrap_or(0)).await?;
        let mut world = self.sim.lock();
        let running = match revision {
            Some(version) => world.releases.deployed(&name.kind, version),
            None => world.current(self.at, &name.kind)?,
        };
        world.actives[number].running = Some(running.clone());
        world.actives[number].instance = Some(memory.unwrap_or_default());
        Ok(Loaded {
            seq: last.seq,
            exists: last.memory.is_some(),
            lsn: Lsn(last.seq.0),
            revision: running.revision,
            durability: running.contract.durability,
            window: running.contract.window,
            system: last.system,
            seed: world.whole.dice.roll(),
            nonce: world.whole.dice.roll(),
            shown: None,
        })
    }

    /// Gets the replicas' promise, and the state that they have.
    async fn open(&self, number: usize, name: &GrainName) -> Result<(), CallFailure> {
        let ((sender, opened), grain) = (channel(), name.id());
        let floor = self.sim.with(|world| {
            world.actives[number].opening = Some(sender);
            let (token, name) = (Token(number as u64), name.clone());
            let may_speculate = world.actives[number].machine.may_speculate();
            world.whole.step(
                self.at,
                cluster::Input::Open {
                    token,
                    name,
                    may_speculate,
                },
            );
            world.whole.history.floor(grain)
        });
        let opened = self.sim.until(self.sim.in_ms(PROMISE_MS), opened).await.flatten();
        let opened = opened.ok_or_else(|| CallFailure::before(Code::NoQuorum, "too few replicas have promised"))?;
        let opened = opened.map_err(|_| CallFailure::moved())?;
        let mut world = self.sim.lock();
        let last = world.image(self.at, name, &opened).ok_or_else(CallFailure::moved)?;
        let moment = world.whole.history.moment(grain, last.hash);
        if opened.is_speculative {
            world.whole.coverage.count("activation", "speculative");
        } else {
            let knows = world.whole.history.knows(grain, moment, floor);
            world.check(knows);
            world.chosen(grain, moment);
        }
        world.whole.coverage.count("activation", "opened");
        world.note(|| format!("host {} activates {name} at commit {}", self.at, last.seq.0));
        let active = &mut world.actives[number];
        (active.ballot, active.committed, active.last) = (Some(opened.ballot), last.seq, last);
        Ok(())
    }

    fn instance(&self, number: usize, running: &Deployed) -> (Arc<dyn Environment>, Instance) {
        let world = self.sim.lock();
        let active = &world.actives[number];
        let memory = active.instance.clone().expect("a job has an instance");
        let release = world.releases.release(running.revision.0.into());
        let env = Surroundings {
            host: self.clone(),
            number,
            name: active.name.clone(),
        };
        (
            Arc::new(env),
            Instance::new(self.sim.clone(), active.name.clone(), release, memory),
        )
    }

    async fn turn(&self, number: usize, request: Box<Request>) -> Input {
        let (running, start) = self
            .sim
            .with(|world| (world.running(number), world.actives[number].machine.start_of_turn()));
        let (env, mut guest) = self.instance(number, &running);
        guest.surroundings = Some((env.clone(), running.clone()));
        let ended = match env.admit_commit() {
            Ok(()) => turn::run(&env, &running, &mut guest, start, request).await,
            Err(failure) => start.end(TurnEnd::Refused(failure)),
        };
        let mut world = self.sim.lock();
        if let TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) = &ended.end {
            world.whole.coverage.count("undone", failure.code.as_str());
            world.note(|| format!("host {} undoes a turn of {}: {failure}", self.at, env.name()));
        }
        let active = &mut world.actives[number];
        if guest.has_changes {
            active.journal = guest.memory.account.take_events();
        }
        active.instance = Some(guest.memory.clone());
        active.staged = Some((guest.memory, guest.events));
        active.machine.end_of_turn(ended)
    }

    async fn upgrade(&self, number: usize) -> UpgradeEnd {
        let (from, to, plan, needs_row) = self.sim.with(|world| {
            let from = world.running(number);
            let to = world
                .current(self.at, &from.kind)
                .expect("the host has a revision to upgrade to");
            let since = from.revision.0 as usize..to.revision.0 as usize;
            let since = world.releases.agreed.get(since).unwrap_or_default();
            let plan = upgrades::plan(
                &world.actives[number].machine,
                &from,
                &to,
                since.contains(&Release::AfterDeletion),
            );
            let needs_row = plan.needs_row(&world.actives[number].machine, &from, &to);
            (from, to, plan, needs_row)
        });
        if needs_row {
            self.stage_row_ahead(number, &from, &to).await;
        }
        let end = match plan {
            UpgradePlan::Delete => UpgradeEnd::TypeDeleted,
            UpgradePlan::HoldBack(failure) => UpgradeEnd::HeldBack(failure),
            UpgradePlan::Renumber | UpgradePlan::Restart => UpgradeEnd::Unwritten(Upgraded::to(&to)),
            UpgradePlan::Convert => match self.convert(number, &to).await {
                Ok(()) => upgrades::converted(&from, &to),
                Err(failure) if failure.code.is_retryable() => UpgradeEnd::Postponed {
                    failure,
                    has_instance: false,
                },
                Err(failure) => UpgradeEnd::Failed(failure),
            },
        };
        let mut world = self.sim.lock();
        let active = &mut world.actives[number];
        let outcome;
        (outcome, active.obstacle) = match &end {
            UpgradeEnd::HeldBack(failure) => ("held back", Some(Obstacle::HeldBack(failure.detail.clone()))),
            UpgradeEnd::Failed(failure) => ("failed", Some(Obstacle::Failed(failure.detail.clone()))),
            UpgradeEnd::Postponed { .. } => ("postponed", None),
            UpgradeEnd::TypeDeleted => {
                active.is_type_deleted = true;
                ("type deleted", None)
            }
            _ => {
                active.running = Some(to);
                ("done", None)
            }
        };
        world.whole.coverage.count("upgrade", outcome);
        end
    }

    /// After a failure, the next pass over the rows tries again.
    async fn stage_row_ahead(&self, number: usize, from: &Deployed, to: &Deployed) {
        let (env, mut copy) = self.instance(number, to);
        let row = async {
            env.admit_commit()?;
            ahead::admit(&env, to, ahead::of_copy(&env, (from, to), &mut copy).await?).await
        };
        match row.await {
            Ok(row) => {
                self.sim.count("row", "lone");
                let machine = &mut self.sim.lock().actives[number].machine;
                row.into_iter().for_each(|row| machine.stage_lone_row(row));
            }
            Err(failure) => self
                .sim
                .lock()
                .note(|| format!("{} gets no row ahead: {failure}", env.name())),
        }
    }

    /// Stages the state under the new code, with its row.
    async fn convert(&self, number: usize, to: &Deployed) -> Result<(), CallFailure> {
        let (env, mut guest) = self.instance(number, to);
        let percent = self.sim.lock().conditions.postponed_percent;
        if self.sim.percent(percent) {
            return Err(CallFailure::before(Code::Overloaded, "there is no room for an upgrade"));
        }
        guest.memory.forget_tasks();
        let row = of_new_memory(&env, &to.contract, &mut guest, true).await?;
        let active = &mut self.sim.lock().actives[number];
        active.machine.stage_row(row);
        active.instance = Some(guest.memory.clone());
        active.staged = Some((guest.memory, Vec::new()));
        Ok(())
    }
}

impl World {
    fn running(&self, number: usize) -> Arc<Deployed> {
        self.actives[number]
            .running
            .clone()
            .expect("the grain was loaded before")
    }

    /// Stages the memory and the blobs of a folder, whose image is its list.
    fn replace(&mut self, number: usize, work: &MemoryWork) -> UpgradeEnd {
        let MemoryWork::Replace { image, .. } = work else {
            unreachable!("the oracle has the earlier states");
        };
        let (list, running) = (BlobSet::from_bytes(image).expect("an image"), self.running(number));
        let (active, mut memory) = (&mut self.actives[number], Memory::default());
        if let Err(failure) = active.machine.check_blobs(&list) {
            self.whole.coverage.count("blobs", "replacement refused");
            return UpgradeEnd::Unchanged(Err(failure));
        }
        active.machine.stage_blobs(&list);
        memory.files = files_of(&list);
        (active.instance, active.staged) = (Some(memory.clone()), Some((memory, Vec::new())));
        UpgradeEnd::Replaced {
            upgraded: Upgraded::to(&running),
            switches_module: false,
        }
    }

    /// The state that an activation begins with, unless this host has lost it since the promise.
    fn image(&mut self, at: usize, name: &GrainName, opened: &Opened) -> Option<Image> {
        let (seq, hash) = opened
            .head
            .map_or((Default::default(), NOTHING), |head| (head.seq, head.hash));
        let mut image = Image {
            seq,
            hash,
            ..Image::default()
        };
        if opened.head.is_some_and(|head| !head.deleted) {
            let state = opened.state.clone().or_else(|| self.whole.disk(at).state(name));
            let state = state.filter(|state| state.hash == hash)?;
            let copy = Commit::decode(state.body.as_bytes()).expect("replicas store what they have verified");
            let CommitChange::Whole { state: Some(delta), .. } = &copy.change else {
                unreachable!("a state is a copy");
            };
            image.memory = (!delta.is_vacancy()).then(|| (copy.revision, Memory::of(delta)));
            image.revision = copy.revision;
            image.system.apply(copy.system);
        }
        Some(image)
    }
}
