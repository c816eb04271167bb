//! Records the sources of a live turn while it runs.

use std::sync::{Arc, Mutex, MutexGuard};

use granary_core::api::CallFailure;
use granary_core::id::{GrainType, Lsn, Revision};
use granary_core::message::{Envelope, Reply, Request};

use super::ranges::ReadRange;
use super::sources::Sources;
use crate::deployed::Deployed;
use crate::environment::{Environment, Pending};
use crate::rows::footprint::Footprint;
use crate::rows::lookup::Plan;
use crate::rules::Rule;

/// The sources of one turn so far.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    sources: Mutex<Sources>,
}

impl Recorder {
    /// `None` unless the request is a live read.
    #[inline]
    pub(crate) fn of(request: &Request) -> Option<Box<Recorder>> {
        // The reply to a write may be stored, and then repeated for a caller that expects no sources.
        (request.is_live && !request.may_commit()).then(Box::default)
    }

    /// Notes the type of a call or a lookup, with its current revision if it has one.
    pub(crate) fn note_type(&self, kind: &GrainType, current: Option<&Arc<Deployed>>) {
        let revision = current.map_or(Revision(0), |it| it.revision);
        self.lock().add_type(kind, revision);
    }

    /// Notes the result of a lookup or a count.
    pub(crate) fn note_range(&self, kind: &GrainType, plan: &Plan, footprint: Footprint, is_complete: bool) {
        let mut sources = self.lock();
        sources.add_range(ReadRange::new(kind, plan, footprint));
        sources.is_provisional |= !is_complete;
    }

    /// Notes the failure of a call or a lookup, which the guest may catch.
    pub(crate) fn note_failure(&self, failure: &CallFailure) {
        self.lock().is_provisional |= failure.code.is_retryable();
    }

    /// Puts the sources before the bytes of a value, or of an error's value.
    pub(crate) fn attach(&self, bytes: &mut Vec<u8>) {
        self.lock().attach(bytes);
    }

    async fn call_all(&self, env: &dyn Environment, calls: Vec<Envelope>) -> Vec<(Reply, Lsn)> {
        let callee = |call: &Envelope| (call.is_live && !call.stateless).then(|| call.grain.clone());
        let callees = Vec::from_iter(calls.iter().map(callee));
        // At once, because the turn may end without the replies.
        (callees.iter().flatten()).for_each(|grain| self.lock().add_grain(grain, None));
        let mut replies = env.call_all(calls).await;
        let mut sources = self.lock();
        for (callee, (reply, _)) in callees.iter().zip(&mut replies) {
            if let Some(grain) = callee {
                sources.add_grain(grain, reply.by.map(|by| by.host));
            }
            if let Some(below) = Sources::detach(reply).filter(|_| Rule::FollowNestedReads.holds()) {
                sources.merge(below);
            }
        }
        replies
    }

    fn lock(&self) -> MutexGuard<'_, Sources> {
        self.sources.lock().expect("no panic under this lock")
    }
}

/// [`Environment::call_all`] for a turn that may be live.
pub(crate) fn call_all<'a>(
    env: &'a dyn Environment,
    recorder: Option<&'a Recorder>,
    calls: Vec<Envelope>,
) -> Pending<'a, Vec<(Reply, Lsn)>> {
    match recorder {
        Some(recorder) => Box::pin(recorder.call_all(env, calls)),
        None => env.call_all(calls),
    }
}
