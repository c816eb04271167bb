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
use granary_core::reply_table::Window;
use granary_core::system::Cursor;

use super::calls::{CallResult, Calls};
use super::scope::{Scope, not_allowed};
use crate::deployed::Deployed;
use crate::staged::TurnEffects;
use crate::{events, messages, released, requests, schedules};

mod functions;

/// The host's side of one method's call.
///
/// The guest and its turn take turns, so the locks are never contended. They are here because a guest on a fiber may change
/// threads while it holds this.
pub(crate) struct Imports {
    pub(crate) scope: Scope,
    /// The grain's last commit.
    seq: Seq,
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
        Arc::new(Imports {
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
        if let Err(failure) = self.may_call().await {
            return vec![(Err(failure), false); count];
        }
        let chain: Arc<[GrainId]> = self.scope.waiting.iter().copied().chain([env.id()]).collect();
        let (mut results, mut prepared) = (vec![(None, false); count], Vec::with_capacity(count));
        for ((result, is_write), call) in results.iter_mut().zip(calls) {
            if call.kind == released::calls::ROWS_TYPE {
                let seen = self.calls().seen;
                *result = Some(Box::pin(released::calls::answer_rows(&self.scope, call, seen)).await);
                continue;
            }
            match self.envelope(call, &chain).await {
                Ok((envelope, window)) => {
                    *is_write = matches!(envelope.work, Work::Call { read: false, .. });
                    self.calls().has_written |= *is_write;
                    prepared.push((result, envelope, window));
                }
                Err(failure) => *result = Some(Err(self.calls().unsent(failure))),
            }
        }
        let (mut envelopes, mut sent) = (Vec::with_capacity(count), Vec::with_capacity(count));
        {
            let (mut calls, wall_ms) = (self.calls(), env.wall_ms());
            if let Err(failure) = calls.begin(prepared.iter().map(|(_, envelope, _)| envelope)) {
                return vec![(Err(failure), false); count];
            }
            for (result, mut envelope, window) in prepared {
                let call = envelope.once.map(|once| once.call);
                match calls.replayed(&mut envelope, window, wall_ms) {
                    Some(answer) => *result = Some(calls.end(call, answer)),
                    None => {
                        sent.push((result, call, envelope.is_read()));
                        envelopes.push(envelope);
                    }
                }
            }
        }
        let replies = env.call_all(envelopes).await;
        let mut calls = self.calls();
        for ((result, call, is_read), (reply, horizon)) in sent.into_iter().zip(replies) {
            if !is_read {
                calls.overtaking.writes.end(call, &reply.result);
            }
            calls.seen = calls.seen.max(horizon);
            *result = Some(calls.end(call, reply.result));
        }
        let or_stopped =
            |(result, is_write): (Option<_>, _)| (result.unwrap_or_else(|| Err(CallFailure::stopped())), is_write);
        results.into_iter().map(or_stopped).collect()
    }

    /// Waits until the turn may reach other grains.
    async fn may_call(&self) -> Result<(), CallFailure> {
        let interruption = self.calls().overtaking.interruption.clone();
        let may_call = match interruption {
            Some(interruption) => Err(interruption.failure()),
            // Other grains must not see a state that this activation may yet lose.
            None => self.scope.env.settled(self.seq, self.scope.time_left()).await,
        };
        may_call.map_err(|failure| self.calls().unsent(failure))
    }

    /// The results of concurrent calls, as the guest gets them.
    fn for_guest<T>(&self, results: Vec<(Result<T, CallFailure>, bool)>) -> Vec<Result<T, GuestCallError>> {
        let failures = results.iter().filter_map(|(result, _)| result.as_ref().err());
        failures.for_each(|failure| self.note_failure(failure));
        let results = self.calls().for_guest(results);
        results.into_iter().map(|result| Ok(result?)).collect()
    }

    /// A call as a request that can go anywhere, and how long its callee caches replies.
    async fn envelope(&self, call: GuestCall, chain: &Arc<[GrainId]>) -> Result<(Envelope, Window), CallFailure> {
        let Scope { env, running, .. } = &self.scope;
        let bad = |error: NameError| CallFailure::before(Code::BadArguments, error.to_string());
        let grain = GrainName::new(
            GrainType::new(&call.kind).map_err(bad)?,
            GrainKey::new(&call.key).map_err(bad)?,
        );
        let callee = env.find(running, &grain.kind).await?;
        let target = callee.target(Principal::Grain, &call.method)?;
        if !target.read && self.calls().is_in_step {
            // A step that is undone keeps no record of its calls, so its next attempt would repeat this one.
            let detail = format!(
                "a task must await its call of `{}` on `{grain}`, which may write",
                call.method
            );
            return Err(CallFailure::before(Code::EffectNotAllowed, detail));
        }
        if chain.len() >= CALL_DEPTH_LIMIT {
            let detail =
                format!("cannot call `{grain}`: calls are already nested {CALL_DEPTH_LIMIT} deep, which is the limit");
            return Err(CallFailure::before(Code::ChainTooDeep, detail));
        }
        let fingerprint = || callee.contract.fingerprint(&target.method, &call.args);
        let once = self.calls().once(env.name(), &grain, fingerprint);
        let envelope = Envelope {
            id: self.scope.id,
            grain,
            work: target.work(call.args),
            once,
            record: None,
            chain: chain.clone(),
            deadline: self.scope.callees_deadline(),
            caller: Some(env.id()),
            identity: Identity::Grain(env.name().clone()),
            max_age: target.max_age,
            stateless: target.stateless,
            span: self.scope.span,
        };
        Ok((envelope, callee.contract.window))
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
        self.calls().overtaking.observe(&**env, running, failure);
    }

    fn observed<T>(&self, result: Result<T, CallFailure>) -> Result<T, CallFailure> {
        self.calls()
            .observe_effect(result.as_ref().err().map(|failure| failure.code));
        result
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
        released::calls::answer(self, name, args).unwrap_or_else(|failure| self.looked(Err(failure)))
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
