//! An activation's effects: the committed state, the edits for the next commit, and the rules that produce them.
//!
//! **Not here:** the mailbox, turns and replies ([`activation`](crate::activation)).

mod clock_steps;
mod events;
mod failures;
mod fetches;
mod listing;
mod nonces;
mod presence;
mod releases;
mod repairs;
mod row;
mod sockets;
#[cfg(test)]
mod stream_tests;
mod tasks;
#[cfg(test)]
mod tests;
mod webhooks;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub use self::releases::Release;
use granary_core::id::{CallId, GrainName, Lsn};
use granary_core::identity::Identity;
use granary_core::rng::Rng;
use granary_core::system::call_id;
use granary_core::system::{
    Awake, Batch, CallRecord, Counters, Edit, Effects, EffectsChange, Mark, Message, Publication, Receipt, Schedule,
    Sender, TaskId, WaitId,
};
use granary_core::time::Time;

use self::releases::Releases;
use crate::lanes::{Lanes, Shipment};
use crate::rules::Rule;
use crate::staged::TurnEffects;

/// A grain that exists keeps this many marks without ever checking them. That makes fan-out cheap.
const MARKS_KEPT: usize = 256;
/// The time between sweeps, and how long a mark must be unchanged to be probed.
const SWEEP_MS: u64 = 60_000;
/// Marks per sweep. Bounds the size of [`Awake`].
const SWEEP_MARKS: usize = 2048;
/// The time until the next sweep if one reached that limit.
const SWEEP_AGAIN_MS: u64 = 2000;
/// Delayed messages that one commit makes sendable.
const PROMOTIONS: usize = 1024;

/// A turn that runs because of an effect.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) origin: Origin,
    pub(crate) message: Arc<Message>,
    /// The same in every attempt, so that a retried turn does not repeat its synchronous calls.
    pub(crate) call: CallId,
    /// The calls of earlier attempts, if they have kept a record.
    pub(crate) record: Option<Arc<CallRecord>>,
}

impl Delivery {
    /// The caller that the turn sees.
    pub(crate) fn identity(&self) -> Identity {
        match (&self.message.on_behalf_of, &self.origin) {
            (Some(caller), _) => Identity::clone(caller),
            (None, Origin::Message(sender, _)) => Identity::Grain(sender.grain.clone()),
            (None, Origin::Schedule(name, _)) => Identity::Schedule(name.clone()),
            (None, Origin::Fetch(_) | Origin::Step(_)) => Identity::Callback,
        }
    }
}

/// The entry that a delivery's commit consumes.
#[derive(Debug)]
pub(crate) enum Origin {
    Message(Sender, u64),
    Schedule(Arc<str>, Arc<Schedule>),
    Fetch(u64),
    Step(TaskId),
}

/// The effects of one activation.
#[derive(Debug)]
pub(crate) struct Ledger {
    /// The committed state with `edits` applied.
    state: Option<Arc<Effects>>,
    edits: Vec<Edit>,
    /// The effect gate: commits that are not durable yet, each with the last number that it assigned.
    gate: VecDeque<(Lsn, u64)>,
    /// Entries up to this number have passed the gate.
    released: u64,
    /// The tasks whose last step is not durable yet, each with that step's position once it is appended.
    unsynced_steps: Vec<(TaskId, Option<Lsn>)>,
    lanes: Lanes,
    /// The last message of each sender that was refused because it needs the new code.
    held: BTreeMap<Sender, u64>,
    releases: Releases,
    /// HTTP requests up to this number have been listed in the reply to a wake-up.
    listed: u64,
    /// The position of the last commit with edits.
    pub(crate) lsn: Lsn,
    /// Whether the commit that is being appended has edits.
    is_appending: bool,
    has_written_row: bool,
    /// What the turn or request that is ending has for subscribers.
    publication: Option<Publication>,
    ticket: u64,
    rng: Rng,
    nonce: u64,
    pub(crate) wall_ms: u64,
}

