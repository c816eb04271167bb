//! Feeds the grains' activations, and carries out their orders.

use std::sync::Arc;

use granary_core::api::{CallFailure, Committed, Durability};
use granary_core::id::{GrainName, Lsn, Seq};
use granary_core::message::{Reply, Token};
use granary_core::system::{Edit, Effects};
use granary_grain::activation::{Activation, CommitOrder, Input, Limits, Loaded, Makes, Now, Output};
use granary_grain::deployed::Deployed;
use granary_grain::messages::lanes::Shipment;

use crate::events::Event;
use crate::world::{Background, Job, Lane, World};

impl World {
    /// Gives `input` to the grain's activation, which begins if there is none.
    pub(crate) fn step(&mut self, grain: &GrainName, input: Input) {
        let mut out = Vec::new();
        self.handle(grain, input, &mut out);
        // An order to commit is answered at once, and the orders that follow from the answer come last.
        let mut at = 0;
        while at < out.len() {
            let output = std::mem::replace(&mut out[at], Output::Drop);
            self.carry_out(grain, output, &mut out);
            at += 1;
        }
        match self.slot(grain).activation.as_ref().and_then(Activation::deadline) {
            Some(at) => self.alarms.insert(grain.clone(), at),
            None => self.alarms.remove(grain),
        };
    }

    fn handle(&mut self, grain: &GrainName, input: Input, out: &mut Vec<Output>) {
        let current = self.current(&grain.kind).expect("only a deployed type has grains");
        let now = Now {
            time: self.time,
            wall_ms: self.wall_ms,
            durable: self.lsn,
            target: current.revision,
            is_speculative: false,
        };
        // A test must not have to move the clock to see what becomes of a trap.
        let limits = Limits {
            backoff_after: u32::MAX,
            backs_off_after_traps: false,
            ..Limits::default()
        };
        let begin = || Activation::new(current.contract.durability, limits);
        self.slot(grain)
            .activation
            .get_or_insert_with(begin)
            .handle(now, input, out);
    }

    fn carry_out(&mut self, grain: &GrainName, output: Output, out: &mut Vec<Output>) {
        match output {
            Output::Load => self.jobs.push_back((grain.clone(), Job::Load)),
            Output::Run(request) => self.jobs.push_back((grain.clone(), Job::Run(request))),
            Output::Upgrade => self.jobs.push_back((grain.clone(), Job::Upgrade)),
            Output::Commit(order) => {
                let lsn = self.commit(grain, order);
                self.handle(grain, Input::Appended { lsn, bytes: 0 }, out);
            }
            Output::Apply(delta) => self.slot(grain).applied = Some(delta),
            Output::Transaction(outgoing) => self.jobs.push_back((grain.clone(), Job::Send(outgoing))),
            Output::Verify => unreachable!("there are no replicas"),
            Output::Keep => {
                let slot = self.slot(grain);
                slot.stored.revision = slot.running.as_ref().map(|running| running.revision);
            }
            Output::Send(shipment) => self.queue(grain, shipment),
            Output::Release(release) => _ = self.later(grain, 0, Background::Release(release)),
            Output::Held(held) => _ = self.later(grain, 0, Background::Search(held)),
            Output::Publish(publication) => self.note(grain, Event::Published(&publication)),
            Output::Answer { token, reply, .. } => self.answer(token, reply),
            Output::Drop => self.slot(grain).instance += 1,
            Output::Return(request) => self.step(grain, Input::Arrive(request)),
            Output::Gone => self.deactivate(grain),
        }
    }

    fn commit(&mut self, grain: &GrainName, order: CommitOrder) -> Lsn {
        let CommitOrder { seq, makes, system } = order;
        self.lsn = Lsn(self.lsn.0 + 1);
        let (lsn, slot) = (self.lsn, self.slot(grain));
        assert_eq!(seq, slot.stored.seq.next(), "{grain} has skipped a commit");
        let stored = &mut slot.stored;
        (stored.seq, stored.lsn) = (seq, lsn);
        stored.system.apply(system.clone());
        match makes {
            Makes::Changes => stored.revision = slot.running.as_ref().map(|running| running.revision),
            Makes::SystemOnly => {}
            Makes::Vacancy => stored.revision = None,
            Makes::Deletion => (stored.revision, stored.system) = Default::default(),
        }
        let (effects, exists) = (stored.system.effects.clone(), stored.revision.is_some());
        let row = stored.system.row().cloned();
        self.release_held(grain);
        self.tables.commit(grain, exists, row);
        for edit in system.effects.iter().flat_map(|change| &change.edits) {
            match edit {
                Edit::Outbox(_, Some(message)) => {
                    self.has_sent = true;
                    // A reply overtakes a message that waits for an upgrade, but only after that one's next attempt.
                    if message.replies_to().is_some() && self.slot(&message.target).is_held_back() {
                        self.end_backoff(&message.target);
                    }
                }
                Edit::Fetch(number, None) => self.forget_requests(grain, |id| id.number == *number),
                _ => {}
            }
        }
        if makes == Makes::Deletion {
            self.forget_requests(grain, |_| true);
        }
        // Unlike the header's agenda, this has no wake-ups that check whether a sender is alive.
        let is_urgent = effects
            .as_ref()
            .is_some_and(|it| it.fetches.len() > self.slot(grain).claimed.len() || has_puts(it));
        let due_ms = effects.as_ref().and_then(|effects| effects.agenda().next_due_ms);
        self.set_wake(grain, if is_urgent { Some(0) } else { due_ms });
        self.note(grain, Event::Committed(&system, effects.as_deref()));
        lsn
    }

