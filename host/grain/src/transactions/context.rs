//! A running method's view of its transaction, and its calls within it.
//!
//! **Not here:** what becomes of the method when it ends ([`conclusion`](super::conclusion)).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{CallId, GrainId, GrainName, Lsn};
use granary_core::message::{Envelope, Reply, Request, Work};
use granary_core::system::{Abort, Branch, BranchReply, Participant, RunHistory, Transaction};
use granary_core::time::Time;
use granary_schema::description::Contract;

use super::failures::{abort_for, conflict, is_trap};
use super::lock::WAIT;
use super::messages::decode;
use super::preemption::Preemption;
use crate::environment::Environment;
use crate::live::recorder::{self, Recorder};
use crate::report::Report;
use crate::routing;
use crate::rules::Rule;
use crate::waiting::before;

/// Calls of one run, at all depths. Stops a fan-out that multiplies at each level.
const CALL_LIMIT: u32 = 10_000;
/// Grains that one run may hold. Every call to another host lists them.
const PARTICIPANT_LIMIT: usize = 1024;
/// How long a run waits for a cached read. That is made outside the transaction, so nothing gives way to it.
const CACHED_READ_TIMEOUT: Duration = Duration::from_millis(250);
/// A call that fails with less time left than this has run into its deadline.
const DEADLINE_MARGIN: Duration = Duration::from_millis(25);
/// The version of a cached reply, which a participant's random one does not equal.
const UNKNOWN_VERSION: u64 = 0;

type CallResult = Result<Vec<u8>, CallFailure>;

/// One method in a transaction.
pub(crate) struct Context {
    pub(crate) role: Role,
    /// Whether the method's own error undoes it. A callee with earlier rules keeps its changes.
    pub(crate) is_atomic: bool,
    pub(super) is_handler: bool,
    pub(crate) method: Arc<str>,
    holds_reads: bool,
    state: Mutex<State>,
}

pub(crate) enum Role {
    Root(RunHistory),
    /// The first method, of a type that has no commit for a decision. It occupies no grain, so each of its reads is a root.
    Stateless,
    Callee(Arc<Branch>),
}

#[derive(Default)]
pub(super) struct State {
    /// Set from the method's first call on.
    pub(super) run: Option<(Arc<Transaction>, Preemption)>,
    /// `None` until the method's first call.
    participants: Option<Arc<BTreeMap<GrainName, Participant>>>,
    /// The participants that this method has added or called, at any depth.
    pub(super) reached: BTreeMap<GrainName, Participant>,
    /// Callees that may be held although they have not said so.
    pub(super) unanswered: BTreeSet<GrainName>,
    pub(super) reads: Vec<(GrainId, u64)>,
    pub(super) call_count: u32,
    pub(super) has_trapped: bool,
    pub(super) abort: Option<(Abort, CallFailure)>,
    /// Webhooks that the method has begun and not recorded.
    pub(super) open_webhooks: BTreeSet<String>,
    pub(super) seen: Lsn,
}

