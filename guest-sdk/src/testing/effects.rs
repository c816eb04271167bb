//! A context's effects on the test host.

use crate::RawCall;
use crate::effects::{EffectError, Request, Schedule, Timing};

use super::Link;

fn refused<T>() -> Result<T, EffectError> {
    Err(EffectError::new("effect_not_allowed", "this context has no effects"))
}

impl Link {
    pub(crate) fn send(&self, _: RawCall, _: u64) -> Result<(), EffectError> {
        refused()
    }

    pub(crate) fn schedule(&self, _: &str, _: &Timing, _: RawCall) -> Result<(), EffectError> {
        refused()
    }

    pub(crate) fn cancel_schedule(&self, _: &str) -> Result<bool, EffectError> {
        refused()
    }

    pub(crate) fn schedules(&self) -> Vec<Schedule> {
        Vec::new()
    }

    pub(crate) fn delete_self(&self) -> Result<(), EffectError> {
        refused()
    }

    pub(crate) fn fetch(&self, _: &Request, _: RawCall) -> Result<u64, EffectError> {
        refused()
    }

    pub(crate) fn cancel_fetch(&self, _: u64) -> Result<bool, EffectError> {
        refused()
    }

    pub(crate) fn config(&self, _: &str) -> Option<String> {
        None
    }
}
