//! Notices that a deploy or a rollback has overtaken a turn: one of its calls or messages does not fit its receiver, and
//! the turn's own revision is no longer current. The turn is then undone, whatever the guest makes of the failure.
//!
//! **Not here:** which turns may run again (`granary_core::rerun`).

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::Revision;
use granary_core::message::{Caller, Request};
use granary_core::rerun::{Rerun, TurnWrites, is_misfit};

use crate::activation::grain::Grain;

/// Why a turn must not commit.
#[derive(Clone, Debug)]
pub(super) enum Interruption {
    /// Its request runs again on this host.
    Rerun(Arc<Rerun>),
    /// It is a delivery or a call below one, and the delivery is retried.
    Retry,
    /// It is such a second run, and has departed from the calls of the first.
    Diverged(CallFailure),
}

impl Interruption {
    /// What the guest gets for all further calls, and what the turn ends with.
    pub(super) fn failure(&self) -> CallFailure {
        match self {
            Interruption::Diverged(failure) => failure.clone(),
            // This code makes a delivery's retry count neither as a trap nor against its time.
            _ => CallFailure::before(Code::Overloaded, "the turn's revision was replaced while it ran"),
        }
    }
}

#[derive(Debug)]
pub(super) struct Overtaking {
    pub(super) writes: TurnWrites,
    pub(super) interruption: Option<Interruption>,
    is_retried: bool,
}

impl Overtaking {
    pub(super) fn new(request: &Request) -> Overtaking {
        Overtaking {
            writes: TurnWrites::new(request.rerun.clone()),
            interruption: None,
            is_retried: request.caller == Caller::Effect || request.record.is_some(),
        }
    }

    /// Notes a failed call or effect of a turn that runs `running`.
    pub(super) fn observe(&mut self, grain: &Grain, running: Revision, failure: &CallFailure) {
        if self.interruption.is_some() || !is_misfit(failure) {
            return;
        }
        // The current revision too, because a host that cannot tell which one is current upgrades no grain.
        if grain.revisions.current().revision != running && grain.revisions.is_leaving(grain.id, running) {
            self.interruption = match self.is_retried {
                true => Some(Interruption::Retry),
                false => self
                    .writes
                    .rerun(running)
                    .map(|rerun| Interruption::Rerun(Arc::new(rerun))),
            };
        }
    }
}
