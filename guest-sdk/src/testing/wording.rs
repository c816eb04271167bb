//! The engine's failures in the words of the test host.
//!
//! Some of a host's advice does not apply to a test, and tests written for earlier releases compare messages. Nothing
//! depends on these texts: one that the engine no longer has is merely left as it is.

use granary_core::api::{CallFailure, Code};

use crate::call::Failure;
use crate::effects::EffectError;
use crate::error::PROPAGATED;

const INJECTED: &str = "failure injected by the test";

/// A code or none for any, a phrase of the engine, and its replacement. `{}` stands for a name or a number.
const PHRASES: &[(Option<Code>, &str, &str)] = &[
    (None, "`activate` failed: ", ""),
    (None, "gave up after {} attempts in {} s: ", ""),
    (None, "its call of `{}` of `{}` failed: ", ""),
    (None, "the guest trapped: trap injected", "trap injected"),
    (None, "an operator has killed the task", "the task was killed"),
    (
        Some(Code::UnknownType),
        "no module of type `{}` is deployed: run `granary deploy`",
        "the test host has no grain type `{}`: register it with `.with::<...>()`",
    ),
    (Some(Code::UnknownMethod), "; available methods: ", "; it has: "),
    (
        Some(Code::InternalMethod),
        "an internal method: only grains and schedules can call it",
        "internal: to call it as a grain would, use `host.context(key).grain(..)`",
    ),
    (
        Some(Code::PartlyApplied),
        "its call of `{}` of `{}`",
        "its call of `{}` of {}",
    ),
    (Some(Code::BadSchedule), "never matches again", "matches no future time"),
    (
        Some(Code::BadRow),
        "messages, schedules and self-deletion are only available in a grain's write methods",
        "it cannot have effects",
    ),
    (Some(Code::BadRow), "bytes: a row may have ", "bytes, and the limit is "),
    (
        Some(Code::BadRow),
        "is not a list of at most {} elements",
        "is no list or too long, and the limit is {} elements",
    ),
    (
        Some(Code::BadRow),
        "have more than {} bytes",
        "are too long, and the limit is {} bytes",
    ),
    (
        Some(Code::BadModule),
        "index `{}`: the row has no property `{}`",
        "in the index `{}`, `{}` is not a property of the row's JSON",
    ),
    (
        Some(Code::BadModule),
        "cannot be indexed: expected a boolean, a number, a string or a timestamp, or a list of one of these",
        "is not a boolean, a number, a time, a text or a list of those",
    ),
    (
        Some(Code::BadModule),
        "at most one field may be a list",
        "more than one field is a list",
    ),
];

/// A failure as a grain or the test gets it.
pub(super) fn failure(failure: CallFailure) -> Failure {
    reworded(failure.code.as_str(), failure.detail, failure.error)
}

pub(super) fn refusal(refusal: CallFailure) -> EffectError {
    let Failure { code, message, .. } = failure(refusal);
    EffectError { code, message }
}

pub(super) fn reworded(code: &str, message: String, error: Option<Vec<u8>>) -> Failure {
    let foreign = message
        .strip_prefix(INJECTED)
        .and_then(|rest| rest.strip_prefix(" as "));
    let (code, message) = match foreign.filter(|_| code == Code::Internal.as_str()) {
        Some(code) => (code.to_owned(), INJECTED.to_owned()),
        // An application error that a method has passed on is that method's own to a test.
        None if error.is_some() => (
            code.to_owned(),
            reword(code, message.trim_start_matches(PROPAGATED).to_owned()),
        ),
        None => (code.to_owned(), reword(code, message)),
    };
    Failure { code, message, error }
}

pub(super) fn reword(code: &str, message: String) -> String {
    let phrases = PHRASES
        .iter()
        .filter(|(own, ..)| own.is_none_or(|own| own.as_str() == code));
    phrases.fold(message, |message, (_, old, new)| {
        replace(&message, old, new).unwrap_or(message)
    })
}

/// `None` if the message lacks the phrase.
fn replace(message: &str, old: &str, new: &str) -> Option<String> {
    let (mut old, mut new) = (old.split("{}"), new.split("{}"));
    let (before, mut rest) = message.split_once(old.next()?)?;
    let mut replaced = [before, new.next()?].concat();
    for end in old {
        let (name, after) = rest.split_once(end).filter(|(name, _)| !name.contains('`'))?;
        replaced.extend(new.next().into_iter().flat_map(|end| [name, end]));
        rest = after;
    }
    Some(replaced + rest)
}

/// The failure of [`Fail::Refused`](super::Fail::Refused). A code that no host has travels in the message.
pub(super) fn injected(code: &str) -> CallFailure {
    match Code::from_word(code) {
        Some(code) => CallFailure::before(code, INJECTED),
        None => CallFailure::before(Code::Internal, format!("{INJECTED} as {code}")),
    }
}

impl Failure {
    pub(super) fn from_refusal(EffectError { code, message }: EffectError) -> Self {
        let error = None;
        Self { code, message, error }
    }
}
