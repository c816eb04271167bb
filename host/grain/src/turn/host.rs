//! Answers a guest's imports while one of its methods runs. Each feature has its part in its own `functions.rs`.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::Functions;
use granary_core::guest::{
    EffectOutcome, FunctionName, GuestCall, GuestCallError, GuestEffect, GuestEvent, GuestFetch, LogLevel, LogSource,
    Refusal, Replies, TurnHost,
};
use granary_core::id::{CallId, GrainId, GrainKey, GrainName, GrainType, NameError, Seq};
use granary_core::identity::Identity;
use granary_core::message::{CALL_DEPTH_LIMIT, Envelope, Principal, Request, Work};
use granary_core::system::{Abort, Cursor};

use super::calls::{CallResult, Calls};
use super::scope::{Scope, not_allowed};
use crate::deployed::Deployed;
use crate::live::recorder;
use crate::staged::TurnEffects;
use crate::transactions::context::{Context, Role};
use crate::{earlier, events, messages, requests, schedules};

mod functions;

/// The host's side of one method's call.
///
/// The guest and its turn take turns, so the locks are never contended. They are here because a guest on a fiber may change
/// threads while it holds this.
pub(crate) struct Imports {
    pub(crate) scope: Scope,
    /// The grain's last commit.
    seq: Seq,
    is_handler: bool,
    calls: Mutex<Calls>,
    /// Set if the guest can change them.
    effects: Option<Box<Mutex<TurnEffects>>>,
}

impl Imports {
    /// Takes `effects` if the guest can change them.
    pub(super) fn new(scope: Scope, seq: Seq, request: &Request, effects: &mut TurnEffects) -> Arc<Imports> {
        let Deployed {
            contract,
            imports_effects,
            ..
        } = &*scope.running;
        let has_effects =
            *imports_effects || contract.tasks.is_some() || effects.step.is_some() || contract.serves_http;
        let is_staged = has_effects && !contract.description.stateless;
        let is_handler = contract.serves_http
            && matches!(&request.work, Work::Call { method, .. } if contract.handler(method).is_some());
        Arc::new(Imports {
            is_handler,
            calls: Mutex::new(Calls::new(scope.env.name(), contract, request)),
            effects: is_staged.then(|| Box::new(Mutex::new(std::mem::take(effects)))),
            scope,
            seq,
        })
    }