    /// Ships the batches that wait for a grain's upgrade, if that is free to come or they may be part of a cycle now.
    fn release_held(&mut self, grain: &GrainName) {
        let slot = self.slot(grain);
        let pinned = slot.activation.as_ref().filter(|it| it.is_pinned());
        let is_freed = slot.is_freed();
        if pinned.is_none_or(Activation::tasks_await_calls) {
            for (sender, shipment) in std::mem::take(&mut slot.held) {
                self.later(&sender, 0, Background::Ship(shipment));
            }
        }
        if is_freed {
            self.end_backoff(grain);
        }
    }

    fn queue(&mut self, sender: &GrainName, shipment: Shipment) {
        let current = self.current(&shipment.target.kind).ok().map(|it| it.revision);
        let receiver = self.slot(&shipment.target);
        let is_held = |it: &Activation| it.is_pinned() && Some(it.revision()) != current;
        let is_hurried = shipment.backoff_ms > 0 && receiver.hurried.remove(&Lane::Messages(sender.clone()));
        let is_freed = receiver.is_freed();
        if shipment.ticket.is_some() {
            // This continues the attempt that has got the ticket, so it keeps its place.
            let entry = (0, self.next_number());
            self.background
                .insert(entry, (sender.clone(), Background::Ship(shipment)));
        } else if shipment.backoff_ms == 0 || is_hurried || is_freed {
            self.later(sender, 0, Background::Ship(shipment));
        } else if receiver
            .activation
            .as_ref()
            .is_some_and(|it| is_held(it) && !it.tasks_await_calls())
        {
            // Nothing but the end of its tasks can change the answer, and that may take months of attempts.
            receiver.held.push((sender.clone(), shipment));
        } else {
            self.later(sender, shipment.backoff_ms, Background::Ship(shipment));
        }
    }

    /// Hands a reply to its caller, if that still waits.
    pub(crate) fn answer(&mut self, token: Token, reply: Reply) {
        if let Some(waiter) = self.waiters.get_mut(&token).filter(|it| it.reply.is_none()) {
            waiter.reply = Some(reply);
            waiter.waker.take().into_iter().for_each(|waker| waker.wake());
        }
    }

    /// What an activation starts from.
    pub(crate) fn load(&mut self, grain: &GrainName) -> Result<Loaded, CallFailure> {
        let running: Arc<Deployed> = match self.slot(grain).stored.revision {
            Some(revision) => self.numbered(&grain.kind, revision)?,
            None => self.current(&grain.kind)?,
        };
        let (seed, nonce, slot) = (self.rng.draw(), self.rng.draw(), self.slot(grain));
        let loaded = Loaded {
            seq: slot.stored.seq,
            exists: slot.stored.revision.is_some() && slot.stored.seq > Seq(0),
            lsn: slot.stored.lsn,
            revision: running.revision,
            durability: running.contract.durability,
            window: running.contract.window,
            system: slot.stored.system.clone(),
            seed,
            nonce,
            shown: None,
        };
        slot.running = Some(running);
        Ok(loaded)
    }

    /// Whether a crash would lose nothing that the grain's type has promised to keep.
    pub(crate) fn is_durable(&self, grain: &GrainName) -> bool {
        let running = self.grains.get(grain).and_then(|slot| slot.running.as_ref());
        running.is_some_and(|it| it.contract.durability != Durability::Volatile)
    }

    /// Ends the grain's activation and its running turn. Its callers cannot tell what has become of their requests.
    pub(crate) fn crash(&mut self, grain: &GrainName) {
        self.note(grain, Event::Crashed);
        self.fail_over(grain);
        self.jobs.retain(|(other, _)| other != grain);
        self.jobs.push_back((grain.clone(), Job::Abort));
        let waiting = self.waiters.iter().filter(|(_, waiter)| waiter.grain == *grain);
        for token in Vec::from_iter(waiting.map(|(token, _)| *token)) {
            self.hurry(token);
            self.answer(token, Reply::refused(CallFailure::deadline(Committed::Unknown)));
        }
        self.deactivate(grain);
    }

    pub(crate) fn deactivate(&mut self, grain: &GrainName) {
        self.alarms.remove(grain);
        let slot = self.slot(grain);
        (slot.activation, slot.running, slot.doomed) = (None, None, None);
        (slot.instance, slot.activations) = (slot.instance + 1, slot.activations + 1);
        slot.was_woken_in_vain = false;
        let is_sending = (slot.stored.system.effects.as_ref()).is_some_and(|it| it.agenda().is_sending);
        // Its batches were its own, and the next activation makes them again.
        self.background
            .retain(|_, (sender, work)| sender != grain || !matches!(work, Background::Ship(_)));
        for slot in self.grains.values_mut() {
            slot.held.retain(|(sender, _)| sender != grain);
        }
        if is_sending {
            self.set_wake(grain, Some(0));
        }
    }
}

fn has_puts(effects: &Effects) -> bool {
    effects.blobs.as_ref().is_some_and(|it| !it.unwritten.is_empty())
}
