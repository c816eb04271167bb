//! The state under a driver's lock: the machine, waiting callers, the instance, and changes that aren't committed yet.

use std::sync::Arc;

use granary_core::api::Durability;
use granary_core::commit::{Commit, CommitChange, Delta, NOTHING};
use granary_core::id::{Ballot, Lsn, Seq};
use granary_core::system::SystemState;
use granary_core::time::Time;
use granary_grain::activation::{Activation, CommitOrder, Input, Limits, Makes};
use granary_grain::events::stream::Notice;
use granary_protocol::balance::WorkWindow;
use granary_protocol::query::plan::Head;

use super::{Job, effects, tasks};
use crate::activation::commit_path::LastCommit;
use crate::activation::grain::Grain;
use crate::activation::hold_observer::HoldObserver;
use crate::activation::jobs::load::{CommitContext, Unsaved};
use crate::activation::memory::resident_limit::Seat;
use crate::activation::resident_instance::{ParkedInstance, ResidentInstance};
use crate::activation::turn_history::TurnHistory;
use crate::activation::unsaved_changes::UnsavedChanges;
use crate::activation::waiter::Waiters;
use crate::modules::Deployment;

pub(super) struct DriverState {
    pub(super) machine: Activation,
    pub(super) waiters: Waiters,
    /// The instance, unless the task has it or the grain is parked.
    pub(super) resident: Option<Box<ResidentInstance>>,
    /// The state of a small grain while no job runs.
    pub(super) parked: Option<ParkedInstance>,
    /// Rises whenever the grain's memory may have changed or moved.
    pub(super) generation: u64,
    /// The grain's part of `--max-resident`, if that is set.
    pub(super) seat: Option<Seat>,
    /// The next job of the task. `is_running` tells whether there is a task.
    pub(super) job: Option<Job>,
    pub(super) is_running: bool,
    /// Whether a timer will try to park the grain.
    pub(super) is_parking_planned: bool,
    /// What the grain's turns take.
    pub(super) work: WorkWindow,
    pub(super) history: TurnHistory,
    pub(super) holds: Option<Box<HoldObserver>>,
    /// Changes of the last turn, on their way into a commit.
    pub(super) changes: Option<Delta>,
    /// The whole memory, to be stored after the next commit in place of a damaged state.
    pub(super) rewrite: Option<Box<Delta>>,
    /// Changes of a `volatile` grain's turns since the last commit.
    pub(super) unsaved_changes: Option<UnsavedChanges>,
    /// Values that commits carry, once the grain has been loaded.
    pub(super) commit_context: Option<CommitContext>,
    /// The place that has to be durable before the driver is told.
    pub(super) registered: Option<Lsn>,
    /// When a timer wakes the machine.
    pub(super) alarm: Option<Time>,
    /// Messages of the commit protocol that are on their way. They may activate other grains, so a host that empties its
    /// catalog has to wait for them.
    pub(super) outgoing: u32,
    pub(super) last_error: Option<String>,
    /// Bytes of the instance's memory, also while the task has the instance.
    pub(super) memory_bytes: u64,
    /// Set once the next program has the grain: then nothing happens here any more.
    pub(super) is_handed_over: bool,
}

impl DriverState {
    pub(super) fn new(durability: Durability, limits: Limits, now: Time) -> DriverState {
        DriverState {
            machine: Activation::new(durability, limits),
            waiters: Waiters::default(),
            resident: None,
            parked: None,
            generation: 0,
            seat: None,
            job: None,
            is_running: false,
            is_parking_planned: false,
            changes: None,
            rewrite: None,
            unsaved_changes: None,
            commit_context: None,
            registered: None,
            alarm: None,
            outgoing: 0,
            last_error: None,
            memory_bytes: 0,
            work: WorkWindow::new(now),
            history: TurnHistory::default(),
            holds: None,
            is_handed_over: false,
        }
    }

    /// Whether nothing is going on, and the instance is here if there is one.
    pub(super) fn is_at_rest(&self) -> bool {
        self.machine.is_idle() && !self.is_running && self.outgoing == 0
    }

    /// Whether there is work that isn't a query's, running or waiting.
    pub(super) fn has_calls(&self) -> bool {
        self.job.as_ref().is_some_and(|job| !job.is_for_query()) || self.machine.has_calls()
    }

    pub(super) fn ballot(&self) -> Option<Ballot> {
        self.commit_context.as_ref().map(|context| context.ballot)
    }

    pub(super) fn last_commit(&self) -> Option<LastCommit> {
        let context = self.commit_context.as_ref()?;
        Some(LastCommit {
            ballot: context.ballot,
            seq: self.machine.seq(),
            hash: context.prev_hash,
        })
    }

    /// Changes that no commit holds yet, with the module whose memory they belong to.
    pub(super) fn unsaved(&self) -> Option<Unsaved> {
        let context = self.commit_context.as_ref()?;
        let deltas = [
            self.unsaved_changes.as_ref().map(UnsavedChanges::delta),
            self.machine.held_changes(),
        ];
        Some((context.deployment.clone(), Delta::merge(deltas.iter().flatten())?))
    }

