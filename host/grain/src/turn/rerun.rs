//! Runs a call again whose turn was overtaken by a deploy or a rollback.
//!
//! A turn finishes on the code that it began on, and may by then call a method that no longer exists. It is undone, and
//! its request runs again on the current code. Its earlier calls remain, so:
//!
//! 1. A turn runs again only if each of its writing calls that had an effect has an ID. The same call in the next run
//!    gets the same ID, and its callee answers with the stored reply.
//! 2. The next run may make no new writing call before it has repeated all of those. The new call may be the same
//!    payment with other arguments.
//!
//! **Not here:** deliveries and the calls below them, which are retried with a record (`replay`).

use std::collections::BTreeSet;
use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{CallId, Revision};
use granary_core::message::Rerun;

/// What a turn was started for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A call whose caller waits.
    Call,
    /// A delivery that keeps no record, whose retry may make any calls.
    Delivery,
    /// A delivery, or a call below one, that keeps a record of its calls.
    Recorded,
}

/// Why a turn must not commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// Its request runs again on this host.
    Rerun(Arc<Rerun>),
    /// It is a delivery or a call below one, and the delivery is retried.
    Retry,
    /// It is a second run, and has departed from the calls of the first.
    Diverged(CallFailure),
}

impl Interruption {
    /// What the guest gets for all further calls, and what the turn ends with.
    pub(crate) fn failure(&self) -> CallFailure {
        match self {
            Interruption::Diverged(failure) => failure.clone(),
            // This code makes a delivery's retry count neither as a trap nor against its time.
            _ => CallFailure::before(Code::Overloaded, "the turn's revision was replaced while it ran"),
        }
    }
}

/// The writing calls of one run.
#[derive(Debug, Default)]
pub(crate) struct TurnWrites {
    earlier: Option<Arc<Rerun>>,
    /// The earlier calls that this run has not repeated yet.
    unmatched: BTreeSet<CallId>,
    made: Vec<CallId>,
    /// Whether a call without an ID had an effect.
    has_unkeyed: bool,
}

impl TurnWrites {
    /// Begins a run.
    pub(crate) fn new(earlier: Option<Arc<Rerun>>) -> TurnWrites {
        TurnWrites {
            unmatched: earlier.as_ref().map(|rerun| rerun.calls.clone()).unwrap_or_default(),
            earlier,
            ..TurnWrites::default()
        }
    }

    /// Checks the writing calls that the guest makes at once. After a failure none may be sent, and the turn is undone.
    pub(crate) fn begin(&mut self, calls: impl Iterator<Item = CallId>) -> Result<(), CallFailure> {
        let Some(earlier) = &self.earlier else { return Ok(()) };
        let mut has_new = false;
        for call in calls {
            self.unmatched.remove(&call);
            has_new |= !earlier.calls.contains(&call);
        }
        if !has_new || self.unmatched.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "revision {} was replaced while it ran this call. It had already changed other grains, and the current \
             revision calls them differently, so the call was not repeated: check those grains",
            earlier.revision.0
        );
        Err(CallFailure::before(Code::PartlyApplied, detail))
    }

    /// Notes the result of a writing call that was sent.
    pub(crate) fn end<T>(&mut self, call: Option<CallId>, result: &Result<T, CallFailure>) {
        if matches!(result, Err(failure) if failure.committed == Committed::No || is_misfit(failure)) {
            return;
        }
        match call {
            Some(call) => self.made.push(call),
            None => self.has_unkeyed = true,
        }
    }

    /// Decides about an overtaken turn that runs `revision`. `has_method` is whether the current revision has its method.
    /// `None` leaves the failure to the guest, which can still reverse what it has done.
    pub(crate) fn interrupt(&self, origin: Origin, revision: Revision, has_method: bool) -> Option<Interruption> {
        let rerun = self.rerun(revision);
        let has_effects = rerun.as_ref().is_none_or(|rerun| !rerun.calls.is_empty());
        match origin {
            Origin::Recorded => Some(Interruption::Retry),
            Origin::Delivery if has_effects => None,
            Origin::Delivery => Some(Interruption::Retry),
            Origin::Call if has_effects && !has_method => None,
            Origin::Call => rerun.map(|rerun| Interruption::Rerun(Arc::new(rerun))),
        }
    }

    /// What the next run has to know, or `None` if the turn, which runs `revision`, must not run again.
    fn rerun(&self, revision: Revision) -> Option<Rerun> {
        let mut calls = match &self.earlier {
            _ if self.has_unkeyed => return None,
            // The grain could not leave this revision, so a further run would end in the same way.
            Some(earlier) if earlier.revision == revision => return None,
            Some(earlier) => earlier.calls.clone(),
            None => BTreeSet::new(),
        };
        calls.extend(&self.made);
        Some(Rerun { revision, calls })
    }
}

