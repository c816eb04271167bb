//! How the calls of a turn are recognised when the turn comes again.
//!
//! A repeated turn may make its calls in another order, and a call that needed several tries before may succeed at
//! once. So a call is named by its callee, its fingerprint and its number among calls that are alike. Only a call that
//! took effect uses up its number. A refused call, or one whose outcome is unknown, gives its number to the next: the
//! guest sends the same call again.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::api::{CallFailure, Committed};
use granary_core::id::{CallId, CallRoot, GrainId};

/// Calls to one grain that say the same, by the callee and their fingerprint.
type Like = (GrainId, [u8; 16]);

/// The calls that one turn has made.
#[derive(Debug)]
pub(crate) struct ChildCalls {
    root: CallRoot,
    caller: GrainId,
    numbers: BTreeMap<Like, Numbers>,
    /// Calls whose outcome isn't known yet.
    under_way: BTreeMap<CallId, (Like, u32)>,
    /// Calls that ended with an unknown outcome. They may still commit while the guest sends them again.
    in_doubt: BTreeSet<CallId>,
}

#[derive(Debug, Default)]
struct Numbers {
    next: u32,
    given_back: BTreeSet<u32>,
}

impl ChildCalls {
    /// No calls yet, for a turn of `caller` that `root` names.
    pub(crate) fn new(root: CallRoot, caller: GrainId) -> ChildCalls {
        ChildCalls {
            root,
            caller,
            numbers: BTreeMap::new(),
            under_way: BTreeMap::new(),
            in_doubt: BTreeSet::new(),
        }
    }

    /// Names the next call to `callee` with this fingerprint.
    pub(crate) fn begin(&mut self, callee: GrainId, fingerprint: [u8; 16]) -> CallId {
        let like = (callee, fingerprint);
        let numbers = self.numbers.entry(like).or_default();
        let number = numbers.given_back.pop_first().unwrap_or_else(|| {
            numbers.next += 1;
            numbers.next - 1
        });
        let call = self.root.child(self.caller, callee, fingerprint, number).call_id();
        self.under_way.insert(call, (like, number));
        call
    }

    /// Notes a call's result and returns it as the guest may see it. Without an effect its number is free again.
    pub(crate) fn end<T>(&mut self, call: CallId, result: Result<T, CallFailure>) -> Result<T, CallFailure> {
        let Some((like, number)) = self.under_way.remove(&call) else {
            return result;
        };
        let failure = match result {
            Err(failure) if failure.committed != Committed::Yes => failure,
            took_effect => return took_effect,
        };
        self.numbers.entry(like).or_default().given_back.insert(number);
        if failure.committed == Committed::Unknown {
            self.in_doubt.insert(call);
        }
        Err(if self.in_doubt.contains(&call) {
            failure.in_doubt()
        } else {
            failure
        })
    }
}

#[cfg(test)]
mod tests {
    use granary_core::api::Code;

    use super::*;

    const CALLEE: GrainId = GrainId([2; 16]);

    fn calls() -> ChildCalls {
        ChildCalls::new(CallRoot { seed: [7; 16] }, GrainId([1; 16]))
    }

    fn refused() -> Result<(), CallFailure> {
        Err(CallFailure::before(Code::Deadlock, ""))
    }

    #[test]
    fn a_call_that_is_tried_again_is_the_one_that_a_repeat_makes_at_once() {
        let mut first = calls();
        for _ in 0..3 {
            let call = first.begin(CALLEE, [0; 16]);
            first.end(call, refused()).unwrap_err();
        }
        let took_effect = first.begin(CALLEE, [0; 16]);
        first.end(took_effect, Ok(())).unwrap();
        let next = first.begin(CALLEE, [0; 16]);
        let mut repeat = calls();
        assert_eq!(repeat.begin(CALLEE, [0; 16]), took_effect);
        assert_eq!(repeat.begin(CALLEE, [0; 16]), next);
    }

    #[test]
    fn calls_at_the_same_time_have_names_of_their_own() {
        let mut calls = calls();
        let names: Vec<CallId> = (0..3).map(|_| calls.begin(CALLEE, [0; 16])).collect();
        assert!(names[0] != names[1] && names[1] != names[2]);
        calls.end(names[1], refused()).unwrap_err();
        calls.end(names[0], Ok(())).unwrap();
        assert_eq!(calls.begin(CALLEE, [0; 16]), names[1]);
        assert!(!names.contains(&calls.begin(CALLEE, [1; 16])), "it says something else");
    }

    #[test]
    fn a_call_stays_in_doubt_when_the_guest_retries_it_and_is_refused() {
        let mut calls = calls();
        let mut outcome = |fingerprint, result| {
            let call = calls.begin(CALLEE, fingerprint);
            calls.end(call, result).unwrap_err().committed
        };
        assert_eq!(outcome([0; 16], Err(CallFailure::stopped())), Committed::Unknown);
        assert_eq!(outcome([0; 16], refused()), Committed::Unknown);
        assert_eq!(outcome([1; 16], refused()), Committed::No);
    }

    #[test]
    fn the_callees_own_error_is_an_effect() {
        let mut calls = calls();
        let first = calls.begin(CALLEE, [0; 16]);
        let failure = CallFailure {
            committed: Committed::Yes,
            ..CallFailure::before(Code::GuestError, "")
        };
        calls.end(first, Err::<(), _>(failure)).unwrap_err();
        assert_ne!(calls.begin(CALLEE, [0; 16]), first);
    }
}
