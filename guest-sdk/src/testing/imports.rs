//! A turn's way to the engine. It is to native code what `bindings` is to a module, and decides nothing.

use std::fmt;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::{GuestCall, GuestEffect, GuestEvent, Refusal, TurnHost};
use granary_core::id::GrainName;
use granary_core::system::{self, Cursor, Repeat};

use crate::RawCall;
use crate::call::Failure;
use crate::effects::{EffectError, Schedule, Timing};

use super::errors::{failure, failure_of, refusal};
use super::notebook::Notebook;
use super::{Link, fiber};

pub(super) struct Imports {
    pub(super) host: Arc<dyn TurnHost>,
    pub(super) grain: GrainName,
    pub(super) notebook: Arc<Notebook>,
}

impl Imports {
    pub(super) fn invoke_all(&self, calls: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        let count = calls.len();
        if count == 0 {
            return Vec::new();
        }
        let Some(replies) = fiber::wait(Arc::clone(&self.host).invoke(calls.into_iter().map(guest_call).collect()))
        else {
            return vec![Err(failure(unwinding())); count];
        };
        let replies = replies.into_iter();
        Vec::from_iter(replies.map(|reply| reply.map_err(|it| failure_of(&it.code, it.message, it.error))))
    }

    pub(super) fn send(&self, call: RawCall, delay_ms: u64) -> Result<(), EffectError> {
        self.effect(GuestEffect::Send(guest_call(call), delay_ms)).map(drop)
    }

    fn effect(&self, effect: GuestEffect) -> Result<bool, EffectError> {
        let host = Arc::clone(&self.host);
        let outcome = fiber::wait(async move { host.effect(effect).await });
        outcome.unwrap_or_else(|| Err(unwinding())).map_err(refusal)
    }

    fn publish(&self, topic: &str, json: &[u8], is_ephemeral: bool) -> Result<(), EffectError> {
        let event = GuestEvent {
            topic,
            json,
            is_ephemeral,
        };
        self.host.publish(event).map_err(refusal)?;
        let mut notes = self.notebook.lock();
        notes.turn(&self.grain).published.push((topic.into(), is_ephemeral));
        Ok(())
    }
}

impl Link {
    pub(crate) fn schedule(&self, name: &str, timing: &Timing, call: RawCall) -> Result<(), EffectError> {
        let timing = match timing {
            Timing::After(delay_ms) => system::Timing::After(*delay_ms),
            Timing::At(time_ms) => system::Timing::At(*time_ms),
            Timing::Every(interval_ms) => system::Timing::Repeat(Repeat::Every(*interval_ms)),
            Timing::Cron { expression, zone } => system::Timing::Repeat(Repeat::Cron {
                expression: expression.as_str().into(),
                zone: zone.as_str().into(),
            }),
        };
        let schedule = GuestEffect::Schedule {
            name: name.to_owned(),
            timing,
            method: call.method,
            args: call.args,
        };
        self.imports()?.effect(schedule).map(drop)
    }

    pub(crate) fn cancel_schedule(&self, name: &str) -> Result<bool, EffectError> {
        self.imports()?.effect(GuestEffect::Cancel(name.to_owned()))
    }

    pub(crate) fn schedules(&self) -> Vec<Schedule> {
        (self.imports()).map_or_else(|_| Vec::new(), |imports| read_schedules(&imports.host.schedules()))
    }

    pub(crate) fn delete_self(&self) -> Result<(), EffectError> {
        self.imports()?.effect(GuestEffect::DeleteSelf).map(drop)
    }

    pub(crate) fn cancel_fetch(&self, id: u64) -> Result<bool, EffectError> {
        self.imports()?.host.cancel_fetch(id).map_err(refused)
    }

    pub(crate) fn publish(&self, topic: &str, json: &[u8]) -> Result<(), EffectError> {
        self.imports()?.publish(topic, json, false)
    }

    pub(crate) fn publish_ephemeral(&self, topic: &str, json: &[u8]) -> Result<(), EffectError> {
        self.imports()?.publish(topic, json, true)
    }

    pub(crate) fn cursor(&self, topic: &str) -> String {
        let cursor = self.imports().map_or(Cursor::START, |it| it.host.cursor(topic));
        // The engine's epochs are random, and a test may spell a cursor out.
        let epoch = cursor.epoch.min(1);
        Cursor { epoch, ..cursor }.to_string()
    }

    pub(crate) fn config(&self, name: &str) -> Option<String> {
        self.imports().ok()?.host.config(name)
    }
}

impl fmt::Debug for Imports {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Turn({})", self.grain)
    }
}

pub(super) fn read_schedules(json: &[u8]) -> Vec<Schedule> {
    serde_json::from_slice(json).expect("the engine lists schedules in the documented form")
}

fn guest_call(call: RawCall) -> GuestCall {
    GuestCall {
        kind: call.grain_type,
        key: call.key,
        method: call.method,
        args: call.args,
    }
}

fn refused(Refusal { code, message }: Refusal) -> EffectError {
    EffectError::new(code, failure_of(code, message, None).message)
}

pub(super) fn unwinding() -> CallFailure {
    CallFailure::before(Code::Trap, "the turn has already failed")
}
