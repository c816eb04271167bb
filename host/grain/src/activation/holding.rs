//! How an activation runs the turns of transactions, and is held between them. The rules are in
//! [`transactions`](crate::transactions).
//!
//! **Not here:** the commit protocol ([`settling`](super::settling)).

use std::collections::VecDeque;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::id::{CallId, GrainName};
use granary_core::message::{Caller, Request, RestsOn, Token};
use granary_core::reply_table::Outcome;
use granary_core::system::{Abort, Encoding, Transaction, TransactionRequest};
use granary_core::time::Time;

use super::departing::departing;
use super::{Activation, Now, Output, Phase, Running, TurnEnd};
use crate::deliveries::failures::skip_run;
use crate::events::topics;
use crate::rules::Rule;
use crate::staged::TurnEffects;
use crate::transactions::conclusion::{Conclusion, Next};
use crate::transactions::decisions::Decisions;
use crate::transactions::failures::{aborting_reply, conflict};
use crate::transactions::lock::{Hold, Lock};

/// A run's ID and its prepared participants.
pub(super) type Decision = (CallId, Arc<Vec<GrainName>>);
/// Who waits for a reply. Nobody does if the grain has concluded the request from its root's answer.
pub(super) type Asker = Option<(Token, Caller)>;

#[derive(Debug, Default)]
pub(super) struct Transactions {
    pub(super) lock: Lock,
    pub(super) decisions: Decisions,
    /// Steps of the commit protocol. They bypass the mailbox, which may be blocked by the transaction that they end.
    pub(super) requests: VecDeque<(Asker, TransactionRequest)>,
    /// What the turn that is ending has left.
    pub(super) ended: Option<(Box<Conclusion>, Box<TurnEffects>)>,
    /// Whether a commit is being appended that leaves the phase as it is.
    pub(super) is_appending: bool,
    /// Whether this activation is known to have made a commit, which outranks those that only a minority has.
    pub(super) is_sealed: bool,
    pub(super) timer: Option<Time>,
}

impl Transactions {
    /// An instance of a held grain has uncommitted changes, so it must not outlive the activation.
    pub(super) fn may_leave(&self, has_instance: bool) -> bool {
        let is_stored = self
            .lock
            .hold
            .as_ref()
            .is_none_or(|hold| hold.is_prepared && !has_instance);
        is_stored && self.requests.is_empty() && self.decisions.replies.is_empty()
    }

    /// Interrupts the running turn, and returns the callers that wait for a decision.
    pub(super) fn end(self) -> Vec<Token> {
        self.lock.preempt();
        self.decisions.replies.into_values().map(|(token, ..)| token).collect()
    }
}

impl Activation {
    /// The transaction that holds the grain as a participant.
    pub fn holder(&self) -> Option<&Arc<Transaction>> {
        self.hold().map(|hold| &hold.transaction)
    }

    /// The changes of that transaction's calls, which a new instance needs on top of all others.
    pub fn held_changes(&self) -> Option<Delta> {
        self.hold()?.changes()
    }

    pub(super) fn transactions(&mut self) -> &mut Transactions {
        self.transactions.get_or_insert_default()
    }

    fn hold(&self) -> Option<&Hold> {
        self.transactions.as_ref()?.lock.hold.as_ref()
    }

    pub(super) fn is_prepared(&self) -> bool {
        self.hold().is_some_and(|hold| hold.is_prepared)
    }

    /// The effects that the holder's next call starts with.
    pub(super) fn held_effects(&self) -> Option<TurnEffects> {
        let mut effects = self.hold()?.effects()?.clone();
        // A read's ephemeral events leave at once, and must not take those of earlier calls along.
        if matches!(&self.phase, Phase::Running(running) if !running.may_commit) {
            effects.events.iter_mut().for_each(|events| events.ephemeral.clear());
        }
        Some(effects)
    }

    /// Returns the request if it can run on the instance as that is.
    pub(super) fn admit_held(
        &mut self,
        now: Now,
        request: Box<Request>,
        out: &mut Vec<Output>,
    ) -> Option<Box<Request>> {
        let Some(callee) = request.branch.as_ref().and_then(|branch| branch.callee) else {
            return Some(request);
        };
        if self.hold().is_none() && !Rule::CountCalls.holds() {
            return Some(request);
        }
        let must_upgrade = self.must_upgrade(now, &request);
        let Some(hold) = self.transactions().lock.hold.as_mut().filter(|_| !must_upgrade) else {
            self.end_hold(out);
            self.abort_call(now, request.token, Abort::Conflict, &conflict(), out);
            return None;
        };
        if hold.roll_back(callee.calls) {
            self.drop_instance(out);
            self.mailbox.push(request);
        } else if hold.effects().is_some_and(TurnEffects::deletes) {
            let detail =
                "an earlier call of the same atomic method has deleted the grain: send a message to create it again";
            self.fail(request.token, CallFailure::before(Code::EffectNotAllowed, detail), out);
        } else if let Err(failure) = hold.reserve(request.chain.last() == Some(&hold.transaction.root.id())) {
            self.abort_call(now, request.token, Abort::Refused, &failure, out);
        } else {
            return Some(request);
        }
        None
    }

