//! Withholds the message and stack of a callee's trap from a guest whose reply may reach an end user.
//!
//! The HTTP server conceals traps by their code. A guest that converts the failure to an error of its own, or to a value,
//! would carry the text past that check. So the guest gets a placeholder, and if it passes the failure on with its
//! code, the host puts the text back for services and operators.

use granary_core::api::{CallFailure, Code, PROPAGATED};
use granary_core::id::RequestId;
use granary_core::identity::Identity;
use granary_core::message::{Caller, Request};
use granary_core::reply_table::Outcome;

use crate::turn::TurnEnd;

/// Traps of one turn whose text is kept. Those of a larger fan-out are only in the log.
const KEPT_LIMIT: usize = 16;

/// The traps of one turn's callees.
pub(super) struct CalleeTraps {
    /// `None` if the turn's reply cannot reach an end user.
    request: Option<RequestId>,
    kept: Vec<Withheld>,
}

struct Withheld {
    code: Code,
    placeholder: String,
    text: String,
}

impl CalleeTraps {
    pub(super) fn new(request: &Request) -> CalleeTraps {
        // A calling grain may be serving a user, and the replies of reads are shared between callers.
        let is_for_no_user = matches!(request.identity, Identity::Service(_)) || request.record.is_some();
        let may_reach_user = request.caller != Caller::Effect && !(is_for_no_user && request.may_commit());
        CalleeTraps {
            request: may_reach_user.then_some(request.id),
            kept: Vec::new(),
        }
    }

    /// A callee's failure as the guest may see it.
    pub(super) fn withhold(&mut self, failure: CallFailure) -> CallFailure {
        let Some(mut concealed) = self.request.and_then(|request| failure.without_trap(request)) else {
            return failure;
        };
        let kept = &mut self.kept;
        if !kept.is_empty() {
            // Tells `restore` which trap the guest has passed on.
            concealed.detail += &format!(" (trap {})", kept.len() + 1);
        }
        if kept.len() < KEPT_LIMIT {
            kept.push(Withheld {
                code: failure.code,
                placeholder: concealed.detail.trim_start_matches(PROPAGATED).to_owned(),
                text: failure.detail.trim_start_matches(PROPAGATED).to_owned(),
            });
        }
        concealed
    }

    /// Gives a trap that the guest has passed on its text back.
    pub(super) fn restore(&self, mut end: TurnEnd) -> TurnEnd {
        if let TurnEnd::Done(Outcome::PassedOn { code, message, .. }) = &mut end {
            let restore = |trap: &Withheld| Some(message.strip_suffix(&trap.placeholder)?.to_owned() + &trap.text);
            let restored = self.kept.iter().filter(|trap| trap.code == *code).find_map(restore);
            *message = restored.unwrap_or_else(|| std::mem::take(message));
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use granary_core::guest::TurnFailure;

    use super::super::answer::turn_failure;
    use super::*;

    fn traps() -> CalleeTraps {
        CalleeTraps {
            request: Some(RequestId([0xab; 16])),
            kept: Vec::new(),
        }
    }

    fn passed_on(traps: &CalleeTraps, code: Code, message: &str) -> String {
        let outcome = Outcome::PassedOn {
            code,
            message: message.to_owned(),
            error: None,
            status: None,
        };
        match traps.restore(TurnEnd::Done(outcome)) {
            TurnEnd::Done(Outcome::PassedOn { message, .. }) => message,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn every_failure_with_a_guests_words_is_withheld() {
        let message = || "secret".to_owned();
        for failure in [
            TurnFailure::Trap {
                message: message(),
                code: "unreachable",
            },
            TurnFailure::MemoryLimit {
                limit: 1,
                message: message(),
            },
            TurnFailure::HostMemory { message: message() },
            TurnFailure::Stack { message: message() },
            TurnFailure::Abi(message()),
            TurnFailure::Exit {
                code: 1,
                words: Some(message()),
            },
        ] {
            let detail = traps().withhold(turn_failure(&failure)).detail;
            assert!(!detail.contains("secret") && detail.ends_with("abababab"), "{detail}");
        }
        let busy = CallFailure::stopped();
        assert_eq!(traps().withhold(busy.clone()), busy);
    }

    #[test]
    fn the_trap_that_is_passed_on_with_its_code_gets_its_text_back() {
        let (mut traps, texts) = (traps(), ["first".to_owned(), format!("{PROPAGATED}second")]);
        let seen = texts
            .clone()
            .map(|text| traps.withhold(CallFailure::before(Code::Trap, text)).detail);
        assert!(seen[1].starts_with(PROPAGATED));
        assert_eq!(seen.clone().map(|seen| passed_on(&traps, Code::Trap, &seen)), texts);
        assert_eq!(passed_on(&traps, Code::Deadline, &seen[0]), seen[0]);
    }
}
