//! An activation's side of the commit protocol, as a participant and as a root. The rules are in
//! [`transactions`](crate::transactions).

use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{CallId, Lsn};
use granary_core::message::{Caller, RestsOn, Token};
use granary_core::reply_table::Outcome;
use granary_core::system::{Edit, Encoding, SystemChange, TransactionRequest, TransactionVerb};

use super::holding::{Asker, Decision};
use super::pipeline::Pending;
use super::{Activation, CommitOrder, Now, Output, Phase, Running};
use crate::commits;
use crate::rows::committed;
use crate::rules::Rule;
use crate::transactions::intents;
use crate::transactions::lock::Hold;
use crate::transactions::messages::TransactionEvent;

impl Activation {
    /// Goes on with the intent and the decisions that an earlier activation has stored.
    pub(super) fn recover_transactions(&mut self, now: Now, out: &mut Vec<Output>) {
        let Some(effects) = self.effects().filter(|it| it.has_transactions()).cloned() else {
            return;
        };
        let transactions = self.transactions();
        effects
            .decisions
            .keys()
            .for_each(|id| transactions.decisions.send_now(*id));
        let Some(intent) = &effects.intent else { return };
        transactions.lock.hold = Some(Hold::recovered(intent, now.time));
        self.drop_instance(out);
        let claims = &mut self.active().claims;
        let row = effects.row.as_ref().filter(|_| Rule::RecoverClaims.holds());
        claims.pass(claims.round(), row.map_or(&[], |row| &row.wanted));
        // These have only waited for the load.
        for request in Vec::from_iter(std::iter::from_fn(|| self.mailbox.pop())) {
            match self.repeat(now, &request, out) || self.answer_system(now, &request, out) {
                true => self.forget_call(request.once),
                false => self.mailbox.push(request),
            }
        }
    }

    pub(super) fn on_transaction_event(&mut self, now: Now, event: TransactionEvent, out: &mut Vec<Output>) {
        match event {
            _ if matches!(self.phase, Phase::Gone) => {}
            TransactionEvent::Joined(transaction, preemption) => {
                self.transactions().lock.running = Some((transaction, Some(preemption)));
            }
            TransactionEvent::Sent { id, is_applied, seen } => {
                self.horizon = self.horizon.max(seen);
                self.reply_to_decided(now, |decided, _| decided == id, out);
                match is_applied || !Rule::KeepDecision.holds() {
                    _ if !self.has_decided(id) => {}
                    true => self.ledger(now).applied.push(id),
                    false => self.transactions().decisions.send_later(id, now.time),
                }
            }
            TransactionEvent::Asked(id, verb) => {
                let transactions = self.transactions();
                if let Some(hold) = transactions.lock.hold_of(id) {
                    hold.ask_again(now.time);
                    transactions
                        .requests
                        .extend(verb.map(|verb| (None, TransactionRequest { id, verb, calls: 0 })));
                }
            }
        }
    }

    /// Adds the decision to the commit of a root's turn, and holds its reply back.
    pub(super) fn decide(&mut self, now: Now, (id, participants): Decision, running: &mut Running, outcome: &Outcome) {
        self.ledger(now).edit(Edit::Decision(id, Some(participants)));
        self.transactions().decisions.send_now(id);
        if !running.is_system
            && let Some(token) = running.token.take()
        {
            let mut reply = self.reply_with(outcome.clone().into_result(), RestsOn::OwnCommit);
            reply.seq = self.seq.next();
            self.transactions()
                .decisions
                .replies
                .insert(id, (token, running.caller, reply));
        }
    }

    fn has_decided(&self, id: CallId) -> bool {
        self.effects()
            .is_some_and(|effects| effects.decisions.contains_key(&id))
    }

    /// Lets some replies go as soon as their decisions are durable.
    pub(super) fn reply_to_decided(&mut self, now: Now, is_due: impl Fn(CallId, Token) -> bool, out: &mut Vec<Output>) {
        let Some(transactions) = &mut self.transactions else {
            return;
        };
        let due = Vec::from_iter(
            transactions
                .decisions
                .replies
                .extract_if(.., |id, (token, ..)| is_due(*id, *token)),
        );
        for (_, (token, caller, reply)) in due {
            self.horizon = self.horizon();
            self.send_reply(now, (Some(token), caller), reply, 0, out);
        }
    }

