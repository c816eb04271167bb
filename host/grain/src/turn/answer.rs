//! Turns a guest's answer into the end of its turn, and checks the promise to callers: JSON, in UTF-8, of a depth that
//! any reader can stand.
//!
//! The check is a part of the turn. A broken answer fails the turn and leaves no trace, instead of reaching callers and
//! other grains.
//!
//! **Not here:** whether the answer fits the method's schema: that's between a guest and its callers.

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::guest::{Answer, Fault, FaultKind, TurnFailure};
use granary_core::reply_table::Outcome;
use serde_json::value::RawValue;

use crate::json;
use crate::turn::TurnEnd;

/// The end of a turn that its guest has answered, or the failure of that turn.
pub fn turn_end(answer: Result<Answer, TurnFailure>) -> Result<TurnEnd, TurnFailure> {
    Ok(match checked(answer?)? {
        Ok(value) => TurnEnd::Done(Outcome::Value(value)),
        Err(fault) => fault_end(fault),
    })
}

/// What the caller gets of a turn that ran without an activation.
pub fn result_alone(end: TurnEnd, may_commit: bool) -> Result<Vec<u8>, CallFailure> {
    let result = match end {
        TurnEnd::Done(outcome) => outcome.into_result(),
        TurnEnd::Refused(failure) | TurnEnd::Undone(failure) | TurnEnd::Failed(failure) => Err(failure),
    };
    // A read commits nothing, however it ends. What else fails on purpose may have had others commit.
    result.map_err(|failure| match may_commit {
        true => failure,
        false => CallFailure {
            committed: Committed::No,
            ..failure
        },
    })
}

fn fault_end(fault: Fault) -> TurnEnd {
    let Fault {
        kind,
        message,
        error,
        status,
        code,
    } = fault;
    match kind {
        FaultKind::BadArguments => TurnEnd::Undone(CallFailure::before(Code::BadArguments, message)),
        FaultKind::UnknownMethod => TurnEnd::Undone(CallFailure::before(Code::UnknownMethod, message)),
        FaultKind::ActivationFailed => {
            let cause = code.as_deref().and_then(Code::from_word).filter(|_| error.is_none());
            let code = cause.map_or(Code::GuestError, passable);
            TurnEnd::Undone(CallFailure {
                error,
                status,
                ..CallFailure::before(code, format!("`activate` failed: {message}"))
            })
        }
        FaultKind::GuestError => TurnEnd::Done(Outcome::GuestError { error, message, status }),
        FaultKind::CallFailed => {
            // A code that isn't known has failed the turn before.
            let code = code.as_deref().and_then(Code::from_word).unwrap_or(Code::GuestError);
            TurnEnd::Done(Outcome::PassedOn {
                code: passable(code),
                message,
                error,
                status,
            })
        }
    }
}

/// `Moved` would say that this grain's own call didn't run, and hosts would send the call again.
fn passable(code: Code) -> Code {
    if code == Code::Moved { Code::NoQuorum } else { code }
}

/// The code of the failed call or effect to which a guest attributes its error.
pub(super) fn cause(answer: &Result<Answer, TurnFailure>) -> Option<Code> {
    let fault = answer.as_ref().ok()?.as_ref().err()?;
    let code = fault.code.as_deref().and_then(Code::from_word);
    code.or((fault.kind == FaultKind::CallFailed).then_some(Code::GuestError))
}

/// The failure that callers get for a turn that was cut off.
pub fn turn_failure(failure: &TurnFailure) -> CallFailure {
    let code = match failure {
        TurnFailure::CpuLimit { .. } => Code::TurnTimeout,
        TurnFailure::MemoryLimit { .. } | TurnFailure::StateMemory { .. } => Code::MemoryLimit,
        // Other grains have the memory now, and give it back.
        TurnFailure::HostMemory { .. } => Code::Overloaded,
        TurnFailure::TooLarge(_) => Code::TooLarge,
        TurnFailure::Deadline => Code::Deadline,
        _ => Code::Trap,
    };
    CallFailure::before(code, failure.to_string())
}

