//! Remembers the last call or effect that has failed in a method.
//!
//! `?` can convert a failure to any type, so a method's error does not say whether it stands for one. Every error after
//! a failure therefore gets that failure's code, by which the host undoes a non-atomic delivery and decides on a retry.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::effects::EffectError;
use crate::{CallError, Context, Fault, FaultKind};

/// The failure's code.
#[derive(Debug, Default)]
pub(crate) struct LastFailure(Mutex<Option<String>>);

impl LastFailure {
    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Context {
    /// Notes the result of a call or a lookup, and returns it.
    pub(crate) fn note_call<T, E>(&self, result: Result<T, CallError<E>>) -> Result<T, CallError<E>> {
        result.inspect_err(|error| *self.last_failure.lock() = Some(error.code().to_owned()))
    }

    /// Notes the result of an effect or of another function of the host, and returns it.
    pub(crate) fn note_effect<T>(&self, result: Result<T, EffectError>) -> Result<T, EffectError> {
        result.inspect_err(|error| *self.last_failure.lock() = Some(error.code.clone()))
    }

    /// Takes the result of `activate` or a method, and forgets its failures. An error that is itself a failure keeps
    /// its own code.
    pub(crate) fn with_last_failure<T>(&self, result: Result<T, Fault>) -> Result<T, Fault> {
        let code = self.last_failure.lock().take();
        result.map_err(|fault| match fault.kind {
            FaultKind::GuestError => Fault { code, ..fault },
            _ => fault,
        })
    }
}