    pub(super) fn withdraw_from_transactions(&mut self, now: Now, token: Token, out: &mut Vec<Output>) {
        self.reply_to_decided(now, |_, waiting| waiting == token, out);
        let Some(transactions) = &mut self.transactions else {
            return;
        };
        let is_its = |(asker, _): &(Asker, _)| asker.is_some_and(|(own, _)| own == token);
        if let Some(at) = transactions.requests.iter().position(is_its) {
            transactions.requests.remove(at);
            self.fail(token, CallFailure::deadline(Committed::No), out);
        }
    }

    pub(super) fn fail_transaction_requests(&mut self, failure: &CallFailure, out: &mut Vec<Output>) {
        let Some(transactions) = &mut self.transactions else {
            return;
        };
        for (token, _) in std::mem::take(&mut transactions.requests)
            .into_iter()
            .filter_map(|(asker, _)| asker)
        {
            self.fail(token, failure.clone(), out);
        }
    }

    /// Does all that transactions need before the mailbox's turn. Returns false if a commit has to be appended first.
    pub(super) fn serve_transactions(&mut self, now: Now, out: &mut Vec<Output>) -> bool {
        self.transactions().timer = None;
        loop {
            let is_appending = matches!(
                self.phase,
                Phase::Committing(..) | Phase::Recording(..) | Phase::Switching(..) | Phase::Leaving
            );
            if is_appending || self.transactions().is_appending {
                return false;
            }
            let may_serve = matches!(self.phase, Phase::Cold | Phase::Idle | Phase::Running(_));
            let Some((asker, request)) = self.transactions().requests.pop_front_if(|_| may_serve) else {
                break;
            };
            if !self.serve_step(now, asker, request, out) {
                self.transactions().requests.push_front((asker, request));
            }
        }
        if let Some((transactions, active)) = self.transactions.as_mut().zip(self.effects.as_ref()) {
            let due = transactions.decisions.take_due(&active.ledger, self.seq, now.time);
            out.extend(due.into_iter().map(Output::Transaction));
        }
        self.arbitrate(now, out);
        true
    }

    /// Returns false if the request has to be served again after the load or the commit that this has ordered.
    fn serve_step(&mut self, now: Now, asker: Asker, request: TransactionRequest, out: &mut Vec<Output>) -> bool {
        use TransactionVerb::{Abort, Commit, IsRunning, Outcome, Prepare, Release};
        let TransactionRequest { id, verb, calls } = request;
        let (is_loaded, has_decided) = (self.reply_clock.is_some(), self.has_decided(id));
        let (is_sealed, lock) = (self.transactions().is_sealed, &mut self.transactions().lock);
        let is_running = lock.is_running(id);
        let (reply, rests_on) = match (verb, lock.hold_of(id).filter(|_| !is_running)) {
            (Commit | Abort | Outcome, _) if !is_loaded => {
                self.phase = Phase::Loading;
                out.push(Output::Load);
                return false;
            }
            (Prepare, Some(hold)) if hold.is_prepared && !Rule::DurableVote.holds() => {
                (true.to_bytes(), RestsOn::Nothing)
            }
            (Prepare, Some(hold)) if hold.is_prepared => (true.to_bytes(), RestsOn::OwnCommit),
            (Prepare, Some(hold)) if hold.has(calls) || !Rule::CountCalls.holds() => {
                let has_rolled_back = hold.roll_back(calls);
                let table_version = hold.effects().and_then(|effects| effects.row.as_ref()?.table_version);
                let intent = Edit::Intent(Some(Arc::new(hold.prepare(now.wall_ms))));
                if has_rolled_back {
                    self.drop_instance(out);
                }
                let row = table_version.map(|version| committed::announce_intent(self.ledger(now), version));
                self.commit_interim(now, row.into_iter().chain([intent]), out);
                return false;
            }
            (Commit | Abort, Some(hold)) if hold.is_prepared => {
                self.settle(now, asker, verb == Commit, out);
                return true;
            }
            (Commit, _) if !Rule::ConfirmApplication.holds() => (Vec::new(), RestsOn::Nothing),
            // Only a quorum can tell that no later activation has the intent.
            (Commit, _) => (Vec::new(), RestsOn::State),
            (Release | Abort, Some(hold)) if !hold.is_prepared => {
                self.end_hold(out);
                (true.to_bytes(), RestsOn::State)
            }
            (Prepare | Release | Abort, _) => {
                lock.note_release(id);
                (false.to_bytes(), RestsOn::Nothing)
            }
            (IsRunning, _) => ((is_running || has_decided).to_bytes(), RestsOn::Nothing),
            (Outcome, _) if is_running => (None::<bool>.to_bytes(), RestsOn::Nothing),
            (Outcome, _) if has_decided || is_sealed || !Rule::SealAbort.holds() => {
                (Some(has_decided).to_bytes(), RestsOn::State)
            }
            (Outcome, _) => {
                self.commit_interim(now, None, out);
                return false;
            }
        };
        if let Some((token, mut caller)) = asker {
            match rests_on {
                RestsOn::Nothing => caller = Caller::Grain,
                // Other grains act on this, so it is durable whatever the type promises its clients.
                _ => self.horizon = self.horizon(),
            }
            self.answer(now, (Some(token), caller), Ok(reply), rests_on, 0, out);
        }
        true
    }