    pub(crate) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().expect("no panic under this lock")
    }

    /// The effects so far of a turn that involves tasks.
    pub(crate) fn effects(&self) -> MutexGuard<'_, TurnEffects> {
        self.staged().expect("a turn that involves tasks has effects")
    }

    fn staged(&self) -> Result<MutexGuard<'_, TurnEffects>, CallFailure> {
        let effects = self.effects.as_ref().ok_or_else(|| not_allowed("a stateless type"))?;
        Ok(effects.lock().expect("no panic under this lock"))
    }

    /// Gives back what [`Imports::new`] has taken.
    pub(super) fn return_effects(&self, effects: &mut TurnEffects) {
        if self.effects.is_some() {
            *effects = std::mem::take(&mut self.effects());
        }
    }

    /// Makes concurrent calls. Each result comes with whether its call is known to be a write.
    async fn call_all(&self, calls: Vec<GuestCall>) -> Vec<(CallResult, bool)> {
        let (env, count) = (&*self.scope.env, calls.len());
        let may_call = match self.scope.transaction() {
            // Whatever a callee makes of this grain's state commits only after it.
            Some(transaction) if calls.iter().all(|call| call.kind != earlier::calls::ROWS_TYPE) => {
                self.may_call_within(transaction).await
            }
            _ => self.may_call().await,
        };
        if let Err(failure) = may_call {
            self.note_in_transaction(&failure);
            return vec![(Err(failure), false); count];
        }
        let chain: Arc<[GrainId]> = self.scope.waiting.iter().copied().chain([env.id()]).collect();
        let (mut results, mut prepared) = (vec![(None, false); count], Vec::with_capacity(count));
        for ((result, is_write), call) in results.iter_mut().zip(calls) {
            if call.kind == earlier::calls::ROWS_TYPE {
                let seen = self.calls().seen;
                let answer = Box::pin(earlier::calls::answer_rows(&self.scope, call, seen)).await;
                *result = Some(answer.inspect_err(|failure| self.note_in_transaction(failure)));
                continue;
            }
            match self.envelope(call, &chain).await {
                Ok((envelope, callee)) => {
                    *is_write = matches!(envelope.work, Work::Call { read: false, .. });
                    self.calls().has_written |= *is_write;
                    prepared.push((result, envelope, callee));
                }
                Err(failure) => {
                    self.note_in_transaction(&failure);
                    *result = Some(Err(self.calls().unsent(failure)));
                }
            }
        }
        if let Some(transaction) = self.scope.transaction() {
            let (slots, envelopes): (Vec<_>, _) =
                prepared.into_iter().map(|(slot, envelope, _)| (slot, envelope)).unzip();
            let replies = Box::pin(transaction.call_all(env, self.scope.follower(), envelopes)).await;
            slots
                .into_iter()
                .zip(replies)
                .for_each(|(slot, reply)| *slot = Some(reply));
            self.calls().seen = transaction.seen();
        } else if let Err(failure) = self.call_separately(prepared).await {
            return vec![(Err(failure), false); count];
        }
        let or_stopped =
            |(result, is_write): (Option<_>, _)| (result.unwrap_or_else(|| Err(CallFailure::stopped())), is_write);
        results.into_iter().map(or_stopped).collect()
    }

    /// Makes calls that each commit alone, and fills in their results.
    async fn call_separately(
        &self,
        prepared: Vec<(&mut Option<CallResult>, Envelope, Arc<Deployed>)>,
    ) -> Result<(), CallFailure> {
        let (env, count) = (&*self.scope.env, prepared.len());
        let (mut envelopes, mut sent) = (Vec::with_capacity(count), Vec::with_capacity(count));
        {
            let (mut calls, wall_ms) = (self.calls(), env.wall_ms());
            calls.begin(prepared.iter().map(|(_, envelope, _)| envelope))?;
            for (result, mut envelope, callee) in prepared {
                let call = envelope.once.map(|once| once.call);
                match calls.replayed(&mut envelope, callee.contract.window, wall_ms) {
                    Some(answer) => *result = Some(calls.end(call, answer)),
                    None => {
                        let is_atomic = matches!(&envelope.work, Work::Call { method, .. } if callee.contract.atomic_method(method).is_some());
                        sent.push((result, call, envelope.is_read(), is_atomic));
                        envelopes.push(envelope);
                    }
                }
            }
        }
        let replies = recorder::call_all(env, self.scope.follower(), envelopes).await;
        let mut calls = self.calls();
        for ((result, call, is_read, is_atomic), (reply, horizon)) in sent.into_iter().zip(replies) {
            if !is_read {
                calls.overtaking.writes.end(call, &reply.result);
            }
            calls.seen = calls.seen.max(horizon);
            *result = Some(match is_atomic && !is_read {
                true => calls.end_atomic(call, reply.result),
                false => calls.end(call, reply.result),
            });
        }
        Ok(())
    }

    /// Waits until the turn may reach other grains.
    async fn may_call(&self) -> Result<(), CallFailure> {
        self.scope.transaction().map_or(Ok(()), |it| it.check())?;
        let interruption = self.calls().overtaking.interruption.clone();
        let may_call = match interruption {
            Some(interruption) => Err(interruption.failure()),
            // Other grains must not see a state that this activation may yet lose.
            None => self.scope.env.settled(self.seq, self.scope.time_left()).await,
        };
        may_call.map_err(|failure| self.calls().unsent(failure))
    }

    /// A transaction's calls wait for no earlier commit. But a speculative turn may have a state that has never existed.
    async fn may_call_within(&self, transaction: &Context) -> Result<(), CallFailure> {
        transaction.check()?;
        match self.seq {
            Seq(0) => self.scope.env.settled(Seq(0), self.scope.time_left()).await,
            _ => Ok(()),
        }
    }

    /// The results of concurrent calls, as the guest gets them.
    fn for_guest<T>(&self, results: Vec<(Result<T, CallFailure>, bool)>) -> Vec<Result<T, GuestCallError>> {
        let failures = results.iter().filter_map(|(result, _)| result.as_ref().err());
        failures.for_each(|failure| self.note_failure(failure));
        let results = self.calls().for_guest(results);
        results.into_iter().map(|result| Ok(result?)).collect()
    }

    /// A call as a request that can go anywhere, and its callee's revision.
    async fn envelope(
        &self,
        call: GuestCall,
        chain: &Arc<[GrainId]>,
    ) -> Result<(Envelope, Arc<Deployed>), CallFailure> {
        let Scope { env, running, .. } = &self.scope;
        let bad = |error: NameError| CallFailure::before(Code::BadArguments, error.to_string());
        let grain = GrainName::new(
            GrainType::new(&call.kind).map_err(bad)?,
            GrainKey::new(&call.key).map_err(bad)?,
        );
        let callee = env.find(running, &grain.kind).await;
        let callee = self.scope.note_type(&grain.kind, callee)?;
        let target = callee.target(Principal::Grain, &call.method)?;
        if !target.read && self.calls().is_in_step {
            // A step that is undone keeps no record of its calls, so its next attempt would repeat this one.
            let detail = format!(
                "a task must await its call of `{}` on `{grain}`, which may write",
                call.method
            );
            return Err(CallFailure::before(Code::EffectNotAllowed, detail));
        }
        if !target.read {
            self.check_write(&grain, &call.method)?;
        }
        if chain.len() >= CALL_DEPTH_LIMIT {
            let detail =
                format!("cannot call `{grain}`: calls are already nested {CALL_DEPTH_LIMIT} deep, which is the limit");
            return Err(CallFailure::before(Code::ChainTooDeep, detail));
        }
        // A cached read is made outside the transaction, where nothing would refuse a non-atomic method.
        let is_cacheable = self.scope.transaction().is_none() || !callee.contract.is_non_atomic(&target.method);
        let is_live = target.read && self.scope.follower().is_some();
        let fingerprint = || callee.contract.fingerprint(&target.method, &call.args);
        let once = self.calls().once(env.name(), &grain, fingerprint);
        let envelope = Envelope {
            id: self.scope.id,
            grain,
            work: target.work(call.args),
            once,
            record: None,
            branch: None,
            chain: chain.clone(),
            deadline: self.scope.callees_deadline(),
            caller: Some(env.id()),
            identity: Identity::Grain(env.name().clone()),
            max_age: if is_cacheable && !is_live {
                target.max_age
            } else {
                Duration::ZERO
            },
            stateless: target.stateless,
            is_live,
            position: None,
            span: self.scope.span,
        };
        Ok((envelope, callee))
    }

    /// Refuses a writing call that nothing could commit. That aborts the run, so that no `catch` hides the mistake.
    fn check_write(&self, callee: &GrainName, method: &str) -> Result<(), CallFailure> {
        let Some(transaction) = self.scope.transaction() else {
            return Ok(());
        };
        let why = match transaction.role {
            _ if !self.scope.may_commit && !self.scope.is_dry_run() => "a read method may only call read methods",
            Role::Stateless => "a stateless type cannot commit a transaction, so mark the calling method as non-atomic",
            Role::Root(_) | Role::Callee(_) => return Ok(()),
        };
        let detail = format!("cannot call `{method}` of `{callee}`, which may write: {why}");
        Err(transaction.abort(Abort::Refused, CallFailure::before(Code::EffectNotAllowed, detail)))
    }

    async fn stage(&self, effect: GuestEffect) -> Result<bool, CallFailure> {
        let scope = &self.scope;
        scope.check_commits()?;
        match effect {
            GuestEffect::Send(call, delay_ms) => {
                let message = messages::functions::prepare(scope, &call).await?;
                self.staged()?.send(Arc::new(message), delay_ms, scope.env.wall_ms())?;
            }
            GuestEffect::Schedule {
                name,
                timing,
                method,
                args,
            } => {
                let message = messages::functions::to_self(scope, &method, &args)?;
                self.staged()?.schedule(&name, timing, message, scope.env.wall_ms())?;
            }
            GuestEffect::Cancel(name) => return Ok(self.staged()?.cancel(&name)),
            GuestEffect::DeleteSelf => self.staged()?.delete_self(),
        }
        Ok(true)
    }

    fn note_failure(&self, failure: &CallFailure) {
        let Scope { env, running, .. } = &self.scope;
        self.scope
            .follower()
            .into_iter()
            .for_each(|it| it.note_failure(failure));
        let overtaking = &mut self.calls().overtaking;
        overtaking.observe(&**env, running, failure);
        if let Some(transaction) = self
            .scope
            .transaction()
            .filter(|it| !matches!(it.role, Role::Stateless))
            && let Some(interruption) = overtaking.interruption.take()
        {
            transaction.abort(Abort::Unavailable, interruption.failure());
        }
    }

    fn note_in_transaction(&self, failure: &CallFailure) {
        self.scope.transaction().into_iter().for_each(|it| it.observe(failure));
    }

    fn observed<T>(&self, result: Result<T, CallFailure>) -> Result<T, CallFailure> {
        self.calls()
            .observe_effect(result.as_ref().err().map(|failure| failure.code));
        result.inspect_err(|failure| self.note_in_transaction(failure))
    }
}

