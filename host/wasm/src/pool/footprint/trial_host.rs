//! The host of a throwaway grain. It discards effects, and notes what the grain needed that only a real one has.
//!
//! **Not here:** running and measuring that grain (`footprint`).

use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::Functions;
use granary_core::guest::{
    EffectOutcome, FunctionName, GuestCall, GuestCallError, GuestEffect, GuestEvent, GuestFetch, LogLevel, LogSource,
    Refusal, Replies, TurnFailure, TurnHost,
};

/// The throwaway grain's key.
pub(super) const KEY: &str = "key";

#[derive(Default)]
pub(super) struct TrialHost {
    /// The first thing that the grain has asked for in vain.
    lacked: OnceLock<String>,
}

impl TrialHost {
    /// Adds to the reason of a failed start what it means for real grains.
    pub(super) fn explain(&self, why: &str) -> String {
        let why = why.trim_end();
        match self.lacked.get() {
            Some(what) => format!("{why}\nA trial grain lacks {what}, so this says nothing about real grains."),
            // The key is an argument of the call, so the host cannot see whether the guest has used it.
            None => format!(
                "{why}\nA trial grain has the key `{KEY}` and no user. Unless that is the cause, new grains fail in the \
                 same way."
            ),
        }
    }

    pub(super) fn explain_failure(&self, failure: &TurnFailure) -> String {
        match failure {
            TurnFailure::CpuLimit { .. } | TurnFailure::Deadline => self.note("the time of a real turn"),
            TurnFailure::HostMemory { .. } | TurnFailure::Overloaded => return failure.to_string(),
            _ => {}
        }
        self.explain(&failure.to_string())
    }

    fn note(&self, what: &str) {
        self.lacked.get_or_init(|| what.to_owned());
    }

    fn refuse(&self, what: &str) -> GuestCallError {
        self.note(what);
        CallFailure::before(Code::EffectNotAllowed, format!("{what} cannot be used here")).into()
    }
}

impl TurnHost for TrialHost {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        Box::pin(ready(vec![Err(self.refuse("calls to other grains")); calls.len()]))
    }

    fn effect(&self, _effect: GuestEffect) -> EffectOutcome<'_> {
        Box::pin(ready(Ok(true)))
    }

    fn fetch(&self, _fetch: GuestFetch<'_>) -> Result<u64, Refusal> {
        Ok(1)
    }

    fn cancel_fetch(&self, _id: u64) -> Result<bool, Refusal> {
        Ok(false)
    }

    fn publish(&self, _event: GuestEvent<'_>) -> Result<(), CallFailure> {
        Ok(())
    }

    fn config(&self, _name: &str) -> Option<String> {
        self.note("the type's configuration");
        None
    }

    fn secret_key(&self, _name: &str) -> Result<Vec<u8>, String> {
        Err(self.refuse("the type's secrets").message)
    }

    fn functions(&self, name: FunctionName) -> Result<&(dyn Functions + 'static), GuestCallError> {
        Err(self.refuse(&format!("the host function `{name}`")))
    }

    fn function(&self, name: &str, _args: &[u8]) -> Result<Vec<u8>, GuestCallError> {
        Err(self.refuse(&format!("the host function `{name:.40}`")))
    }

    fn time_left(&self) -> Duration {
        Duration::ZERO
    }

    // The records would describe a grain that does not exist, and a trap's message has the guest's last words.
    fn log(&self, _level: LogLevel, _source: LogSource, _message: &str) {}
}