    /// Makes a commit that leaves a running turn's and a participant's effects valid.
    fn commit_interim(&mut self, now: Now, edits: impl IntoIterator<Item = Edit>, out: &mut Vec<Output>) {
        let ledger = self.ledger(now);
        let edits = committed::repeat(ledger).into_iter().chain(edits).collect();
        let effects = Some(ledger.interim_change(edits));
        let (makes, replies) = self.without_turn(Vec::new());
        (self.seq, self.transactions().is_appending) = (self.seq.next(), true);
        out.push(Output::Commit(CommitOrder {
            seq: self.seq,
            makes,
            system: SystemChange { replies, effects },
        }));
    }

    /// Notes the position of such a commit. Returns false for any other.
    pub(super) fn interim_appended(&mut self, now: Now, lsn: Lsn, bytes: usize) -> bool {
        let Some(transactions) = self.transactions.as_mut().filter(|it| it.is_appending) else {
            return false;
        };
        (transactions.is_appending, transactions.is_sealed) = (false, true);
        self.active().ledger.lsn = lsn;
        if lsn > now.durable {
            self.pipeline.push(Pending {
                place: lsn,
                bytes,
                answer: None,
            });
        }
        true
    }

    /// Applies or discards the intent.
    fn settle(&mut self, now: Now, asker: Asker, is_committed: bool, out: &mut Vec<Output>) {
        let intent = self.effects().and_then(|effects| effects.intent.clone());
        let intent = intent.expect("a prepared grain has an intent");
        let changes = match is_committed.then(|| intents::decode(&intent)).transpose() {
            Ok(changes) => changes.flatten(),
            // The grain stays held, and is reported like any whose intent grows old.
            Err(error) => {
                let failure = CallFailure::before(Code::Internal, format!("cannot decode the grain's intent: {error}"));
                return asker
                    .into_iter()
                    .for_each(|(token, _)| self.fail(token, failure.clone(), out));
            }
        };
        let lock = &mut self.transactions().lock;
        (lock.hold, lock.blocked_since) = (None, None);
        self.end_claims();
        self.ledger(now).edit(Edit::Intent(None));
        let mut running = Running::of(None);
        if let Some((token, caller)) = asker {
            running.token = Some(token);
            running.caller = if Rule::DurableApplication.holds() {
                caller
            } else {
                Caller::Grain
            };
        }
        let Some((delta, mut effects)) = changes else {
            if !intent.delta.is_empty() {
                self.drop_instance(out);
            }
            return self.record(now, running, Vec::new(), out);
        };
        // The decision is final, so no replica may refuse this row. The intent's commit has passed the fence in its place.
        effects.row.iter_mut().for_each(|row| row.table_version = None);
        running.delete = commits::accept_prepared(self.ledger(now), effects);
        out.push(Output::Apply(delta));
        self.stand(now, running, Ok(Vec::new()), Vec::new(), out);
    }
}
