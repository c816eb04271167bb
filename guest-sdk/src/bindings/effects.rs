//! The imports `effects`, `http`, `config` and `events`. Each has its own function, so the linker drops unused ones.

use crate::RawCall;
use crate::effects::{EffectError, Schedule, Timing};

use super::Link;
use super::generated::granary::grain::effects::{self, TimingKind};
use super::generated::granary::grain::{config, events, http};

impl Link {
    pub(crate) fn send(&self, call: RawCall, delay_ms: u64) -> Result<(), EffectError> {
        Ok(effects::send(&call.into(), delay_ms)?)
    }

    pub(crate) fn schedule(&self, name: &str, timing: &Timing, call: RawCall) -> Result<(), EffectError> {
        Ok(effects::schedule(name, &timing.into(), &call.method, &call.args)?)
    }

    pub(crate) fn cancel_schedule(&self, name: &str) -> Result<bool, EffectError> {
        Ok(effects::cancel(name)?)
    }

    pub(crate) fn schedules(&self) -> Vec<Schedule> {
        serde_json::from_slice(&effects::schedules()).expect("the host lists schedules in the documented form")
    }

    pub(crate) fn delete_self(&self) -> Result<(), EffectError> {
        Ok(effects::delete_self()?)
    }

    pub(crate) fn cancel_fetch(&self, id: u64) -> Result<bool, EffectError> {
        Ok(http::cancel(id)?)
    }

    pub(crate) fn publish(&self, topic: &str, json: &[u8]) -> Result<(), EffectError> {
        Ok(events::publish(topic, json)?)
    }

    pub(crate) fn publish_ephemeral(&self, topic: &str, json: &[u8]) -> Result<(), EffectError> {
        Ok(events::publish_ephemeral(topic, json)?)
    }

    pub(crate) fn cursor(&self, topic: &str) -> String {
        events::cursor(topic)
    }

    pub(crate) fn config(&self, name: &str) -> Option<String> {
        config::get(name)
    }
}

impl From<effects::Refusal> for EffectError {
    fn from(effects::Refusal { code, message }: effects::Refusal) -> Self {
        Self { code, message }
    }
}

impl From<&Timing> for effects::Timing {
    fn from(timing: &Timing) -> Self {
        let (kind, millis, cron, zone) = match timing {
            Timing::After(millis) => (TimingKind::After, *millis, "", ""),
            Timing::At(millis) => (TimingKind::At, *millis, "", ""),
            Timing::Every(millis) => (TimingKind::Every, *millis, "", ""),
            Timing::Cron { expression, zone } => (TimingKind::Cron, 0, expression.as_str(), zone.as_str()),
        };
        Self {
            kind,
            millis,
            cron: cron.to_owned(),
            zone: zone.to_owned(),
        }
    }
}
