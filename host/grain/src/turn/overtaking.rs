//! Notices that a deploy or a rollback has overtaken a turn: one of its calls or messages does not fit its receiver, and
//! the turn's own revision is no longer current. The turn is then undone, whatever the guest makes of the failure.
//!
//! **Not here:** which turns may run again ([`rerun`](super::rerun)).

use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::message::{Caller, Request, Work};

use super::rerun::{Interruption, Origin, TurnWrites, is_misfit};
use crate::deployed::Deployed;
use crate::environment::Environment;

#[derive(Debug)]
pub(super) struct Overtaking {
    pub(super) writes: TurnWrites,
    pub(super) interruption: Option<Interruption>,
    origin: Origin,
    method: Option<Arc<str>>,
}

impl Overtaking {
    /// `has_record` is whether the turn keeps a record of its calls for a retry.
    pub(super) fn new(request: &Request, has_record: bool) -> Overtaking {
        Overtaking {
            writes: TurnWrites::new(request.rerun.clone()),
            interruption: None,
            origin: match request.caller {
                _ if has_record => Origin::Recorded,
                Caller::Effect => Origin::Delivery,
                _ => Origin::Call,
            },
            method: match &request.work {
                Work::Call { method, .. } => Some(method.clone()),
                _ => None,
            },
        }
    }

    /// Notes a failed call or effect of a turn that runs `running`.
    pub(super) fn observe(&mut self, env: &dyn Environment, running: &Deployed, failure: &CallFailure) {
        if self.interruption.is_some() || !is_misfit(failure) {
            return;
        }
        let current = env.current();
        // Both, because a host that cannot tell which revision is current upgrades no grain.
        if current.revision == running.revision || !env.is_leaving(running.revision) {
            return;
        }
        let described = self.method.as_deref().and_then(|name| running.contract.method(name));
        let has_method = described.is_some_and(|(name, it)| current.contract.counterpart(name, it).is_some());
        self.interruption = self.writes.interrupt(self.origin, running.revision, has_method);
    }
}
