//! The host behind a turn's imports: other grains, the time that is left, the log.
//!
//! **Not here:** the way to other grains ([`CallRouter`](crate::activation::CallRouter)).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::{
    EffectOutcome, GuestCall, GuestCallError, GuestEffect, GuestEvent, GuestFetch, LogLevel, LogSource, Refusal,
    Replies, TurnHost,
};
use granary_core::id::{CallId, CallRoot, GrainId, GrainKey, GrainName, GrainType, Lsn, RequestId, Seq, SpanId};
use granary_core::identity::Identity;
use granary_core::message::{CALL_DEPTH_LIMIT, Caller, Envelope, Once, Principal, Request, Work};
use granary_core::reply_table::Window;
use granary_core::system::{CallRecord, Cursor};
use granary_core::time::Time;
use granary_grain::activation::TurnEnd;
use granary_grain::staged::TurnEffects;
use granary_grain::turn::child_calls::ChildCalls;
use granary_grain::turn::replay::{Replay, Step};
use granary_grain::turn::rerun::Interruption;
use granary_schema::description::Contract;

use super::callee_statuses::CalleeStatuses;
use super::callee_traps::CalleeTraps;
use super::effects::{Recorder, not_allowed};
use super::overtaking::Overtaking;
use super::row::{self, Claimer, ROWS_TYPE};
use crate::activation::grain::Grain;
use crate::modules::Deployment;
use crate::type_config::TypeConfig;

/// The most time that a turn keeps for itself when one of its calls runs into its deadline.
const RESERVE: Duration = Duration::from_millis(100);

/// One turn's side of the host.
pub(super) struct TurnCalls {
    pub(super) grain: Arc<Grain>,
    pub(super) running: Arc<Deployment>,
    overtaking: Mutex<Overtaking>,
    /// The grain's last commit.
    seq: Seq,
    pub(super) id: RequestId,
    may_commit: bool,
    caller: Identity,
    deadline: Time,
    /// Grains that wait for this turn.
    waiting: Arc<[GrainId]>,
    /// The same grains and this one, once the turn calls another grain.
    chain: OnceLock<Arc<[GrainId]>>,
    /// The turn's calls, if a repeat of the turn has to be recognised by them.
    children: Option<Mutex<ChildCalls>>,
    /// Set for a delivery that keeps a record of its calls, and for every turn below it.
    replay: Option<Box<Mutex<Replay>>>,
    /// Whether this is a delivery that an earlier attempt has begun under the rules of edition 2.
    is_resumed: bool,
    /// Whether the guest has to run `activate` in a call of its own, so that the record can tell its calls apart.
    pub(super) activates_apart: bool,
    /// Whether this turn would create the grain's state.
    pub(super) is_new: bool,
    is_activating: AtomicBool,
    /// Set while the guest runs a task's step.
    is_in_step: AtomicBool,
    /// Set once the guest has called a method that may write.
    pub(super) has_written: AtomicBool,
    call_id: Option<CallId>,
    pub(super) callee_statuses: CalleeStatuses,
    pub(super) callee_traps: CalleeTraps,
    seen: AtomicU64,
    /// The turn's span, if it's traced: its calls are parts of it.
    span: Option<SpanId>,
    /// Set if the module imports effects and the grain has state.
    effects: Option<Box<Recorder>>,
    /// The version of the configuration that the turn has seen.
    config: OnceLock<Arc<TypeConfig>>,
}