/// The answer, if its value, or the value of its error, is sound.
fn checked(answer: Answer) -> Result<Answer, TurnFailure> {
    let (what, json) = match &answer {
        Ok(value) => ("result", Some(value)),
        Err(fault) => ("error", fault.error.as_ref()),
    };
    if let Err(Fault { code: Some(code), .. }) = &answer
        && Code::from_word(code).is_none()
    {
        let shown: String = code.chars().take(40).collect();
        return Err(TurnFailure::Abi(format!(
            "the guest propagated a call failure with the unknown error code {shown:?}"
        )));
    }
    if let Some(json) = json {
        check_json(what, json)?;
    }
    Ok(answer)
}

/// Checks only the grammar, as for arguments. Decoding the values would refuse what JSON allows and a guest may have
/// been sent, such as the escape of a lone surrogate or an integer of any length.
pub(crate) fn check_json(what: &str, json: &[u8]) -> Result<(), TurnFailure> {
    if json.len() > LEVELS && json::depth(json) > LEVELS {
        let why = format!("the {what} nests deeper than {LEVELS} levels: flatten it");
        return Err(TurnFailure::TooLarge(why));
    }
    match serde_json::from_slice::<&RawValue>(json) {
        Ok(_) => Ok(()),
        Err(error) => Err(TurnFailure::Abi(format!("the {what} is not valid JSON: {error}"))),
    }
}

/// The most levels of nesting that the reader of JSON can stand.
const LEVELS: usize = 127;

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(bytes: &[u8]) -> bool {
        checked(Ok(bytes.to_vec())).is_ok()
    }

    #[test]
    fn json_passes_and_nothing_else() {
        for json in [
            "null",
            " 5 ",
            "-1e3",
            "\"ü\"",
            "[]",
            "[1, {\"a\": [true, \"x\"]}]",
            "18446744073709551616",
            &"9".repeat(400),
            r#"{"\udc00": ["Well done\ud83c", "\udc00\ud800"]}"#,
        ] {
            assert!(accepts(json.as_bytes()), "{json}");
        }
        let others: [&[u8]; 6] = [b"", b"hello", b"[1", b"1 2", b"{1: 2}", b"01"];
        let strings: [&[u8]; 4] = [b"\"\xff\xfe\"", b"\"\xed\xa0\x80\"", b"\"\\ud8\"", b"\"\n\""];
        for other in others.into_iter().chain(strings) {
            assert!(!accepts(other), "{}", String::from_utf8_lossy(other));
        }
    }

    #[test]
    fn a_failure_is_passed_on_with_a_code_that_there_is() {
        let passed_on = |code: Option<&str>| {
            checked(Err(Fault {
                kind: FaultKind::CallFailed,
                message: "so it was".to_owned(),
                error: None,
                status: None,
                code: code.map(str::to_owned),
            }))
        };
        for code in [None, Some("trap"), Some("deadline")] {
            assert!(matches!(passed_on(code), Ok(Err(_))), "{code:?}");
        }
        for code in ["", "ok", "Trap", &"x".repeat(1 << 20)] {
            let failure = passed_on(Some(code)).unwrap_err();
            assert!(failure.to_string().contains("unknown error code"), "{failure}");
            assert!(failure.to_string().len() < 200);
        }
    }

    #[test]
    fn depth_is_bounded() {
        let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert!(accepts(nested(100).as_bytes()));
        assert!(accepts(nested(LEVELS).as_bytes()));
        for levels in [LEVELS + 1, 200, 1_000_000] {
            let failure = checked(Ok(nested(levels).into_bytes())).unwrap_err();
            assert!(
                matches!(&failure, TurnFailure::TooLarge(why) if why.contains("127 levels")),
                "{failure}"
            );
        }
        let unfinished = "[".repeat(100);
        assert!(matches!(checked(Ok(unfinished.into_bytes())), Err(TurnFailure::Abi(_))));
    }
}
