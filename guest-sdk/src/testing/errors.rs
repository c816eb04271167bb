//! Converts the engine's failures to the SDK's, and carries the codes that a test injects.

use granary_core::api::{CallFailure, Code};

use crate::call::Failure;
use crate::effects::EffectError;
use crate::error::PROPAGATED;

const INJECTED: &str = "failure injected by the test";

/// A failure as a grain or the test gets it.
pub(super) fn failure(failure: CallFailure) -> Failure {
    failure_of(failure.code.as_str(), failure.detail, failure.error)
}

pub(super) fn refusal(refusal: CallFailure) -> EffectError {
    let Failure { code, message, .. } = failure(refusal);
    EffectError { code, message }
}

/// As [`failure`], from its parts.
pub(super) fn failure_of(code: &str, message: String, error: Option<Vec<u8>>) -> Failure {
    let foreign = message
        .strip_prefix(INJECTED)
        .and_then(|rest| rest.strip_prefix(" as "));
    let (code, message) = match foreign.filter(|_| code == Code::Internal.as_str()) {
        Some(code) => (code.to_owned(), INJECTED.to_owned()),
        // An application error that a method has passed on is that method's own to a test.
        None if error.is_some() => (code.to_owned(), message.trim_start_matches(PROPAGATED).to_owned()),
        None => (code.to_owned(), with_advice(code, message)),
    };
    Failure { code, message, error }
}

/// The failure of [`Fail::Refused`](super::Fail::Refused). A code that no host has travels in the message.
pub(super) fn injected(code: &str) -> CallFailure {
    match Code::from_word(code) {
        Some(code) => CallFailure::before(code, INJECTED),
        None => CallFailure::before(Code::Internal, format!("{INJECTED} as {code}")),
    }
}

/// Says what to do where a host's advice does not apply to a test. A failure that was passed on has it already.
fn with_advice(code: &str, message: String) -> String {
    let advice = match Code::from_word(code) {
        Some(Code::UnknownType) => ". In a test, register the type with `.with::<...>()`",
        Some(Code::InternalMethod) => ". In a test, call it as a grain would, with `host.context(key).grain(..)`",
        _ => return message,
    };
    if message.contains(advice) {
        message
    } else {
        message + advice
    }
}

impl Failure {
    pub(super) fn from_refusal(EffectError { code, message }: EffectError) -> Self {
        let error = None;
        Self { code, message, error }
    }
}
