//! The rules of messages, schedules, tasks, retried deliveries, sockets and pipelined calls. Every ID is unique in its run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use granary_core::id::GrainName;

use super::{Entry, SagaEvent};
use crate::whole::Broken;

/// The calls that a payment makes.
const PARTS: u64 = 4;

/// What a guest or the engine has done in a commit.
#[derive(Clone, Debug)]
pub(in crate::grains) enum Event {
    Sent(GrainName, u64),
    Delayed(u64),
    Scheduled(u64),
    Ran(u64),
    /// A message has become a dead letter.
    GaveUp(u64),
    Deleted,
    TypeDeleted,
    /// A task has begun with so many steps to go.
    Started(u64, u64),
    /// A step has begun this wait.
    Waited(u64),
    /// The call of this wait has run.
    Added(u64),
    /// A task has heard whether it has.
    Replied(u64, bool),
    Ended,
    /// A part of a payment.
    Charged(u64, u64),
    Refunded(u64),
    Paid(u64),
    Accepted(String),
    /// A socket's message with this number.
    Heard(String, u64),
    Closed(String),
    /// A pipeline's call with this index.
    Appended(u64, u64),
    Transaction(Entry),
    Saga(SagaEvent),
}

#[derive(Debug, Default)]
pub(in crate::grains) struct Ledger {
    /// The messages that have yet to run, by sender and target.
    ordered: BTreeMap<(GrainName, GrainName), VecDeque<u64>>,
    delayed: BTreeSet<u64>,
    scheduled: BTreeMap<u64, GrainName>,
    /// Each with its grain, which forgets it if its type is deleted.
    started: BTreeMap<(u64, u64), GrainName>,
    pub(in crate::grains) waits: BTreeSet<u64>,
    added: BTreeMap<u64, Option<GrainName>>,
    charged: BTreeSet<(u64, u64)>,
    refunded: BTreeSet<u64>,
    /// The payments that an operator may retry.
    dead: BTreeSet<u64>,
    /// The last message of each open socket.
    sockets: BTreeMap<String, u64>,
    /// The last call of each pipeline.
    pipelines: BTreeMap<u64, u64>,
}

impl Event {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Event::Sent(..) => "sent",
            Event::Delayed(_) => "delayed",
            Event::Scheduled(_) => "scheduled",
            Event::Ran(_) => "ran",
            Event::GaveUp(_) => "dead letter",
            Event::Deleted => "deleted",
            Event::TypeDeleted => "type deleted",
            Event::Started(..) => "task started",
            Event::Waited(_) => "wait",
            Event::Added(_) => "task's call",
            Event::Replied(..) => "task's reply",
            Event::Ended => "task ended",
            Event::Charged(..) => "charged",
            Event::Refunded(_) => "refunded",
            Event::Paid(_) => "paid",
            Event::Accepted(_) => "socket accepted",
            Event::Heard(..) => "frame",
            Event::Closed(_) => "socket closed",
            Event::Appended(..) => "pipelined call",
            Event::Transaction(Entry::Decided(..)) => "decided",
            Event::Transaction(Entry::Written(_)) => "written",
            Event::Saga(event) => event.name(),
        }
    }
}

impl Ledger {
    pub(in crate::grains) fn apply(&mut self, grain: &GrainName, event: &Event) -> Result<(), Broken> {
        let (holds, rule) = match event {
            Event::GaveUp(id) if grain.kind.as_str() == "till" => (
                !self.dead.insert(*id) || self.take(grain, *id),
                "a payment fails in order",
            ),
            Event::Ran(id) | Event::GaveUp(id) => {
                (self.take(grain, *id), "a message runs once, in order, after its commit")
            }
            Event::Started(id, steps) => (
                self.started.insert((*id, *steps), grain.clone()).is_none(),
                "a task starts once",
            ),
            Event::Added(id) => {
                let is_first = self.added.insert(*id, Some(grain.clone())).flatten().is_none();
                (
                    is_first && self.waits.contains(id),
                    "a task's call runs once, after its step's commit",
                )
            }
            Event::Replied(id, has_run) => (
                self.added.contains_key(id) == *has_run,
                "a task hears what its call has done",
            ),
            Event::Charged(id, _) if self.refunded.contains(id) => (false, "no retry continues after a compensation"),
            Event::Charged(id, part) => (
                self.charged.insert((*id, *part)),
                "a retried delivery's call takes effect once",
            ),
            Event::Paid(id) => {
                let is_whole =
                    (0..PARTS).all(|part| self.charged.contains(&(*id, part))) && !self.refunded.contains(id);
                (
                    is_whole && (self.dead.remove(id) || self.take(grain, *id)),
                    "a delivery commits once, with all its calls and no compensation",
                )
            }
            Event::Accepted(socket) => (
                self.sockets.insert(socket.clone(), 0).is_none(),
                "a socket is accepted once",
            ),
            Event::Heard(socket, number) => (
                self.sockets.insert(socket.clone(), *number) == Some(number - 1),
                "a socket's messages run once, in order",
            ),
            Event::Closed(socket) => (self.sockets.remove(socket).is_some(), "a socket's close hook runs once"),
            Event::Appended(pipeline, index) => (
                self.pipelines.insert(*pipeline, *index) < Some(*index),
                "calls take effect at most once, and those of a pipeline in order",
            ),
            _ => {
                self.note(grain, event);
                return Ok(());
            }
        };
        holds
            .then_some(())
            .ok_or_else(|| format!("{rule}: {event:?} at {grain}"))
    }

    /// Takes an event that is always legal.
    fn note(&mut self, grain: &GrainName, event: &Event) {
        match event {
            Event::Sent(target, id) => self
                .ordered
                .entry((grain.clone(), target.clone()))
                .or_default()
                .push_back(*id),
            Event::Delayed(id) => _ = self.delayed.insert(*id),
            Event::Scheduled(id) => _ = self.scheduled.insert(*id, grain.clone()),
            Event::Deleted => self.scheduled.retain(|_, owner| owner != grain),
            // The marks go with the type, so a message whose receipt was lost runs again.
            Event::TypeDeleted => {
                self.started.retain(|_, owner| owner != grain);
                self.added
                    .values_mut()
                    .for_each(|owner| _ = owner.take_if(|it| it == grain));
            }
            Event::Waited(id) => _ = self.waits.insert(*id),
            Event::Refunded(id) => _ = self.refunded.insert(*id),
            _ => {}
        }
    }

    /// Removes a message or schedule if it may run now.
    fn take(&mut self, grain: &GrainName, id: u64) -> bool {
        let mut queues = self.ordered.iter_mut().filter(|((_, target), _)| target == grain);
        let is_next = queues.any(|(_, queue)| queue.pop_front_if(|next| *next == id).is_some());
        is_next || self.delayed.remove(&id) || self.scheduled.remove(&id).is_some()
    }

    pub(super) fn outstanding(&self) -> Option<String> {
        let mut pending = self
            .ordered
            .values()
            .flatten()
            .chain(&self.delayed)
            .chain(self.scheduled.keys());
        let message = pending
            .next()
            .map(|id| format!("every message runs or becomes a dead letter: {id}"));
        message.or_else(|| {
            self.sockets
                .keys()
                .next()
                .map(|id| format!("every socket's close hook runs: {id}"))
        })
    }
}