impl Ledger {
    /// Starts from the state of the commit at `lsn`. `seed` must differ between activations.
    pub(crate) fn new(state: Option<Arc<Effects>>, lsn: Lsn, seed: u64) -> Ledger {
        let mut rng = Rng::new(seed);
        Ledger {
            gate: state.iter().map(|state| (lsn, state.counters.last_number)).collect(),
            lanes: Lanes::new(state.as_ref().map_or(0, |state| state.counters.last_number)),
            held: BTreeMap::new(),
            releases: Releases::default(),
            state,
            edits: Vec::new(),
            released: 0,
            unsynced_steps: Vec::new(),
            listed: 0,
            lsn,
            is_appending: false,
            has_written_row: false,
            publication: None,
            ticket: rng.draw(),
            rng,
            nonce: 0,
            wall_ms: 0,
        }
    }

    pub(crate) fn state(&self) -> Option<&Arc<Effects>> {
        self.state.as_ref()
    }

    /// Whether the grain has entries that must outlive its deletion.
    pub(crate) fn has_entries(&self) -> bool {
        self.state.as_ref().is_some_and(|state| !state.is_empty()) && Rule::KeepOnDeletion.holds()
    }

    pub(crate) fn has_edits(&self) -> bool {
        !self.edits.is_empty()
    }

    /// The next batch whose messages are all durable.
    pub(crate) fn next_shipment(&mut self, durable: Lsn, now: Time) -> Option<Shipment> {
        let state = self.state.as_ref()?;
        while let Some((_, last)) = self
            .gate
            .pop_front_if(|(lsn, _)| *lsn <= durable || !Rule::Gate.holds())
        {
            let released = state.outbox.range(self.released + 1..);
            for (number, message) in released.take_while(|(number, _)| **number <= last) {
                self.lanes.push(*number, message.clone(), now);
            }
            self.released = last;
        }
        if state.paused_ms.is_some() {
            return None;
        }
        self.lanes.next(state.header.generation, state.header.stamp.clock)
    }

    /// The commit that the gate is waiting for.
    pub(crate) fn waits_for(&self) -> Option<Lsn> {
        self.gate.front().map(|(lsn, _)| *lsn)
    }

    pub(crate) fn delivered(&mut self, target: GrainName, receipt: Option<Receipt>) {
        self.lanes.delivered(target, receipt);
    }

    pub(crate) fn wants_commit(&self, is_busy: bool, exists: bool) -> bool {
        self.lanes.wants_commit(is_busy, exists) || self.has_wanted()
    }

    /// Whether a mark for messages to `target` is still needed.
    pub(crate) fn is_pending(&self, target: &GrainName, generation: u64, number: u64) -> bool {
        let state = self.state.iter().filter(|state| state.header.generation == generation);
        let mut older = state.flat_map(|state| state.outbox.range(..=number));
        older.any(|(_, message)| message.target == *target)
    }

    /// The batch's next message to run, or the reply if there is none.
    pub(crate) fn next_message(&self, batch: &Batch) -> Result<Delivery, Receipt> {
        if self.has_new_replies(batch) {
            // There is no room for them yet.
            return Err(Receipt::Through(0));
        }
        let last_reply = batch.messages.last().filter(|(_, it)| it.replies_to().is_some());
        let last_reply = last_reply.map_or(0, |(number, _)| *number);
        if batch.has_only_replies() {
            return Err(Receipt::Through(last_reply));
        }
        let mark = self.mark(&batch.sender).map(|mark| mark.number);
        if mark.is_none() && batch.ticket != Some(self.ticket) && Rule::RequireTicket.holds() {
            return Err(Receipt::Ticket(self.ticket));
        }
        let mark = mark.unwrap_or(0);
        let is_first_copy = |number: &u64| *number > mark || (*number < mark && !Rule::SkipDuplicates.holds());
        let mut first_copies = batch.messages.iter().filter(|(number, _)| is_first_copy(number));
        let next =
            first_copies.find(|(number, it)| it.replies_to().is_none() && !self.is_dropped(&batch.sender, *number, it));
        let (number, message) = next.ok_or(Receipt::Through(mark.max(last_reply)))?;
        let delivery = self.resumed(Delivery {
            call: batch.call_id(*number),
            origin: Origin::Message(batch.sender.clone(), *number),
            message: message.clone(),
            record: None,
        });
        match self.is_held(&delivery) {
            true => Err(Receipt::Through(mark)),
            false => Ok(delivery),
        }
    }