    /// Notes that the grain has been loaded at the commit `seq`.
    pub(super) fn start_from(&mut self, grain: &Grain, context: CommitContext, seq: Seq) {
        // A standalone host has announced all commits itself.
        if self.commit_context.replace(context).is_none() && grain.commits.replicas().is_some() {
            grain.notify(&Notice::Activated(seq.0));
        }
    }

    /// Takes the instance back from the task.
    pub(super) fn put_back(&mut self, resident: Box<ResidentInstance>) {
        self.memory_bytes = resident.memory_bytes();
        self.resident = Some(resident);
    }

    /// Has the grain go on under the revision `target`.
    pub(super) fn adopt(&mut self, grain: &Grain, resident: Box<ResidentInstance>, target: Arc<Deployment>) {
        self.put_back(resident);
        let context = self.commit_context.as_mut();
        context.expect("the grain was loaded before its upgrade").deployment = target;
        grain.revisions.failed_upgrades().forget(grain.id);
    }

    /// Lays the last turn's changes over those that wait for a later commit.
    pub(super) fn keep_changes(&mut self, grain: &Grain) {
        grain.notify(&Notice::Changed);
        if let Some(delta) = self.changes.take() {
            self.unsaved_changes.get_or_insert_default().add(delta);
        }
    }

    /// Sends the commit that the machine has ordered on its way.
    pub(super) fn commit(&mut self, grain: &Grain, order: CommitOrder) -> Input {
        let context = self.commit_context.as_mut();
        let context = context.expect("the grain was loaded before it commits");
        if matches!(order.makes, Makes::Vacancy | Makes::Deletion) {
            (self.changes, self.unsaved_changes) = (None, None);
            grain.revisions.held_back().forget(grain.id);
            grain.revisions.failed_upgrades().forget(grain.id);
        }
        let change = match order.makes {
            Makes::Changes => {
                let unsaved = self.unsaved_changes.take().map(|unsaved| unsaved.delta());
                let delta = unsaved.or_else(|| self.changes.take());
                CommitChange::Delta(delta.expect("a turn that commits has left its changes"))
            }
            Makes::SystemOnly => CommitChange::SystemOnly,
            Makes::Vacancy => CommitChange::Delta(Delta::vacancy()),
            Makes::Deletion => CommitChange::Delete,
        };
        if let Some(change) = &order.system.effects {
            effects::report(grain, change);
            tasks::report(grain, change, self.machine.effects().map(|effects| &**effects));
            effects::report_holdup(grain, change, self.machine.effects());
        }
        let commit = Commit {
            grain: grain.name.clone(),
            ballot: context.ballot,
            seq: order.seq,
            prev_hash: context.prev_hash,
            module: context.deployment.module,
            revision: context.deployment.revision,
            change,
            system: order.system,
        };
        grain.parts.outgoing.pending().note_commit(grain.id, &commit);
        let appended = grain.commits.append(&grain.parts, &commit);
        context.prev_hash = appended.hash;
        let mut lsn = appended.lsn;
        if let Some(memory) = self.rewrite.take() {
            // The order has taken all pending edits, so the machine's system state is that of this commit.
            let system = SystemState {
                replies: self.machine.replies().clone(),
                effects: self.machine.effects().cloned(),
            };
            let whole = Commit {
                prev_hash: NOTHING,
                change: CommitChange::Whole {
                    hash: appended.hash,
                    state: Some(*memory),
                },
                system: system.to_change(),
                ..commit
            };
            lsn = grain.commits.store_whole(&grain.parts, &whole);
        }
        grain.notify(&Notice::Changed);
        if order.makes == Makes::Changes {
            self.history.committed(order.seq, appended.bytes as u64);
        }
        Input::Appended {
            lsn,
            bytes: appended.bytes,
        }
    }

    /// The activation ends: the clock of the grain's stored replies goes on without it, and its commit path is closed.
    pub(super) fn end(&self, grain: &Grain) {
        let now = grain.parts.clock.time();
        if let (Some(clock), Some(context)) = (self.machine.reply_clock(now), &self.commit_context) {
            let is_vacant = !self.machine.exists();
            let mut absent = grain.parts.absent.lock().expect("no panic under this lock");
            absent.leave(&grain.name, context.prev_hash, clock, is_vacant, now);
        }
        if self.machine.is_displaced() && self.commit_context.is_some() {
            grain.notify(&Notice::Displaced);
        }
        let may_be_in_flight = self.machine.durability() != Durability::Committed && grain.commits.replicas().is_some();
        if let Some(LastCommit { ballot, seq, hash }) = self.last_commit()
            && may_be_in_flight
            && self.machine.exists()
        {
            let head = Head { ballot, seq, hash };
            grain.revisions.departures().note(&grain.name.key, head, now);
        }
        grain
            .commits
            .close(&grain.parts, &grain.name, self.machine.is_tombstone());
    }
}
