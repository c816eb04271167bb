//! Feeds a host's activations, and carries out their orders.

use std::sync::Arc;
use std::task::Waker;

use granary_core::api::Durability;
use granary_core::commit::{Commit, CommitChange, Delta, NOTHING};
use granary_core::id::{Ballot, GrainName, HostId, Lsn, Revision, Seq};
use granary_core::message::Request;
use granary_core::system::{BlobSet, SystemState};
use granary_core::time::Time;
use granary_grain::activation::{Activation, CommitOrder, Input, Limits, Makes, Now, Output};
use granary_grain::deployed::Deployed;
use granary_grain::environment::Obstacle;
use granary_protocol::cluster::{self, ActivationEvent, OpenError, Opened, new_row_version};
use granary_protocol::replication::messages::{CommitHash, Payload, Proposal};

use super::World;
use super::channel::Sender;
use super::guests::{Memory, files_of};
use super::oracle::Event;

/// An activation with all that its driver keeps.
pub(super) struct Active {
    pub(super) at: usize,
    pub(super) name: GrainName,
    pub(super) machine: Activation,
    pub(super) opening: Option<Sender<Result<Opened, OpenError>>>,
    /// Set once the replicas have promised.
    pub(super) ballot: Option<Ballot>,
    /// The revision of its instance.
    pub(super) running: Option<Arc<Deployed>>,
    pub(super) last: Image,
    /// The hashes of its commits that no quorum is known to have.
    in_flight: Vec<(Seq, CommitHash)>,
    /// What the job that has just ended leaves for its commit.
    pub(super) staged: Option<(Memory, Vec<Event>)>,
    /// The memory of its instance. It keeps the changes of an undone turn until the activation drops it.
    pub(super) instance: Option<Memory>,
    /// What transactions have done in the changes that the next commit takes, even if that deletes the grain.
    pub(super) journal: Vec<Event>,
    /// Set if the next deletion is that of the grain's type.
    pub(super) is_type_deleted: bool,
    pub(super) committed: Seq,
    pub(super) obstacle: Option<Obstacle>,
    pub(super) has_admitted_row: bool,
    pub(super) jobs: usize,
    pub(super) is_isolated: bool,
    pub(super) is_speculative: bool,
    /// Whether another activation has taken over, or this one has left memory.
    pub(super) has_ended: bool,
    pub(super) migration_target: Option<HostId>,
    /// The turns that wait for a commit.
    pub(super) waiting: Vec<Waker>,
    alarm: Option<Time>,
}

/// A grain after a commit.
#[derive(Clone, Default)]
pub(super) struct Image {
    pub(super) seq: Seq,
    pub(super) hash: CommitHash,
    pub(super) memory: Option<(Revision, Memory)>,
    /// That of the commit, which an intent's memory belongs to.
    pub(super) revision: Revision,
    pub(super) system: SystemState,
}

impl World {
    /// Puts a request into its grain's mailbox. Returns the activation.
    pub(super) fn deliver(&mut self, at: usize, name: &GrainName, request: Request) -> usize {
        let found = self.process(at).catalog.get(&name.id()).copied();
        let number = found
            .filter(|it| !self.actives[*it].has_ended)
            .unwrap_or_else(|| self.activate(at, name));
        self.step(number, Input::Arrive(Box::new(request)));
        number
    }

    fn activate(&mut self, at: usize, name: &GrainName) -> usize {
        let number = self.actives.len();
        self.actives.push(Active {
            at,
            name: name.clone(),
            machine: Activation::new(Durability::Committed, Limits::default()),
            opening: None,
            ballot: None,
            running: None,
            last: Image {
                hash: NOTHING,
                ..Image::default()
            },
            in_flight: Vec::new(),
            staged: None,
            instance: None,
            journal: Vec::new(),
            is_type_deleted: false,
            committed: Seq(0),
            obstacle: None,
            has_admitted_row: false,
            jobs: 0,
            is_isolated: false,
            is_speculative: false,
            has_ended: false,
            migration_target: None,
            waiting: Vec::new(),
            alarm: None,
        });
        self.process(at).catalog.insert(name.id(), number);
        number
    }