    /// The schedule or step that has been due for longest.
    pub(crate) fn next_due(&self) -> Option<Delivery> {
        let due = self.next_schedule().into_iter().chain(self.next_step());
        due.min_by_key(|(due_ms, _)| *due_ms).map(|(_, delivery)| delivery)
    }

    fn next_schedule(&self) -> Option<(u64, Delivery)> {
        let state = self.state.as_ref().filter(|_| !self.is_paused())?;
        let (due_ms, name) = state.by_time.first().filter(|(due_ms, _)| *due_ms <= self.wall_ms)?;
        let schedule = state.schedules.get(name)?;
        let delivery = self.resumed(Delivery {
            call: call_id(
                &(state.header.generation, (schedule.number, schedule.next_ms)),
                schedule.message.nonce,
            ),
            origin: Origin::Schedule(name.clone(), schedule.clone()),
            message: schedule.message.clone(),
            record: None,
        });
        Some((*due_ms, delivery))
    }

    /// The reply to a wake-up, unless something is due or acknowledgements wait for a commit.
    pub(crate) fn asleep(&mut self) -> Option<Awake> {
        // New HTTP requests do not wait for schedules, which may never catch up.
        let is_urgent = self.has_unlisted_fetches();
        let awake = self.awake(Vec::new());
        let has_work = awake.wait_ms == Some(0) || !self.lanes.acknowledged().is_empty() || !self.stranded().is_empty();
        (!has_work || is_urgent).then_some(awake)
    }

    fn awake(&mut self, marks: Vec<(Sender, u64)>) -> Awake {
        let wake_ms = self
            .state
            .as_ref()
            .and_then(|state| state.agenda().wake_ms(self.wall_ms));
        let wait_ms = wake_ms.map(|wake_ms| wake_ms.saturating_sub(self.wall_ms));
        let fetches = self.list_fetches();
        Awake {
            wait_ms,
            marks,
            fetches,
            leases: self.leases(),
        }
    }

    /// What a turn starts with. A schedule's own turn sees it as already advanced, so it can cancel or replace it.
    pub(crate) fn begin_turn(&self, delivery: Option<&Delivery>) -> TurnEffects {
        let mut turn = TurnEffects::new(self.state.clone());
        turn.nonce = self.nonce;
        if let Some(Origin::Schedule(name, schedule)) = delivery.map(|delivery| &delivery.origin) {
            turn.replace(name, schedule.advanced(self.wall_ms));
        }
        if let Some(Origin::Fetch(number)) = delivery.map(|delivery| &delivery.origin) {
            turn.cancel_fetch(*number);
        }
        if let Some(Origin::Step(task)) = delivery.map(|delivery| &delivery.origin) {
            turn.step = Some(*task);
        }
        turn.is_awaited = delivery.is_some_and(|delivery| delivery.message.reply_to.is_some());
        turn
    }

    /// Takes over the effects of a turn that commits. Returns whether it deletes the grain.
    pub(crate) fn accept(&mut self, turn: TurnEffects) -> bool {
        self.accept_awaited(turn, &mut None)
    }

    /// The same for a turn that `caller` waits for. That is taken if it has to wait for a task instead.
    pub(crate) fn accept_awaited(&mut self, turn: TurnEffects, caller: &mut Option<(GrainName, WaitId)>) -> bool {
        // Editing the state while the turn still shares it would copy all of it.
        drop(turn.base);
        if let Some(row) = turn.row {
            self.set_row(Some(*row), false);
        }
        self.accept_fetches(turn.fetches);
        if let Some(events) = turn.events {
            self.accept_events(*events);
        }
        if let Some(sockets) = turn.sockets {
            self.accept_sockets(*sockets);
        }
        for (id, webhook) in turn.webhooks {
            self.edit(Edit::Webhook(id, webhook));
        }
        for (name, mut schedule) in turn.schedules {
            if let Some(new) = schedule.as_mut().filter(|schedule| schedule.number == 0) {
                Arc::make_mut(new).number = self.next_number();
            }
            self.set_next_run(name, schedule);
        }
        for (due_ms, message) in turn.messages {
            let number = self.next_number();
            self.edit(match due_ms {
                None => Edit::Outbox(number, Some(message)),
                Some(due_ms) => Edit::Delayed((due_ms, number), Some(message)),
            });
        }
        if let Some(tasks) = turn.tasks {
            self.accept_tasks(*tasks, caller);
        }
        turn.deletes
    }

