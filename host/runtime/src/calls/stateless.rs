//! Makes tasks' calls to a stateless type, by the rules of [`stateless`].

use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::system::{Batch, Receipt, SystemWork};
use granary_grain::tasks::stateless;

use super::Calls;
use super::effects::TIMEOUT;
use crate::modules::Deployment;

impl Calls {
    /// The current revision of a grain's type, if that is stateless.
    pub(super) fn stateless_callee(&self, grain: &GrainName) -> Option<Arc<Deployment>> {
        let current = self.parts().modules.revisions(&grain.kind).ok()?.current();
        current.contract.description.stateless.then_some(current)
    }

    /// Makes a batch's first call. The receipt covers it once the sender has committed its reply.
    pub(super) async fn call_stateless(&self, callee: &Deployment, batch: Batch) -> Result<Receipt, CallFailure> {
        let deadline = self.parts().clock.time().plus_nanos(TIMEOUT.as_nanos() as u64);
        let result = match stateless::call_of(callee, &batch, deadline) {
            Some(Ok(envelope)) => self.serve(envelope).await.result,
            Some(Err(failure)) => Err(failure),
            None => return Ok(Receipt::Through(0)),
        };
        let (sender, reply) = (batch.sender.grain.clone(), stateless::reply_to(callee, batch, result)?);
        self.system(&sender, SystemWork::Deliver(reply)).await
    }
}
