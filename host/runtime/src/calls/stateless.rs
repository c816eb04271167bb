//! Delivers tasks' calls to a stateless type, which has no mailbox and no outbox for the replies.
//!
//! The sender's host makes the calls once their step is durable, and hands the replies to the sender itself. Every attempt
//! has the same ID and arguments, so the grains that the callee writes to recognize a repeat.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::identity::Identity;
use granary_core::message::{Envelope, Once, Principal};
use granary_core::system::{Batch, Message, Receipt, SystemWork};

use super::Calls;
use super::effects::TIMEOUT;
use crate::activation::{CallRouter, by_position};
use crate::modules::Deployment;

impl Calls {
    /// The current revision of a grain's type, if that is stateless.
    pub(super) fn stateless_callee(&self, grain: &GrainName) -> Option<Arc<Deployment>> {
        let current = self.parts().modules.revisions(&grain.kind).ok()?.current();
        current.contract.description.stateless.then_some(current)
    }

    /// Makes the calls at the start of a batch. The receipt covers those whose replies the sender has committed.
    pub(super) async fn call_stateless(
        self: &Arc<Self>,
        callee: &Deployment,
        batch: Batch,
    ) -> Result<Receipt, CallFailure> {
        let calls = batch.messages.iter().take_while(|(_, message)| message.is_awaited());
        let (mut envelopes, mut refusals) = (Vec::new(), Vec::new());
        for (number, message) in calls.clone() {
            let envelope = self.envelope_of(callee, &batch, (*number, message));
            refusals.push(envelope.map(|envelope| envelopes.push(envelope)).err());
        }
        let mut results = self.clone().call_all(envelopes).await.into_iter();
        let (sender, mut messages) = (batch.sender.grain.clone(), Vec::new());
        for ((number, message), refusal) in calls.zip(refusals) {
            let result = match refusal {
                Some(failure) => Err(failure),
                None => results.next().ok_or_else(CallFailure::stopped)?.0.result,
            };
            match (result, message.reply_to) {
                // A cycle among the callee's own calls would come up in every attempt.
                (Err(failure), _) if failure.code.is_retryable() && failure.code != Code::Deadlock => {
                    match messages.is_empty() {
                        true => return Err(failure),
                        false => break,
                    }
                }
                (result, wait) => {
                    let result = result.map(Box::from).map_err(|failure| failure.for_guest(true).into());
                    let reply = wait.map(|wait| message.reply((sender.clone(), wait), &result));
                    messages.extend(reply.map(|reply| (*number, Arc::new(reply))));
                }
            }
        }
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