    /// Notes that the message with this number has been processed.
    pub(crate) fn advance_mark(&mut self, sender: &Sender, number: u64, traps: u32) {
        let at_ms = self.wall_ms;
        self.edit(Edit::Mark(sender.clone(), Some(Mark { number, traps, at_ms })));
    }

    /// Raises the Lamport clock to that of a sender.
    pub(crate) fn witness(&mut self, clock: u64) {
        let stamp = &mut self.state_mut().header.stamp;
        stamp.clock = stamp.clock.max(clock);
    }

    /// Makes delayed messages sendable if they are due. Only now do they get their place in the order.
    pub(crate) fn promote(&mut self) {
        let delayed = self
            .state
            .iter()
            .flat_map(|state| state.delayed.range(..=(self.wall_ms, u64::MAX)));
        let due = delayed.take(PROMOTIONS).map(|(key, message)| (*key, message.clone()));
        for (key, message) in due.collect::<Vec<_>>() {
            let number = self.next_number();
            self.edit(Edit::Delayed(key, None));
            self.edit(Edit::Outbox(number, Some(message)));
        }
    }

    /// Selects the marks to probe, and schedules the next sweep. A message that is being retried is probed like a mark,
    /// because its sender may have dropped it.
    pub(crate) fn sweep(&mut self) -> Awake {
        let wall_ms = self.wall_ms;
        let marks = self.state.iter().flat_map(|state| &state.marks);
        let quiet = marks.filter(|(_, mark)| mark.at_ms.abs_diff(wall_ms) >= SWEEP_MS);
        let mut marks: Vec<_> = quiet
            .filter(|(sender, _)| !self.is_retrying(sender))
            .take(SWEEP_MARKS)
            .map(|(sender, mark)| (sender.clone(), mark.number))
            .collect();
        let pause_ms = if marks.len() == SWEEP_MARKS {
            SWEEP_AGAIN_MS
        } else {
            SWEEP_MS
        };
        self.set_sweep(Some(wall_ms + pause_ms));
        marks.extend(self.sample_retried_messages());
        self.awake(marks)
    }

    /// Drops marks that their senders no longer need.
    pub(crate) fn forget(&mut self, marks: &[(Sender, u64)]) {
        for (sender, number) in marks {
            if self.retry(&Origin::Message(sender.clone(), *number)).is_some() {
                // The mark abandons the retry, and keeps a late copy of the message from running without its record.
                self.advance_mark(sender, *number, 0);
                // The sweep has probed only a sample.
                self.set_sweep(Some(self.wall_ms + SWEEP_AGAIN_MS));
                continue;
            }
            let is_unchanged = |mark: Mark| mark.number == *number || !Rule::CompareMark.holds();
            if self.mark(sender).is_some_and(is_unchanged) && !self.is_retrying(sender) {
                self.edit(Edit::Mark(sender.clone(), None));
                if Rule::ExpireTickets.holds() {
                    self.ticket = self.rng.draw();
                }
            }
        }
    }

    /// Prepares the grain's deletion, which ends its tasks, schedules, HTTP requests, topics, presence, sockets and row.
    pub(crate) fn vacate(&mut self) {
        self.set_row(None, false);
        self.kill_tasks("the task's grain was deleted");
        self.remove_fetches();
        self.remove_topics();
        self.remove_presence();
        self.remove_sockets();
        self.remove_acknowledged();
        let names = self.state.iter().flat_map(|state| state.schedules.keys().cloned());
        for name in names.collect::<Vec<_>>() {
            self.edit(Edit::Schedule(name, None));
        }
    }