impl TurnCalls {
    /// `is_new` is whether this turn would create the grain's state.
    pub(super) fn new(
        grain: &Arc<Grain>,
        seq: Seq,
        (request, running): (&Request, &Arc<Deployment>),
        effects: Option<Box<Recorder>>,
        is_new: bool,
    ) -> Arc<TurnCalls> {
        let contract = &running.contract;
        let replay = match &request.record {
            Some(record) => Some(Replay::new(record)),
            None if request.caller == Caller::Effect && contract.undoes_failures() => {
                Some(Replay::new(&CallRecord::default()))
            }
            None => None,
        };
        // After a rollback to edition 1, the recorded calls of `activate` must still get the same IDs.
        let was_apart = request
            .record
            .iter()
            .any(|it| it.calls.iter().any(|call| call.depth == 0 && call.is_of_activate));
        Arc::new(TurnCalls {
            grain: grain.clone(),
            running: running.clone(),
            overtaking: Mutex::new(Overtaking::new(request, replay.is_some())),
            seq,
            id: request.id,
            may_commit: request.may_commit(),
            caller: request.identity.clone(),
            deadline: request.deadline,
            waiting: request.chain.clone(),
            chain: OnceLock::new(),
            children: request.once.map(|once| {
                let root = CallRoot { seed: once.call.0 };
                // Not the id: a repeated call of a type without state has another one.
                Mutex::new(ChildCalls::new(root, grain.name.id()))
            }),
            activates_apart: is_new && replay.is_some() && (contract.undoes_failures() || was_apart),
            is_new,
            is_activating: AtomicBool::new(false),
            is_in_step: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
            replay: replay.map(|replay| Box::new(Mutex::new(replay))),
            is_resumed: request.caller == Caller::Effect && request.record.is_some(),
            call_id: request.once.map(|once| once.call),
            callee_statuses: CalleeStatuses::default(),
            callee_traps: CalleeTraps::new(request),
            seen: AtomicU64::new(0),
            span: request.span,
            effects,
            config: OnceLock::new(),
        })
    }

    pub(super) fn set_activating(&self, is_activating: bool) {
        self.is_activating.store(is_activating, Ordering::Relaxed);
        if let Some(mut replay) = self.replay() {
            replay.is_activating = is_activating;
        }
    }

    /// Gives `activate` IDs of its own, so that the method gets the same ones whether or not `activate` has run before it.
    fn in_phase(&self, seed: [u8; 16]) -> [u8; 16] {
        match self.is_activating.load(Ordering::Relaxed) {
            true => seed.map(|byte| !byte),
            false => seed,
        }
    }

    pub(super) fn set_in_step(&self, is_in_step: bool) {
        self.is_in_step.store(is_in_step, Ordering::Relaxed);
    }

    /// Whether the turn has to go through [`tasks`](super::tasks).
    pub(super) fn involves_tasks(&self) -> bool {
        let is_step = || self.effects.as_ref().is_some_and(|it| it.lock().step.is_some());
        self.running.contract.tasks.is_some() || is_step()
    }