impl Context {
    /// `None` if the request's method runs outside a transaction.
    pub(crate) fn of(contract: &Contract, request: &Request) -> Result<Option<Box<Context>>, CallFailure> {
        let Work::Call { method, .. } = &request.work else {
            return Ok(None);
        };
        let atomic = contract.atomic_method(method);
        // A non-atomic attempt has committed calls, and only its record keeps the next one from repeating them.
        let is_half_done = || {
            request.record.as_ref().is_some_and(|record| record.has_effects())
                || request.rerun.as_ref().is_some_and(|rerun| !rerun.calls.is_empty())
        };
        let role = match &request.branch {
            Some(_) if contract.is_non_atomic(method) => {
                let detail = format!(
                    "`{method}` is non-atomic, so an atomic method cannot call it: send it as a message, or mark the caller \
                     as non-atomic too"
                );
                return Err(CallFailure::before(Code::EffectNotAllowed, detail));
            }
            Some(branch) => Role::Callee(branch.clone()),
            None if atomic.is_none() || is_half_done() => return Ok(None),
            None if contract.description.stateless => Role::Stateless,
            None => Role::Root(match &request.next_run {
                Some(next) => next.history.clone(),
                None => RunHistory {
                    arrived_ms: request.arrived_ms,
                    ..RunHistory::default()
                },
            }),
        };
        let is_below_serializable = request.branch.as_ref().is_some_and(|branch| branch.holds_reads);
        Ok(Some(Box::new(Context {
            role,
            is_atomic: atomic.is_some(),
            is_handler: atomic.is_some_and(|it| it.http),
            method: method.clone(),
            holds_reads: is_below_serializable || atomic.is_some_and(|it| it.serializable),
            state: Mutex::default(),
        })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn branch(&self) -> Option<&Branch> {
        match &self.role {
            Role::Callee(branch) => Some(branch),
            Role::Root(_) | Role::Stateless => None,
        }
    }

    /// Whether the transaction holds this other grain.
    pub(crate) fn holds(&self, grain: &GrainName) -> bool {
        self.state().reached.contains_key(grain) || self.branch().is_some_and(|it| it.participants.contains_key(grain))
    }

    pub(crate) fn has_participants(&self) -> bool {
        !self.state().reached.is_empty()
    }

    /// Whether this is a root that has called nobody and is not aborted.
    pub(crate) fn is_alone(&self) -> bool {
        let state = self.state();
        matches!(self.role, Role::Root(_)) && state.run.is_none() && state.abort.is_none()
    }

    /// Fails once the run is aborted. A guest cannot be stopped in the middle, so it gets this for all further calls.
    pub(crate) fn check(&self) -> Result<(), CallFailure> {
        self.state()
            .abort
            .as_ref()
            .map_or(Ok(()), |(_, failure)| Err(failure.clone()))
    }

    /// Aborts the run, and returns the first reason for that.
    pub(crate) fn abort(&self, abort: Abort, mut failure: CallFailure) -> CallFailure {
        (failure.committed, failure.aftermath) = (Committed::No, None);
        // `moved` would be taken to be about this grain.
        if failure.code == Code::Moved {
            failure.code = Code::NoQuorum;
        }
        self.state().abort.get_or_insert((abort, failure)).1.clone()
    }

    /// Notes the failure of an effect, a lookup or a claim.
    pub(crate) fn observe(&self, failure: &CallFailure) {
        if let Some(abort) = abort_for(failure) {
            self.abort(abort, failure.clone());
        }
    }

    /// Aborts a run that has waited too long for another turn's claim. That turn may be waiting for one of the run's grains or values.
    pub(crate) fn check_claim_wait(&self, waited: Duration) -> Result<(), CallFailure> {
        let pauses = match &self.role {
            Role::Callee(branch) => branch.transaction.history.pauses,
            Role::Root(history) => history.pauses,
            Role::Stateless => return Ok(()),
        };
        if waited < WAIT.delay(pauses) || !Rule::ClaimTimeout.holds() {
            return Ok(());
        }
        let detail = "another grain's running turn has claimed the same unique value";
        Err(self.abort(Abort::Blocked, CallFailure::before(Code::Deadline, detail)))
    }

    pub(crate) fn set_webhook_open(&self, id: String, is_open: bool) {
        match is_open {
            true => self.state().open_webhooks.insert(id),
            false => self.state().open_webhooks.remove(&id),
        };
    }

    /// The highest position in the log that a reply rests on.
    pub(crate) fn seen(&self) -> Lsn {
        self.state().seen
    }

    /// Makes the calls that a guest has made at once.
    pub(crate) async fn call_all(
        &self,
        env: &dyn Environment,
        live: Option<&Recorder>,
        calls: Vec<Envelope>,
    ) -> Vec<CallResult> {
        let (count, (transaction, preemption)) = (calls.len(), self.join(env));
        let holds_any = calls.iter().any(|call| self.must_hold(&transaction, call));
        let is_serial = transaction.history.is_serial || (holds_any && Rule::SerialWrites.holds());
        let (mut calls, mut results) = (calls.into_iter(), Vec::with_capacity(count));
        while results.len() < count {
            let group = Vec::from_iter(calls.by_ref().take(if is_serial { 1 } else { count }));
            let sent = match preemption.is_requested() {
                true => None,
                false => before(preemption.requested(), self.call_group(env, live, &transaction, group)).await,
            };
            match sent.unwrap_or_else(|| Err(self.abort(Abort::Conflict, conflict()))) {
                Ok(some) => results.extend(some),
                Err(failure) => return vec![Err(failure); count],
            }
        }
        results
    }

    /// Tells the activation that its turn is going to wait within a transaction. Most methods never do.
    fn join(&self, env: &dyn Environment) -> (Arc<Transaction>, Preemption) {
        if let Some(run) = self.state().run.clone() {
            return run;
        }
        let begin = |history: &RunHistory| {
            let (mut id, mut history) = (CallId([0; 16]), history.clone());
            env.fill_random(&mut id.0);
            if history.tie_breaker == 0 {
                history.tie_breaker = u64::from_le_bytes(std::array::from_fn(|at| id.0[at]));
            }
            if !Rule::FreshRunIds.holds() {
                id = CallId(u128::from(history.tie_breaker).to_le_bytes());
            }
            Arc::new(Transaction {
                id,
                root: env.name().clone(),
                method: self.method.clone(),
                history,
            })
        };
        let transaction = match &self.role {
            Role::Root(history) => begin(history),
            Role::Stateless => begin(&RunHistory::default()),
            Role::Callee(branch) => branch.transaction.clone(),
        };
        let run = (transaction, Preemption::default());
        if let Some(activation) = env.claimant() {
            activation.join(run.0.clone(), run.1.clone());
        }
        self.state().run.insert(run).clone()
    }

    fn must_hold(&self, transaction: &Transaction, call: &Envelope) -> bool {
        !call.is_read() || self.holds_reads || transaction.history.held_reads.contains(&call.grain.id())
    }

    /// Makes concurrent calls. Fails if the run is aborted.
    async fn call_group(
        &self,
        env: &dyn Environment,
        live: Option<&Recorder>,
        transaction: &Arc<Transaction>,
        calls: Vec<Envelope>,
    ) -> Result<Vec<CallResult>, CallFailure> {
        self.check()?;
        let is_concurrent = calls.len() > 1 || self.branch().is_some_and(|branch| branch.is_concurrent);
        let (mut envelopes, mut callees) = (Vec::new(), Vec::new());
        for mut call in calls {
            if !call.stateless && call.chain.contains(&call.grain.id()) {
                env.report(call.id, Report::Deadlock(&call.grain));
                callees.push(Err(routing::deadlock(&call.grain)));
                continue;
            }
            self.add_branch(transaction, &mut call, is_concurrent)?;
            callees.push(Ok((call.grain.clone(), call.branch.is_some(), call.deadline)));
            envelopes.push(call);
        }
        let is_cached = |call: &Envelope| call.branch.is_none() && !matches!(self.role, Role::Stateless);
        let replies = match envelopes.iter().any(is_cached) {
            true => before(env.sleep(CACHED_READ_TIMEOUT), recorder::call_all(env, live, envelopes)).await,
            false => Some(recorder::call_all(env, live, envelopes).await),
        };
        let mut replies = replies
            .ok_or_else(|| self.abort(Abort::Conflict, conflict()))?
            .into_iter();
        let results = Vec::from_iter(callees.into_iter().map(|callee| {
            let (grain, has_branch, deadline) = callee?;
            let stopped = || (Reply::refused(CallFailure::stopped()), Lsn(0));
            let (reply, seen) = replies.next().unwrap_or_else(stopped);
            self.note_reply(&grain, &reply, seen, has_branch);
            match reply.result {
                Ok(bytes) if has_branch => self.merge(&grain, bytes),
                Ok(value) => Ok(value),
                Err(failure) => Err(self.on_failure(env, &grain, deadline, failure)),
            }
        }));
        self.check().map(|()| results)
    }

    /// Makes a call a part of the transaction, unless it needs none.
    fn add_branch(
        &self,
        transaction: &Arc<Transaction>,
        call: &mut Envelope,
        is_concurrent: bool,
    ) -> Result<(), CallFailure> {
        let (participants, call_count) = {
            let mut state = self.state();
            state.call_count += 1;
            let inherited = || self.branch().map(|it| it.participants.clone()).unwrap_or_default();
            let call_count = state
                .call_count
                .saturating_add(self.branch().map_or(0, |it| it.call_count));
            (state.participants.get_or_insert_with(inherited).clone(), call_count)
        };
        let (callee, must_hold) = (
            participants.get(&call.grain).copied(),
            self.must_hold(transaction, call),
        );
        if call_count > CALL_LIMIT || (must_hold && callee.is_none() && participants.len() >= PARTICIPANT_LIMIT) {
            let detail = format!(
                "an atomic method may make {CALL_LIMIT} calls and hold {PARTICIPANT_LIMIT} grains, including those of its \
                 callees: use messages or a task for more"
            );
            return Err(self.abort(Abort::Refused, CallFailure::before(Code::TooLarge, detail)));
        }
        if must_hold && is_concurrent && Rule::SerialWrites.holds() {
            return Err(self.abort(Abort::Concurrent, conflict()));
        }
        // A cached reply must neither miss the run's changes nor show them to others.
        let may_be_cached = !must_hold && participants.is_empty() && transaction.history.aborts == 0;
        if matches!(self.role, Role::Stateless) || (may_be_cached && !call.max_age.is_zero()) {
            return Ok(());
        }
        if !call.stateless {
            self.state().unanswered.insert(call.grain.clone());
        }
        call.max_age = Duration::ZERO;
        call.branch = Some(Arc::new(Branch {
            transaction: transaction.clone(),
            participants,
            callee,
            call_count,
            holds_callee: !call.stateless && (must_hold || callee.is_some()),
            holds_reads: self.holds_reads,
            is_concurrent,
        }));
        Ok(())
    }

    fn note_reply(&self, callee: &GrainName, reply: &Reply, seen: Lsn, has_branch: bool) {
        let mut state = self.state();
        state.seen = state.seen.max(seen);
        if !has_branch {
            state.reads.push((callee.id(), UNKNOWN_VERSION));
        } else if !matches!(&reply.result, Err(failure) if failure.committed == Committed::Unknown) {
            state.unanswered.remove(callee);
        }
    }

    /// Takes over what a callee has added to the transaction, and returns its method's result.
    fn merge(&self, callee: &GrainName, reply: Vec<u8>) -> CallResult {
        let reply: BranchReply = decode(Ok(reply)).map_err(|failure| self.abort(Abort::Refused, failure))?;
        {
            let mut state = self.state();
            if !reply.participants.is_empty() {
                Arc::make_mut(state.participants.get_or_insert_default()).extend(reply.participants.clone());
            }
            state.reached.extend(reply.participants);
            state.reads.extend(reply.reads);
            state.call_count = state.call_count.saturating_add(reply.call_count);
            state.has_trapped |= reply.has_trapped;
            // A call that aborts frees its grains, which a concurrent call then reports as a conflict. The next run needs the cause.
            if reply.abort.is_some() && Rule::AbortCause.holds() {
                state.abort.take_if(|(earlier, _)| *earlier == Abort::Conflict);
            }
        }
        let committed = if reply.stands { Committed::Yes } else { Committed::No };
        let result = reply.result.map(Vec::from).map_err(|error| error.to_failure(committed));
        match reply.abort {
            // An activation does not know its grain's name.
            Some(Abort::Blocked)
                if reply.call_count == 0
                    && let Err(failure) = &result =>
            {
                let detail = format!(
                    "gave up waiting for `{callee}`: {}; nothing was changed",
                    failure.detail
                );
                Err(self.abort(Abort::Blocked, CallFailure::before(failure.code, detail)))
            }
            Some(abort) => Err(self.abort(abort, result.err().unwrap_or_else(conflict))),
            None => result,
        }
    }

    /// Handles the failure of a request that no method of the transaction has answered.
    pub(super) fn on_failure(
        &self,
        env: &dyn Environment,
        callee: &GrainName,
        deadline: Time,
        mut failure: CallFailure,
    ) -> CallFailure {
        self.state().has_trapped |= is_trap(&failure);
        let Some(abort) = abort_for(&failure) else {
            return failure;
        };
        // The call's own doubt is none for the run, which commits nothing.
        if failure.code == Code::Deadline || failure.committed == Committed::Unknown {
            failure.detail = format!("`{callee}` has not answered in time; nothing was changed");
        }
        let is_late = env.time_left(deadline) < DEADLINE_MARGIN;
        self.abort(if is_late { Abort::Refused } else { abort }, failure)
    }
}
