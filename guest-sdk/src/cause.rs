//! Finds the failed call or effect that caused a method's error, in edition 2.
//!
//! `?` and `map_err` can convert a failure to any type, so the error itself may no longer say where it came from. The
//! turn's context therefore notes the failures. An error is caused by one whose message it quotes, or else by the
//! latest one if that was not handled. A failure is handled once a later call or effect succeeds, or once a function of
//! the `#[grain]` block returns an `Err(..)` that it wrote out. A failure counts again if such a function has
//! stored its `Result` in a variable and returns that, or applies `?` or `map_err` to any failure of a call or effect.
//!
//! The notes end with the context, so they are never part of a grain's state.

pub(crate) mod hooks;

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::effects::EffectError;
use crate::{CallError, CalleeError, Fault, FaultKind};

/// Bounds the memory of a turn that makes failing calls in a loop. The latest failures are kept.
const MAX_FAILURES: usize = 64;
/// A message is recognized by this many of its first bytes.
const MESSAGE_BYTES: usize = 200;
/// A shorter message counts only as whole words: "no" does not cause "not enough".
const SHORT_MESSAGE_BYTES: usize = 16;

/// The failures of one turn. `None` in edition 1 and outside a turn, where nothing is noted.
#[derive(Debug, Default)]
pub(crate) struct Causes(Mutex<Option<Notes>>);

#[derive(Debug, Default)]
struct Notes {
    /// Distinct failures, oldest first.
    failures: VecDeque<Noted>,
    /// The failure of the latest call or effect, if it failed. For a batch of calls, its first failure.
    latest: Option<Noted>,
    /// The failure of a stored `Result` that the method has returned since then.
    returned: Option<Noted>,
    /// Whether the method has returned an error of its own since the latest failure.
    is_handled: bool,
    /// Whether the replies of a batch are being read.
    is_batch: bool,
    /// How many results have been noted.
    count: u64,
}

#[derive(Debug, Clone, PartialEq)]
struct Noted {
    code: String,
    message: String,
}

impl Causes {
    /// Starts to note failures, and forgets the earlier ones.
    pub(crate) fn start(&self) {
        *self.lock() = Some(Notes::default());
    }

    pub(crate) fn is_started(&self) -> bool {
        self.lock().is_some()
    }

    /// Notes the result of a call, and returns it.
    pub(crate) fn call<T, E: CalleeError>(&self, result: Result<T, CallError<E>>) -> Result<T, CallError<E>> {
        if self.is_started() {
            self.note(result.as_ref().err().map(|error| match error {
                CallError::Guest(own) => Noted::new(error.code(), &own.message()),
                CallError::Failed { code, message } => Noted::new(code, message),
            }));
        }
        result
    }

    /// Notes the result of an effect, and returns it.
    pub(crate) fn effect<T>(&self, result: Result<T, EffectError>) -> Result<T, EffectError> {
        if self.is_started() {
            let refusal = result.as_ref().err();
            self.note(refusal.map(|refusal| Noted::new(&refusal.code, &refusal.message)));
        }
        result
    }

    /// Runs `read`, which notes the replies of `count` concurrent calls. Their successes handle none of their failures.
    pub(crate) fn batch<T>(&self, count: usize, read: impl FnOnce() -> T) -> T {
        if count > 0 {
            self.update(|notes| (notes.latest, notes.is_batch) = (None, true));
        }
        let replies = read();
        self.update(|notes| notes.is_batch = false);
        replies
    }

    /// Sets the code of an application error that a failure caused.
    pub(crate) fn attribute(&self, mut fault: Fault) -> Fault {
        if fault.kind == FaultKind::GuestError {
            let notes = self.lock();
            let cause = notes.as_ref().and_then(|notes| notes.cause_of(&fault));
            fault.code = cause.map(|cause| cause.code.clone());
        }
        fault
    }

    fn note(&self, failure: Option<Noted>) {
        self.update(|notes| {
            notes.count += 1;
            notes.returned = None;
            if let Some(failure) = &failure {
                notes.failures.retain(|earlier| earlier != failure);
                if notes.failures.len() == MAX_FAILURES {
                    notes.failures.pop_front();
                }
                notes.failures.push_back(failure.clone());
            }
            if !notes.is_batch || notes.latest.is_none() {
                (notes.latest, notes.is_handled) = (failure, false);
            }
        });
    }

    fn update(&self, change: impl FnOnce(&mut Notes)) {
        if let Some(notes) = &mut *self.lock() {
            change(notes);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Notes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Notes {
    fn cause_of(&self, fault: &Fault) -> Option<&Noted> {
        let value = fault.error.as_deref().and_then(|json| str::from_utf8(json).ok());
        let mut newest_first = self.latest.iter().chain(self.failures.iter().rev());
        let quoted = newest_first.find(|failure| {
            quotes(&fault.message, &failure.message) || value.is_some_and(|json| json_quotes(json, &failure.message))
        });
        quoted.or(self.unhandled())
    }

    fn unhandled(&self) -> Option<&Noted> {
        self.returned
            .as_ref()
            .or(self.latest.as_ref().filter(|_| !self.is_handled))
    }
}

impl Noted {
    fn new(code: &str, message: &str) -> Self {
        Self {
            code: code.to_owned(),
            message: message[..message.floor_char_boundary(MESSAGE_BYTES)].to_owned(),
        }
    }
}

fn quotes(text: &str, message: &str) -> bool {
    let is_whole_words = |start: usize| {
        !text[..start].ends_with(char::is_alphanumeric)
            && !text[start + message.len()..].starts_with(char::is_alphanumeric)
    };
    let mut starts = text.match_indices(message).map(|(start, _)| start);
    !message.is_empty() && starts.any(|start| message.len() >= SHORT_MESSAGE_BYTES || is_whole_words(start))
}

fn json_quotes(json: &str, message: &str) -> bool {
    // Without the quotation marks, because the message may be part of a longer string.
    serde_json::to_string(message).is_ok_and(|string| quotes(json, &string[1..string.len() - 1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_message_is_quoted_only_as_whole_words() {
        assert!(quotes("the stock said: no.", "no"));
        assert!(!quotes("not enough", "no"));
        assert!(!quotes("anything", ""));
        assert!(json_quotes(r#"{"why":"x: say \"no\"\n"}"#, "say \"no\"\n"));
    }

    #[test]
    fn the_notes_are_bounded() {
        let causes = Causes::default();
        causes.start();
        let message = |number| format!("{number} {}", "한".repeat(1000));
        for number in 0..1000 {
            let _ = causes.effect::<()>(Err(EffectError::new("outbox_full", message(number))));
        }
        let _ = causes.effect(Ok(()));
        let code_of = |text| causes.attribute(Fault::guest_error(text, Vec::new(), None)).code;
        assert_eq!(code_of(message(999)).as_deref(), Some("outbox_full"));
        assert_eq!(code_of(message(0)), None);
        let failures = causes.lock().take().unwrap().failures;
        assert_eq!(failures.len(), MAX_FAILURES);
        assert!(failures.iter().all(|failure| failure.message.len() <= MESSAGE_BYTES));
    }
}
