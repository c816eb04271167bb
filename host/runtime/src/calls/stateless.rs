//! Delivers tasks' calls to a stateless type, which has no mailbox and no outbox for the replies.
//!
//! The sender's host makes the calls in order once their step is durable, and hands each reply to the sender itself. An attempt
//! after a crash has the same ID and arguments, so the grains that the callee writes to recognize a repeat.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::message::{Envelope, Once, Principal};
use granary_core::system::{Batch, Message, Receipt, SystemWork};
use granary_grain::arguments::by_position;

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
        let Some((number, message, wait)) = batch.first_call() else {
            return Ok(Receipt::Through(0));
        };
        let result = match self.envelope_of(callee, &batch, (number, message)) {
            Ok(envelope) => self.serve(envelope).await.result,
            Err(failure) => Err(failure),
        };
        let result = match result {
            // Only a method that has not run is retried. One that has may write something else each time.
            Err(failure) if failure.code == Code::Overloaded && failure.committed == Committed::No => {
                return Err(failure);
            }
            result => result.map(Box::from).map_err(|failure| failure.for_guest(true).into()),
        };
        let sender = batch.sender.grain.clone();
        let messages = vec![(number, Arc::new(message.reply((sender.clone(), wait), &result)))];
        self.system(&sender, SystemWork::Deliver(Batch { messages, ..batch }))
            .await
    }

    fn envelope_of(
        &self,
        callee: &Deployment,
        batch: &Batch,
        (number, message): (u64, &Message),
    ) -> Result<Envelope, CallFailure> {
        if message.revision > callee.revision {
            let detail = format!("this host does not have revision {} yet", message.revision.0);
            return Err(CallFailure::before(Code::Overloaded, detail));
        }
        let (_, method) = callee.method_for(Principal::Grain, &message.method)?;
        let args = by_position(&message.args, method).map_err(|why| CallFailure::before(Code::BadArguments, why))?;
        let work = callee.target(Principal::Grain, &message.method)?.work(args);
        let once = Once {
            call: batch.call_id(number),
            fingerprint: [0; 16],
            client: 0,
            legacy: None,
            alias: None,
            exact: None,
        };
        Ok(Envelope {
            identity: Identity::Grain(batch.sender.grain.clone()),
            stateless: true,
            span: message.span,
            ..self.envelope(message.request, message.target.clone(), work, Some(once), TIMEOUT)
        })
    }
}