/// Whether a call or message was refused because it does not fit its receiver's interface.
pub fn is_misfit(failure: &CallFailure) -> bool {
    matches!(failure.code, Code::UnknownMethod | Code::BadArguments) && failure.committed != Committed::Yes
}

#[cfg(test)]
mod tests {
    use super::*;

    const DONE: Result<(), CallFailure> = Ok(());

    fn id(n: u8) -> CallId {
        CallId([n; 16])
    }

    fn failed(code: Code, committed: Committed) -> Result<(), CallFailure> {
        Err(CallFailure {
            committed,
            ..CallFailure::before(code, "")
        })
    }

    fn second_run(made: &[u8]) -> TurnWrites {
        let mut first = TurnWrites::default();
        made.iter().for_each(|n| first.end(Some(id(*n)), &DONE));
        TurnWrites::new(first.rerun(Revision(2)).map(Arc::new))
    }

    #[test]
    fn calls_that_took_effect_or_may_have_are_passed_on() {
        let mut writes = TurnWrites::default();
        writes.end(Some(id(1)), &DONE);
        writes.end(Some(id(2)), &failed(Code::Deadline, Committed::Unknown));
        writes.end(Some(id(3)), &failed(Code::GuestError, Committed::Yes));
        writes.end(Some(id(4)), &failed(Code::Trap, Committed::No));
        writes.end(Some(id(5)), &failed(Code::UnknownMethod, Committed::Unknown));
        assert_eq!(writes.rerun(Revision(2)).unwrap().calls, [1, 2, 3].map(id).into());
    }

    #[test]
    fn a_turn_without_a_key_runs_again_only_if_it_changed_nothing() {
        let mut writes = TurnWrites::default();
        writes.end(None, &failed(Code::UnknownMethod, Committed::No));
        assert!(writes.rerun(Revision(2)).is_some());
        writes.end(None, &DONE);
        assert_eq!(writes.rerun(Revision(2)), None);
    }

    #[test]
    fn a_turn_with_effects_is_undone_only_if_it_can_be_repeated_safely() {
        let is_undone = |writes: &TurnWrites| {
            let turns = [
                (Origin::Recorded, false),
                (Origin::Call, true),
                (Origin::Call, false),
                (Origin::Delivery, true),
            ];
            turns.map(|(origin, has_method)| writes.interrupt(origin, Revision(2), has_method).is_some())
        };
        let mut writes = TurnWrites::default();
        assert_eq!(is_undone(&writes), [true; 4]);
        writes.end(Some(id(1)), &DONE);
        assert_eq!(is_undone(&writes), [true, true, false, false]);
    }

    #[test]
    fn a_new_call_must_follow_the_repeats() {
        let mut writes = second_run(&[1, 2]);
        assert_eq!(writes.begin([id(2)].into_iter()), Ok(()));
        assert_eq!(
            writes.begin([id(9), id(1)].into_iter()),
            Ok(()),
            "concurrent calls have no order"
        );
        let failure = second_run(&[1, 2]).begin([id(1), id(9)].into_iter()).unwrap_err();
        assert_eq!(failure.code, Code::PartlyApplied);
    }

    #[test]
    fn a_request_runs_once_on_a_revision_and_keeps_the_calls_of_all_runs() {
        let mut writes = second_run(&[1]);
        writes.end(Some(id(2)), &DONE);
        assert_eq!(writes.rerun(Revision(2)), None);
        assert_eq!(writes.rerun(Revision(1)).unwrap().calls, [1, 2].map(id).into());
    }
}