    pub(super) fn step(&mut self, number: usize, input: Input) {
        let mut out = Vec::new();
        self.handle(number, input, &mut out);
        // An order to commit is answered at once, and the orders that follow from the answer come last.
        let mut next = 0;
        while next < out.len() {
            let output = std::mem::replace(&mut out[next], Output::Drop);
            self.carry_out(number, output, &mut out);
            next += 1;
        }
        let active = &mut self.actives[number];
        active.staged = None;
        if let Some(deadline) = active.machine.deadline()
            && active.alarm.is_none_or(|alarm| deadline < alarm)
        {
            active.alarm = Some(deadline);
            let (at, sim) = (active.at, self.sim());
            self.spawn(Some(at), async move {
                sim.sleep_until(deadline).await;
                sim.lock().actives[number].alarm.take_if(|alarm| *alarm == deadline);
                sim.lock().step(number, Input::Wake);
            });
        }
    }

    /// The wall clock as an activation sees it.
    pub(super) fn wall_ms_of(&self, number: usize) -> u64 {
        let active = &self.actives[number];
        let is_skewed = active.name.kind.as_str() == "account";
        let skew_ms = if is_skewed {
            active.at as u64 * self.conditions.skew_ms
        } else {
            0
        };
        self.wall_ms() + skew_ms
    }

    fn handle(&mut self, number: usize, input: Input, out: &mut Vec<Output>) {
        let now = Now {
            time: self.whole.now,
            wall_ms: self.wall_ms_of(number),
            durable: Lsn(self.actives[number].committed.0),
            target: self.target(self.actives[number].at),
            is_speculative: self.actives[number].is_speculative,
        };
        self.actives[number].machine.handle(now, input, out);
    }

    fn carry_out(&mut self, number: usize, output: Output, out: &mut Vec<Output>) {
        let (at, name) = (self.actives[number].at, self.actives[number].name.clone());
        let host = self.live_host(at);
        match output {
            Output::Load | Output::Run(_) | Output::Upgrade => {
                self.actives[number].jobs += 1;
                self.spawn(Some(at), host.work(number, output));
            }
            Output::Commit(order) => {
                let appended = self.commit(number, order);
                self.handle(number, appended, out);
            }
            Output::Send(shipment) => self.spawn(Some(at), host.ship(number, shipment)),
            Output::Release(release) => self.spawn(Some(at), host.release(name, release)),
            Output::Held(held) => self.spawn(Some(at), host.break_cycle(name, held)),
            Output::Answer { token, reply, .. } => {
                if let Some(caller) = self.process(at).replies.remove(&token) {
                    caller.send(reply);
                }
            }
            Output::Return(request) => _ = self.deliver(at, &name, *request),
            Output::Gone => {
                if !self.end(number) {
                    let (grain, to) = (name.id(), self.actives[number].migration_target);
                    self.whole.step(at, cluster::Input::Close { grain, to });
                }
            }
            Output::Transaction(message) => self.spawn(Some(at), host.send(number, message)),
            Output::Apply(delta) => {
                let (active, mut memory) = (&mut self.actives[number], Memory::of(&delta));
                active.instance.iter_mut().for_each(|it| it.account.journal.clear());
                active.journal = memory.account.take_events();
                active.staged = Some((memory, Vec::new()));
            }
            Output::Verify => self.whole.step(at, cluster::Input::Verify(name.id())),
            Output::Drop => self.actives[number].instance = None,
            // Clients read topics instead of following them.
            Output::Publish(_) => {}
            Output::Keep => unreachable!("no simulated type is volatile"),
        }
    }

    /// Returns whether the activation had ended before.
    fn end(&mut self, number: usize) -> bool {
        let active = &mut self.actives[number];
        active.waiting.drain(..).for_each(Waker::wake);
        std::mem::replace(&mut active.has_ended, true)
    }