    /// Frees what a turn or an upgrade has locked. A participant keeps its claims until it is settled.
    pub(super) fn end_turn_locks(&mut self) {
        let mut is_participant = false;
        if let Some(Transactions { lock, ended, .. }) = self.transactions.as_deref_mut() {
            let is_callee = ended
                .as_ref()
                .is_some_and(|(it, _)| matches!(it.next, Next::Reply { .. }));
            lock.running.take_if(|_| !is_callee);
            (lock.blocked_since, is_participant) = (None, is_callee || lock.hold.is_some());
        }
        if !is_participant {
            self.end_claims();
        }
    }

    /// Carries out a turn's conclusion. Returns the turn if it is to end like any other.
    pub(super) fn end_transaction(
        &mut self,
        now: Now,
        mut running: Running,
        end: TurnEnd,
        out: &mut Vec<Output>,
    ) -> Option<(Running, TurnEnd, Option<Decision>)> {
        let Some((conclusion, effects)) = self.transactions.as_mut().and_then(|it| it.ended.take()) else {
            return Some((running, end, None));
        };
        let Conclusion {
            is_undone,
            next,
            release,
        } = *conclusion;
        out.extend(release.map(Output::Transaction));
        // A read of a new grain is undone only to discard `activate`, so its ephemeral events stand.
        let has_read = !running.may_commit && matches!(end, TurnEnd::Done(_));
        let effects = (!is_undone || has_read).then_some(*effects);
        if is_undone {
            self.undo(out);
        }
        match (next, end) {
            (
                Next::Reply {
                    reply,
                    is_held,
                    changes,
                },
                _,
            ) => {
                self.end_call(now, is_held, changes, effects, out);
                // The vote confirms a participant's state later, and waits for its commits.
                let (caller, rests_on) = match is_held {
                    true => (Caller::Grain, RestsOn::Nothing),
                    false => (running.caller, RestsOn::State),
                };
                self.answer(now, (running.token, caller), Ok(reply), rests_on, 0, out);
                None
            }
            (Next::Rerun(request), _) => {
                self.rerun(&running, request, out);
                None
            }
            (Next::Error, TurnEnd::Undone(failure)) if running.may_commit => {
                let running = self.end_with_error(now, running, &failure, out)?;
                Some((running, TurnEnd::Undone(failure), None))
            }
            (next, end) => {
                effects.into_iter().for_each(|effects| self.stage(effects));
                running.may_commit &= !(is_undone && matches!(end, TurnEnd::Done(_)));
                let decision = match next {
                    Next::Decide(id, participants) => Some((id, participants)),
                    _ => None,
                };
                Some((running, end, decision))
            }
        }
    }

    fn end_call(
        &mut self,
        now: Now,
        is_held: bool,
        changes: Option<Delta>,
        effects: Option<TurnEffects>,
        out: &mut Vec<Output>,
    ) {
        let lock = &mut self.transactions().lock;
        let (transaction, _) = lock.running.take().expect("the call has set its transaction");
        let hold = is_held.then(|| lock.hold.get_or_insert_with(|| Hold::new(transaction, now.time)));
        match (hold.zip(changes), effects) {
            (Some((hold, changes)), Some(effects)) => hold.add_savepoint(changes, effects),
            (None, Some(effects)) if effects.events.is_some() => topics::accept_read(self.ledger(now), effects),
            _ => {}
        }
        if !is_held {
            self.end_hold(out);
        } else if self.hold().is_some_and(|hold| !hold.has(1)) {
            // No call stands, so the caller may give the values that this one has claimed to another grain.
            self.end_claims();
        }
    }

    /// Undoes the holder's calls. Its root finds that out with its next request.
    pub(super) fn end_hold(&mut self, out: &mut Vec<Output>) {
        let hold = self.transactions().lock.hold.take();
        assert!(
            !hold.as_ref().is_some_and(|hold| hold.is_prepared),
            "only its root can end a prepared transaction"
        );
        if hold.is_some_and(|hold| hold.has(1)) {
            self.drop_instance(out);
        }
        self.end_claims();
    }