impl TurnHost for Imports {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        Box::pin(async move { self.for_guest(self.call_all(calls).await) })
    }

    fn call_id(&self) -> Option<CallId> {
        self.calls().call_id()
    }

    fn caller(&self) -> Identity {
        self.scope.caller.clone()
    }

    fn is_handler(&self) -> bool {
        self.is_handler
    }

    fn effect(&self, effect: GuestEffect) -> EffectOutcome<'_> {
        Box::pin(async move {
            drop(self.staged()?);
            let result = self.stage(effect).await;
            self.observed(result.inspect_err(|failure| self.note_failure(failure)))
        })
    }

    fn fetch(&self, fetch: GuestFetch<'_>) -> Result<u64, Refusal> {
        let result = requests::functions::fetch(&self.scope, &mut *self.staged()?, fetch);
        let code = result.as_ref().err().and_then(|refusal| Code::from_word(refusal.code));
        self.calls().observe_effect(code);
        if let (Some(code), Err(refusal)) = (code, &result) {
            self.note_in_transaction(&CallFailure::before(code, &*refusal.message));
        }
        result
    }

    fn cancel_fetch(&self, id: u64) -> Result<bool, Refusal> {
        let mut effects = self.staged()?;
        self.scope.check_commits()?;
        Ok(effects.cancel_fetch(id))
    }

    fn publish(&self, event: GuestEvent<'_>) -> Result<(), CallFailure> {
        let result = events::functions::publish(&self.scope, &mut *self.staged()?, event);
        self.observed(result)
    }

    fn cursor(&self, topic: &str) -> Cursor {
        self.staged().map_or(Cursor::START, |effects| effects.cursor(topic))
    }

    fn config(&self, name: &str) -> Option<String> {
        self.scope.config().value(name)
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        self.scope.config().secret_key(name)
    }

    fn functions(&self, _: FunctionName) -> Result<&(dyn Functions + 'static), GuestCallError> {
        Ok(self)
    }

    fn function(&self, name: &str, args: &[u8]) -> Result<Vec<u8>, GuestCallError> {
        earlier::calls::answer(self, name, args).unwrap_or_else(|failure| self.looked(Err(failure)))
    }

    fn schedules(&self) -> Vec<u8> {
        let list = |effects: MutexGuard<'_, _>| schedules::functions::list(&effects);
        self.staged().map_or_else(|_| b"[]".to_vec(), list)
    }

    fn time_left(&self) -> Duration {
        self.scope.time_left()
    }

    fn log(&self, level: LogLevel, source: LogSource, message: &str) {
        self.scope.env.log(self.scope.id, level, source, message);
    }
}