    /// Drops the events, the users and the sockets, which describe a memory that was replaced.
    /// Subscribers get a reset and join again.
    pub(crate) fn reset_streams(&mut self) {
        self.restart_topics();
        self.remove_presence();
        self.remove_sockets();
    }

    /// Forgets everything, for a commit that leaves nothing of the grain.
    pub(crate) fn clear(&mut self) {
        *self = Ledger {
            publication: self.publication.take(),
            wall_ms: self.wall_ms,
            nonce: self.nonce,
            ..Ledger::new(None, self.lsn, self.rng.draw())
        };
    }

    /// The change for the next commit. `is_vacant` says that the grain has no memory after it.
    pub(crate) fn take_change(&mut self, is_vacant: bool) -> Option<Box<EffectsChange>> {
        self.remove_acknowledged();
        // This commit replaces the stamp that shows the step.
        self.resume_stranded();
        self.release_queued_tasks();
        self.finish_row(is_vacant);
        let state = self.state.as_ref()?;
        // Marks are all that keeps a deleted grain in storage, so it checks even a single one.
        let has_many_marks = state.marks.len() > if is_vacant { 0 } else { MARKS_KEPT };
        // A sweep's commit also reminds a host of a grain whose deliveries are held up.
        let wants_sweep = has_many_marks || !state.retries.is_empty() || state.paused_ms.is_some();
        if wants_sweep != state.counters.sweep_ms.is_some() {
            self.set_sweep(wants_sweep.then_some(self.wall_ms + SWEEP_MS));
        }
        let (mut edits, wall_ms) = (std::mem::take(&mut self.edits), self.wall_ms);
        self.is_appending = !edits.is_empty();
        let agenda = self.with_fetches(self.state.as_ref()?.agenda());
        let state = self.state_mut();
        if !edits.is_empty() {
            edits.retain(|edit| !matches!(edit, Edit::Counters(_)));
            tasks::without_superseded(&mut edits);
            edits.push(Edit::Counters(state.counters));
        }
        state.header.agenda = agenda;
        state.header.stamp.clock = state.header.stamp.clock.saturating_add(1);
        state.header.stamp.wall_ms = wall_ms;
        let header = state.header;
        Some(Box::new(EffectsChange { header, edits }))
    }

    /// Notes the position of the commit from [`Ledger::take_change`]. Returns whether it had edits.
    pub(crate) fn appended(&mut self, lsn: Lsn) -> bool {
        let had_edits = std::mem::take(&mut self.is_appending);
        if let Some(state) = self.state.as_ref().filter(|_| had_edits) {
            self.lsn = lsn;
            self.gate.push_back((lsn, state.counters.last_number));
            self.releases.appended(lsn);
            let appended = self.unsynced_steps.iter_mut().rev().take_while(|(_, at)| at.is_none());
            appended.for_each(|(_, at)| *at = Some(lsn));
        }
        had_edits
    }

    fn mark(&self, sender: &Sender) -> Option<Mark> {
        self.state.as_ref()?.marks.get(sender).copied()
    }

    fn set_sweep(&mut self, sweep_ms: Option<u64>) {
        let counters = self.state_mut().counters;
        self.edit(Edit::Counters(Counters { sweep_ms, ..counters }));
    }

    /// Every commit with edits also stores the counters, so this needs no edit of its own.
    fn next_number(&mut self) -> u64 {
        let counters = &mut self.state_mut().counters;
        counters.last_number += 1;
        counters.last_number
    }

    fn edit(&mut self, mut edit: Edit) {
        self.add_nonce(&mut edit);
        let ended = self.retries_ended_by(&edit);
        self.state_mut().apply(edit.clone());
        self.edits.push(edit);
        ended.into_iter().for_each(|key| self.abandon(key));
    }

    fn state_mut(&mut self) -> &mut Effects {
        Arc::make_mut(self.state.get_or_insert_with(|| {
            let mut state = Effects::default();
            if Rule::NewGeneration.holds() {
                state.header.generation = self.rng.draw();
            }
            Arc::new(state)
        }))
    }
}
