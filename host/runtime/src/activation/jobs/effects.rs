//! Checks a turn's messages and schedules against the deployed types, and collects them for its commit.
//!
//! **Not here:** limits and time rules (`granary_core::system`), delivery (the driver).

mod events;
mod fetch;
mod functions;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code, Durability};
use granary_core::guest::{GuestCall, GuestEffect, LogLevel, LogSource, Replies, TurnHost};
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, SpanId};
use granary_core::message::{Principal, Request};
use granary_core::system::{Cursor, Effects, Message, Repeat, Schedule};
use granary_grain::staged::TurnEffects;
use granary_schema::description::MethodKind;
use serde_json::{Value, json};

use super::translate::by_name;
use crate::activation::grain::Grain;
use crate::modules::Deployment;

/// The effects of one running turn.
pub(super) struct Recorder {
    /// The revision that runs, which may be older than the type's current one.
    running: Arc<Deployment>,
    may_commit: bool,
    trace: (RequestId, Option<SpanId>),
    effects: Mutex<TurnEffects>,
}

impl Recorder {
    /// Takes `effects` if the module can change them.
    pub(super) fn new(
        running: &Arc<Deployment>,
        request: &Request,
        effects: &mut TurnEffects,
    ) -> Option<Box<Recorder>> {
        let is_for_tasks = running.contract.tasks.is_some() || effects.step.is_some();
        (running.code().imports_effects() || is_for_tasks || running.contract.serves_http).then(|| {
            Box::new(Recorder {
                running: running.clone(),
                may_commit: request.may_commit(),
                trace: (request.id, request.span),
                effects: Mutex::new(std::mem::take(effects)),
            })
        })
    }

    pub(super) async fn record(&self, grain: &Grain, effect: GuestEffect) -> Result<bool, CallFailure> {
        self.check_commits()?;
        match effect {
            GuestEffect::Send(call, delay_ms) => {
                let target = target_of(&call)?;
                let receiver = grain
                    .parts
                    .modules
                    .find_for(&self.running, &target.kind)
                    .await?
                    .current();
                let message = message_to(
                    &receiver,
                    target,
                    Principal::Grain,
                    (&call.method, &call.args),
                    self.trace,
                )?;
                self.lock().send(Arc::new(message), delay_ms, wall_millis())?;
            }
            GuestEffect::Schedule {
                name,
                timing,
                method,
                args,
            } => {
                let this = grain.name.clone();
                let message = message_to(&self.running, this, Principal::Grain, (&method, &args), self.trace)?;
                self.lock().schedule(&name, timing, message, wall_millis())?;
            }
            GuestEffect::Cancel(name) => return Ok(self.lock().cancel(&name)),
            GuestEffect::DeleteSelf => self.lock().delete_self(),
        }
        Ok(true)
    }

    pub(super) fn schedules(&self) -> Vec<u8> {
        schedules(&self.lock())
    }

    pub(super) fn take(&self) -> TurnEffects {
        std::mem::take(&mut self.lock())
    }

    fn check_commits(&self) -> Result<(), CallFailure> {
        if !self.may_commit {
            return Err(not_allowed("a read method"));
        }
        if self.running.contract.durability == Durability::Volatile {
            return Err(not_allowed("a volatile type"));
        }
        Ok(())
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, TurnEffects> {
        self.effects.lock().expect("no panic under this lock")
    }
}

/// The host of a read on a stored copy, which can see the copy's schedules and cursors.
pub(super) struct WithSchedules(pub(super) Arc<dyn TurnHost>, pub(super) Option<Arc<Effects>>);

impl TurnHost for WithSchedules {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        self.0.clone().invoke(calls)
    }

    fn schedules(&self) -> Vec<u8> {
        schedules(&TurnEffects::new(self.1.clone()))
    }

    fn cursor(&self, topic: &str) -> Cursor {
        TurnEffects::new(self.1.clone()).cursor(topic)
    }

    fn config(&self, name: &str) -> Option<String> {
        self.0.config(name)
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        self.0.secret_key(name)
    }

    fn time_left(&self) -> Duration {
        self.0.time_left()
    }

    fn log(&self, level: LogLevel, source: LogSource, message: &str) {
        self.0.log(level, source, message);
    }
}

/// A message that `receiver`, a revision of the target's type, would accept from `principal`.
pub(crate) fn message_to(
    receiver: &Deployment,
    target: GrainName,
    principal: Principal,
    (method, args): (&str, &[u8]),
    (request, span): (RequestId, Option<SpanId>),
) -> Result<Message, CallFailure> {
    if receiver.contract.description.stateless {
        let detail = format!(
            "`{}` is stateless and cannot receive messages: call it instead",
            target.kind
        );
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let (method, described) = receiver.method_for(principal, method)?;
    if described.kind == MethodKind::Read {
        let detail = format!("`{method}` is a read method, and a message's result is discarded: call it instead");
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let args = by_name(args, described).map_err(|what| CallFailure::before(Code::BadArguments, what))?;
    Ok(Message {
        target,
        method: method.clone(),
        args: args.into(),
        revision: receiver.revision,
        request,
        span,
        on_behalf_of: None,
        reply_to: None,
        nonce: 0,
    })
}

pub(super) fn not_allowed(place: &str) -> CallFailure {
    let detail = format!(
        "messages, schedules, HTTP requests, durable events, WebSockets, webhooks and self-deletion are not available in {place}, which does not commit"
    );
    CallFailure::before(Code::EffectNotAllowed, detail)
}

pub(super) fn target_of(call: &GuestCall) -> Result<GrainName, CallFailure> {
    let kind = GrainType::new(&call.kind).map_err(|error| CallFailure::before(Code::UnknownType, error.to_string()))?;
    let key = GrainKey::new(&call.key).map_err(|error| CallFailure::before(Code::BadKey, error.to_string()))?;
    Ok(GrainName::new(kind, key))
}

fn schedules(effects: &TurnEffects) -> Vec<u8> {
    let all = effects.schedules().into_iter();
    let shown: Value = all.map(|(name, schedule)| schedule_json(name, schedule)).collect();
    shown.to_string().into_bytes()
}

/// A schedule as guests and operators see it.
fn schedule_json(name: &str, schedule: &Schedule) -> Value {
    let mut shown = json!({ "name": name, "method": &*schedule.message.method, "next_ms": schedule.next_ms });
    match &schedule.repeat {
        Repeat::Never => {}
        Repeat::Every(ms) => shown["every_ms"] = json!(ms),
        Repeat::Cron { expression, zone } => (shown["cron"], shown["zone"]) = (json!(expression), json!(zone)),
    }
    shown
}