    /// The effects so far of a turn that involves tasks.
    pub(super) fn effects(&self) -> MutexGuard<'_, TurnEffects> {
        self.effects
            .as_ref()
            .expect("a turn that involves tasks has a recorder")
            .lock()
    }

    /// The effects of the turn, once it has ended.
    pub(super) fn take_effects(&self) -> Option<TurnEffects> {
        self.effects.as_ref().map(|recorder| recorder.take())
    }

    /// The highest place in the log that a reply to the turn's calls rests on.
    pub(super) fn seen(&self) -> Lsn {
        Lsn(self.seen.load(Ordering::Acquire))
    }

    /// The turn as it looks rows up and claims values.
    pub(super) fn claimer(&self) -> Claimer<'_> {
        Claimer {
            deadline: self.callees_deadline(),
            waiting: &self.waiting,
            names_holder: matches!(self.caller, Identity::Service(_)),
        }
    }

    /// Makes calls that the guest wants to make at once. Each result comes with whether its call is known to be a write.
    async fn call_all(&self, calls: Vec<GuestCall>) -> Vec<(Result<Vec<u8>, CallFailure>, bool)> {
        let count = calls.len();
        if let Some(interruption) = self.interruption() {
            return vec![(Err(self.unsent(interruption.failure())), false); count];
        }
        // Other grains must not see a state that this activation may yet lose.
        if let Err(failure) = self.grain.commits.settled(self.seq, self.time_left()).await {
            return vec![(Err(self.unsent(failure)), false); count];
        }
        let mut results = vec![(None, false); count];
        let mut prepared = Vec::with_capacity(count);
        for ((result, is_write), call) in results.iter_mut().zip(calls) {
            if call.kind == ROWS_TYPE {
                let turn = (self.may_commit, self.seen());
                *result = Some(Box::pin(row::function((&self.grain, &self.running), call, turn, self.claimer())).await);
                continue;
            }
            if (&*call.kind, &*call.method) == granary_core::guest::REVOKE {
                *result = Some(Box::pin(self.revoke(&call.args)).await);
                continue;
            }
            match self.envelope(call).await {
                Ok((envelope, window)) => {
                    *is_write = matches!(envelope.work, Work::Call { read: false, .. });
                    self.has_written.fetch_or(*is_write, Ordering::Relaxed);
                    prepared.push((result, envelope, window));
                }
                Err(failure) => *result = Some(Err(self.unsent(failure))),
            }
        }
        let writes = prepared.iter().filter(|(_, envelope, _)| !envelope.is_read());
        if let Err(failure) = self.begin_writes(writes.filter_map(|(_, envelope, _)| Some(envelope.once?.call))) {
            return vec![(Err(failure), false); count];
        }
        if let Some(mut replay) = self.replay() {
            replay.announce(prepared.iter().filter_map(|(_, envelope, _)| Some(envelope.once?.call)));
        }
        let (mut envelopes, mut sent) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for (result, mut envelope, window) in prepared {
            let call = envelope.once.map(|once| once.call);
            match self.replayed(&mut envelope, window) {
                Some(answer) => *result = Some(self.end_call(call, answer)),
                None => {
                    sent.push((result, call, envelope.is_read()));
                    envelopes.push(envelope);
                }
            }
        }
        let replies = match self.grain.parts.call_router() {
            Some(router) => router.call_all(envelopes).await,
            None => Vec::new(),
        };
        for ((result, call, is_read), (reply, horizon)) in sent.into_iter().zip(replies) {
            if !is_read {
                self.overtaking().writes.end(call, &reply.result);
            }
            self.seen.fetch_max(horizon.0, Ordering::AcqRel);
            *result = Some(self.end_call(call, reply.result));
        }
        let stopped = || Err(CallFailure::stopped());
        results
            .into_iter()
            .map(|(result, is_write)| (result.unwrap_or_else(stopped), is_write))
            .collect()
    }

    /// Interrupts a second run of the turn if these calls could repeat an effect of the first.
    fn begin_writes(&self, calls: impl Iterator<Item = CallId>) -> Result<(), CallFailure> {
        let mut overtaking = self.overtaking();
        let begun = overtaking.writes.begin(calls);
        begun.inspect_err(|failure| overtaking.interruption = Some(Interruption::Diverged(failure.clone())))
    }

    /// Why the turn must not commit, whatever its guest has answered.
    pub(super) fn interruption(&self) -> Option<Interruption> {
        self.overtaking().interruption.clone()
    }

    fn overtaking(&self) -> MutexGuard<'_, Overtaking> {
        self.overtaking.lock().expect("no panic under this lock")
    }

    fn note_failure(&self, failure: &CallFailure) {
        self.overtaking().observe(&self.grain, &self.running, failure);
    }

    /// Returns the result of a call that must not be sent, or else adds to it what its callee needs for a record.
    fn replayed(&self, envelope: &mut Envelope, window: Window) -> Option<Result<Vec<u8>, CallFailure>> {
        let mut replay = self.replay()?;
        let (
            Some(once),
            Work::Call {
                method, read: false, ..
            },
        ) = (&mut envelope.once, &envelope.work)
        else {
            // A read is never recorded, but it has to say whether a failure that it passes on is transient.
            envelope.record = Some(Arc::default());
            return None;
        };
        match replay.begin(once.call, (&envelope.grain, method), window, wall_millis()) {
            Step::Answer(result) => Some(result),
            Step::Send(call, record) => {
                (once.call, envelope.record) = (call, Some(record));
                None
            }
        }
    }

    /// Notes a call's result, and returns it as the guest may see it.
    fn end_call(&self, call: Option<CallId>, result: Result<Vec<u8>, CallFailure>) -> Result<Vec<u8>, CallFailure> {
        let Some((call, mut children)) = call.zip(self.children()) else {
            return result;
        };
        if let Some(mut replay) = self.replay() {
            replay.end(call, &result);
        }
        children.end(call, result)
    }

    /// Lets a turn that keeps a record decide whether it commits. See [`Replay::conclude`].
    pub(super) fn conclude(&self, end: TurnEnd, cause: Option<Code>, contract: &Contract) -> TurnEnd {
        let Some(replay) = self.replay() else { return end };
        let cause = match (contract.undoes_failures(), self.is_resumed) {
            (true, _) => cause,
            // The type was rolled back to edition 1, which would commit half of the work. Its SDK may not name causes.
            (false, true) => cause.or_else(|| replay.presumed_cause(&end)),
            (false, false) => None,
        };
        replay.conclude(end, cause, contract.retry_for)
    }

    /// Notes the result of an effect. `code` finds the code of its failure.
    fn observed<T, E>(&self, result: Result<T, E>, code: impl FnOnce(&E) -> Option<Code>) -> Result<T, E> {
        if let Some(mut replay) = self.replay() {
            let failure = result.as_ref().err().and_then(code);
            replay.observe(&failure.map(|code| CallFailure::before(code, "")));
        }
        result
    }

    /// The failure of a call that this turn did not send. If the turn is a repeat, an earlier run may have sent it.
    fn unsent(&self, failure: CallFailure) -> CallFailure {
        match self.children {
            Some(_) => failure.of_a_repeat(),
            None => failure,
        }
    }

    /// A call as a request that can go anywhere, and how long its callee stores replies.
    async fn envelope(&self, call: GuestCall) -> Result<(Envelope, Window), CallFailure> {
        let bad = |error: granary_core::id::NameError| CallFailure::before(Code::BadArguments, error.to_string());
        let grain = GrainName::new(
            GrainType::new(&call.kind).map_err(bad)?,
            GrainKey::new(&call.key).map_err(bad)?,
        );
        let revisions = self.grain.parts.modules.find_for(&self.running, &grain.kind).await?;
        let target = revisions.method_for(Principal::Grain, &call.method)?;
        if !target.read && self.is_in_step.load(Ordering::Relaxed) {
            // A step that is undone keeps no record of its calls, so its next attempt would repeat this one.
            let detail = format!(
                "a task must await its call of `{}` on `{grain}`, which may write",
                call.method
            );
            return Err(CallFailure::before(Code::EffectNotAllowed, detail));
        }
        let chain = self.chain();
        if chain.len() >= CALL_DEPTH_LIMIT {
            let detail =
                format!("cannot call `{grain}`: calls are already nested {CALL_DEPTH_LIMIT} deep, which is the limit");
            return Err(CallFailure::before(Code::ChainTooDeep, detail));
        }
        let once = self.children().map(|mut children| {
            let fingerprint = revisions.current().contract.fingerprint(&target.method, &call.args);
            Once {
                call: children.begin(grain.id(), self.in_phase(fingerprint)),
                fingerprint,
                client: client_of(self.grain.name.id()),
                legacy: None,
                alias: None,
                exact: None,
            }
        });
        let envelope = Envelope {
            id: self.id,
            grain,
            work: target.work(call.args),
            once,
            record: None,
            chain: chain.clone(),
            deadline: self.callees_deadline(),
            caller: Some(self.grain.id),
            identity: Identity::Grain(self.grain.name.clone()),
            max_age: target.max_age,
            stateless: target.stateless,
            span: self.span,
        };
        Ok((envelope, revisions.current().contract.window))
    }

    pub(super) fn recorder(&self) -> Result<&Recorder, CallFailure> {
        self.effects.as_deref().ok_or_else(|| not_allowed("a stateless type"))
    }

    pub(super) fn type_config(&self) -> &TypeConfig {
        self.config
            .get_or_init(|| self.grain.parts.configs.of(&self.grain.name.kind))
    }

    fn children(&self) -> Option<MutexGuard<'_, ChildCalls>> {
        let children = self.children.as_ref()?;
        Some(children.lock().expect("no panic under this lock"))
    }

    fn replay(&self) -> Option<MutexGuard<'_, Replay>> {
        let replay = self.replay.as_ref()?;
        Some(replay.lock().expect("no panic under this lock"))
    }

    /// Takes effect at once, like a call of another grain.
    async fn revoke(&self, args: &[u8]) -> Result<Vec<u8>, CallFailure> {
        if !self.may_commit {
            return Err(CallFailure::before(
                Code::EffectNotAllowed,
                "a read method cannot revoke tokens",
            ));
        }
        let (configs, kind) = (&self.grain.parts.configs, &self.grain.name.kind);
        configs.revoke_for_guest(kind, self.type_config(), args).await
    }

    /// The deadline of callees, a little before the turn's own: the turn's caller still hears the result.
    fn callees_deadline(&self) -> Time {
        let left = self.time_left();
        let reserve = (left / 20).min(RESERVE);
        Time(self.deadline.0.saturating_sub(reserve.as_nanos() as u64))
    }

    /// Grains that wait for a callee of this turn.
    fn chain(&self) -> &Arc<[GrainId]> {
        let with_this = || self.waiting.iter().copied().chain([self.grain.id]).collect();
        self.chain.get_or_init(with_this)
    }
}