    fn commit(&mut self, number: usize, CommitOrder { seq, makes, system }: CommitOrder) -> Input {
        let active = &mut self.actives[number];
        let running = active.running.clone().expect("the grain was loaded before it commits");
        let (last, mut events) = (&mut active.last, Vec::new());
        let change = match makes {
            Makes::Changes => {
                let memory;
                (memory, events) = active.staged.take().expect("a job that commits has left its memory");
                CommitChange::Delta(last.memory.insert((running.revision, memory)).1.to_delta())
            }
            Makes::SystemOnly => CommitChange::SystemOnly,
            Makes::Vacancy => CommitChange::Delta(Delta::vacancy()),
            Makes::Deletion => CommitChange::Delete,
        };
        let has_existed = last.memory.is_some() || !active.journal.is_empty();
        events.append(&mut active.journal);
        if matches!(makes, Makes::Vacancy | Makes::Deletion) && has_existed {
            last.memory = None;
            events.push(Event::Deleted);
        }
        if makes == Makes::Deletion {
            last.system = SystemState::default();
            events.extend(std::mem::take(&mut active.is_type_deleted).then_some(Event::TypeDeleted));
        }
        last.system.apply(system.clone());
        let commit = Commit {
            grain: active.name.clone(),
            ballot: active.ballot.expect("the grain was loaded before it commits"),
            seq,
            prev_hash: last.hash,
            module: running.module,
            revision: running.revision,
            change,
            system,
        };
        let mut bytes = Vec::new();
        commit.encode(&mut bytes);
        let (hash, size) = (Commit::hash(&bytes), bytes.len());
        (last.seq, last.hash, last.revision) = (seq, hash, running.revision);
        active.in_flight.push((seq, hash));
        let (at, effects) = (active.at, active.last.system.effects.clone());
        let list = BlobSet::of(&commit.grain, effects.as_ref().and_then(|it| it.blobs.as_deref()));
        let files = active.last.memory.as_ref().map(|(_, memory)| memory.files.clone());
        if files.unwrap_or_default() != files_of(&list) {
            self.fail(format!(
                "blobs commit with their turn: commit {} of {}",
                seq.0, list.owner
            ));
        }
        self.proposed(at, &commit, hash, events, effects);
        let proposal = Proposal {
            seq,
            prev_hash: commit.prev_hash,
            hash,
            deletes: makes == Makes::Deletion,
            payload: Payload::Delta(bytes.into()),
        };
        let (grain, new_row) = (commit.grain.id(), new_row_version(&commit));
        self.whole.step(
            at,
            cluster::Input::Propose {
                grain,
                proposal,
                new_row,
            },
        );
        Input::Appended {
            lsn: Lsn(seq.0),
            bytes: size,
        }
    }

    pub(super) fn hear_replicas(&mut self, number: usize, event: ActivationEvent) {
        let active = &mut self.actives[number];
        match event {
            ActivationEvent::Committed(seq) => {
                (active.committed, active.is_speculative) = (active.committed.max(seq), false);
                active.waiting.drain(..).for_each(Waker::wake);
                let last = active.in_flight.extract_if(.., |(own, _)| *own <= seq).last();
                if let Some((_, hash)) = last {
                    let grain = active.name.id();
                    self.chosen(grain, Some(hash));
                }
                self.step(number, Input::Durable);
            }
            ActivationEvent::Over => {
                if !self.end(number) {
                    self.whole.coverage.count("activation", "ousted");
                }
                self.step(number, Input::Oust);
            }
            ActivationEvent::Aborted => {
                self.end(number);
                self.whole.coverage.count("activation", "aborted");
                self.step(number, Input::Abort);
            }
            ActivationEvent::Rejected => self.step(number, Input::Depart),
            ActivationEvent::Isolated => active.is_isolated = true,
            ActivationEvent::Reachable => active.is_isolated = false,
        }
    }

    /// A host's activations that have not ended.
    pub(super) fn actives_of(&self, at: usize) -> Vec<usize> {
        let all = self.hosts[at].process.catalog.values().copied();
        all.filter(|number| !self.actives[*number].has_ended).collect()
    }
}