    /// Puts an aborted root's request back, behind the older calls that it has given way to.
    fn rerun(&mut self, running: &Running, mut request: Box<Request>, out: &mut Vec<Output>) {
        if let Some((_, batch)) = self.effects.as_mut().and_then(|active| active.delivery.take()) {
            let next_run = request.next_run.take();
            request = batch;
            request.next_run = next_run;
            self.active().slice_ends = None;
            self.mailbox.end_slice();
        }
        match running.token {
            Some(_) if !self.departing => self.mailbox.push_rerun(request),
            token => {
                self.forget_call(running.once);
                token.into_iter().for_each(|token| self.fail(token, departing(), out));
            }
        }
    }

    /// Commits what has to outlast an application error. Returns the turn if that is nothing special.
    fn end_with_error(
        &mut self,
        now: Now,
        running: Running,
        failure: &CallFailure,
        out: &mut Vec<Output>,
    ) -> Option<Running> {
        if running.is_system {
            self.ledger(now);
            let active = self.active();
            let skipped = active
                .delivery
                .take_if(|(delivery, _)| skip_run(&mut active.ledger, &delivery.origin));
            let Some((delivery, request)) = skipped else {
                return Some(running);
            };
            let reply = active.after(now, &delivery, request);
            self.record(now, running, reply, out);
            return None;
        }
        if running.once.is_none() {
            return Some(running);
        }
        // A repeat could otherwise succeed after its caller has acted on the error.
        let outcome = Outcome::Undone {
            error: failure.error.clone(),
            message: failure.detail.clone(),
            status: failure.status,
        };
        self.ledger(now).touch();
        self.record_outcome(now, running, outcome, out);
        None
    }

    /// Has the holder or waiting calls give way.
    pub(super) fn arbitrate(&mut self, now: Now, out: &mut Vec<Output>) {
        let is_busy = matches!(self.phase, Phase::Running(_) | Phase::Upgrading(_));
        loop {
            let Some(Transactions { lock, .. }) = self.transactions.as_deref() else {
                return;
            };
            let mut refusal = None;
            let refused = self.mailbox.take_branch(|branch| {
                refusal = lock.refusal(branch, is_busy, now.time);
                refusal.is_some()
            });
            if let Some((request, (abort, failure))) = refused.zip(refusal) {
                self.abort_call(now, request.token, abort, &failure, out);
            } else if !lock.must_give_way(self.mailbox.branches().next()) {
                return;
            } else if matches!(self.phase, Phase::Cold | Phase::Idle) {
                self.end_hold(out);
            } else if !Rule::ReadsGiveWay.holds() && matches!(&self.phase, Phase::Running(it) if !it.may_commit) {
                return;
            } else {
                return lock.preempt();
            }
        }
    }

    fn abort_call(&mut self, now: Now, token: Token, abort: Abort, failure: &CallFailure, out: &mut Vec<Output>) {
        let reply = aborting_reply(abort, failure).to_bytes();
        self.answer(now, (Some(token), Caller::Grain), Ok(reply), RestsOn::Nothing, 0, out);
    }

    /// Asks the root if that is due, and notes when anything is due next.
    pub(super) fn set_timers(&mut self, now: Now, out: &mut Vec<Output>) {
        let is_busy = matches!(self.phase, Phase::Running(_) | Phase::Upgrading(_));
        let Some(Transactions {
            lock,
            decisions,
            requests,
            timer,
            ..
        }) = self.transactions.as_deref_mut()
        else {
            return;
        };
        out.extend(
            lock.hold
                .as_mut()
                .and_then(|hold| hold.ask(now.time))
                .map(Output::Transaction),
        );
        let is_blocking = self.mailbox.branches().any(|branch| lock.blocks(branch, is_busy));
        lock.blocked_since = is_blocking.then(|| lock.blocked_since.unwrap_or(now.time));
        let timeouts = self
            .mailbox
            .branches()
            .filter_map(|branch| lock.timeout_of(branch, is_busy));
        let others = [
            lock.hold.as_ref().and_then(Hold::ask_at),
            decisions.next_at(),
            self.mailbox.next_resumption(now.time),
        ];
        *timer = timeouts.chain(others.into_iter().flatten()).min();
        if timer.is_none()
            && lock.is_unused()
            && decisions.is_empty()
            && requests.is_empty()
            && self.mailbox.branches().next().is_none()
        {
            self.transactions = None;
        }
    }
}