impl TurnHost for TurnCalls {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        Box::pin(async move {
            let for_guest = |(result, is_write): (Result<_, _>, _)| {
                result.map_err(|failure| self.callee_traps.withhold(failure).for_guest(is_write))
            };
            let results = self.call_all(calls).await;
            let failures = results.iter().filter_map(|(result, _)| result.as_ref().err());
            failures.for_each(|failure| self.note_failure(failure));
            let results: Vec<_> = results.into_iter().map(for_guest).collect();
            let failures = results.iter().filter_map(|result| result.as_ref().err());
            self.callee_statuses.note(failures.clone());
            if let Some(mut replay) = self.replay() {
                replay.observe(failures);
            }
            results.into_iter().map(|result| result.map_err(call_error)).collect()
        })
    }

    fn call_id(&self) -> Option<CallId> {
        self.call_id.map(|call| CallId(self.in_phase(call.0)))
    }

    fn caller(&self) -> Identity {
        self.caller.clone()
    }

    fn effect(&self, effect: GuestEffect) -> EffectOutcome<'_> {
        Box::pin(async move {
            let result = self.recorder()?.record(&self.grain, effect).await;
            let result = result.inspect_err(|failure| self.note_failure(failure));
            self.observed(result, |failure| Some(failure.code))
        })
    }

    fn fetch(&self, fetch: GuestFetch<'_>) -> Result<u64, Refusal> {
        let result = self.recorder()?.fetch(&self.grain, self.type_config(), fetch);
        self.observed(result, |refusal| Code::from_word(refusal.code))
    }

    fn cancel_fetch(&self, id: u64) -> Result<bool, Refusal> {
        self.recorder()?.cancel_fetch(id)
    }

    fn publish(&self, event: GuestEvent<'_>) -> Result<(), CallFailure> {
        self.observed(self.recorder()?.publish(event), |failure| Some(failure.code))
    }

    fn cursor(&self, topic: &str) -> Cursor {
        self.effects
            .as_ref()
            .map_or(Cursor::START, |recorder| recorder.cursor(topic))
    }

    fn config(&self, name: &str) -> Option<String> {
        self.type_config().values.get(name).cloned()
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        self.grain
            .parts
            .configs
            .secret_key(&self.grain.name.kind, self.type_config(), name)
    }

    fn function(&self, name: &str, args: &[u8]) -> Result<Vec<u8>, CallFailure> {
        let (grain, contract) = (&self.grain.name, &self.running.contract);
        let result = match name {
            "token.issue" => self
                .grain
                .parts
                .configs
                .issue_user_token(&grain.kind, self.type_config(), args),
            // Such a type has edition 2, and so the format level that allows these effects.
            _ if contract.serves_http || contract.tasks.is_some() => {
                self.recorder()?.function((grain, &self.caller), name, args)
            }
            _ => {
                let detail = format!("`{name:.40}` needs a type with an HTTP handler or a task");
                Err(CallFailure::before(Code::EffectNotAllowed, detail))
            }
        };
        match name {
            // These are no effects, so they do not hide the failure of an earlier call.
            "token.issue" | "socket.get" | "socket.list" if result.is_ok() => result,
            _ => self.observed(result, |failure| Some(failure.code)),
        }
    }

    fn schedules(&self) -> Vec<u8> {
        self.effects
            .as_ref()
            .map_or_else(|| b"[]".to_vec(), |recorder| recorder.schedules())
    }

    fn time_left(&self) -> Duration {
        Duration::from_nanos(self.deadline.nanos_since(self.grain.parts.clock.time()))
    }

    fn log(&self, level: LogLevel, source: LogSource, message: &str) {
        let records = &self.grain.parts.records;
        records.write(&self.grain.name, self.id, level, source, message);
    }
}

/// The calling grain as a client, for the bound on stored replies of one client.
fn client_of(id: GrainId) -> u64 {
    let mut head = [0; 8];
    head.copy_from_slice(&id.0[..8]);
    u64::from_le_bytes(head)
}

fn call_error(failure: CallFailure) -> GuestCallError {
    GuestCallError {
        code: failure.code.as_str().to_owned(),
        message: failure.detail,
        error: failure.error,
    }
}
