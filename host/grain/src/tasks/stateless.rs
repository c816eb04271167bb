//! Tasks' calls to a stateless type, which has no mailbox and no outbox for the replies.
//!
//! The sender's host makes the calls in order once their step is durable, and hands each reply to the sender itself. An attempt
//! after a crash has the same ID and arguments, so the grains that the callee writes to recognize a repeat.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::identity::Identity;
use granary_core::message::{Envelope, Once, Principal, Work};
use granary_core::system::{Batch, Message};
use granary_core::time::Time;

use granary_schema::description::{Atomicity, Method, MethodKind};

use super::{backoff, replies};
use crate::arguments::by_position;
use crate::deployed::Deployed;
use crate::routing::envelope;

/// The batch's first call, if it is a task's and `callee` is stateless.
pub fn call_of(callee: &Deployed, batch: &Batch, deadline: Time) -> Option<Result<Envelope, CallFailure>> {
    let (number, message, _) = batch.first_call().filter(|_| callee.contract.description.stateless)?;
    Some(work_of(callee, message).map(|work| Envelope {
        once: Some(Once::root(batch.call_id(number))),
        identity: Identity::Grain(batch.sender.grain.clone()),
        stateless: true,
        span: message.span,
        ..envelope(message.request, message.target.clone(), work, deadline)
    }))
}

fn work_of(callee: &Deployed, message: &Message) -> Result<Work, CallFailure> {
    if message.revision > callee.revision {
        let detail = format!("this host does not have revision {} yet", message.revision.0);
        return Err(CallFailure::before(Code::Overloaded, detail));
    }
    let (_, method) = callee.method_for(Principal::Grain, &message.method)?;
    let args = by_position(&message.args, method).map_err(|why| CallFailure::before(Code::BadArguments, why))?;
    Ok(callee.target(Principal::Grain, &message.method)?.work(args))
}

/// The batch that hands the result of that call to its sender, whose receipt then covers the call. Fails if the call has to be
/// tried again.
pub fn reply_to(callee: &Deployed, batch: Batch, result: Result<Vec<u8>, CallFailure>) -> Result<Batch, CallFailure> {
    // Only a method that has not run is retried. One that has may write something else each time.
    if let Err(failure) = &result
        && (failure.code, failure.committed) == (Code::Overloaded, Committed::No)
    {
        return Err(failure.clone());
    }
    let reply = |(number, call, wait): (_, &Message, _)| {
        let caller = (batch.sender.grain.clone(), wait);
        let result = match result {
            Err(failure) if call.repeatable_attempt().is_some() && !backoff::is_decided(failure.code) => {
                if cannot_write(callee, call) {
                    return (number, Arc::new(replies::refusal(caller, failure, call)));
                }
                Err(backoff::partly_applied(&failure))
            }
            result => result,
        };
        let result = result.map(Box::from).map_err(|failure| failure.for_guest(true).into());
        (number, Arc::new(call.reply(caller, &result)))
    };
    let messages = Vec::from_iter(batch.first_call().map(reply));
    Ok(Batch { messages, ..batch })
}

/// An atomic method of a stateless type may write only within a transaction.
fn cannot_write(callee: &Deployed, call: &Message) -> bool {
    let is_harmless = |method: &Method| {
        method.kind == MethodKind::Read || callee.contract.description.atomicity(method) == Atomicity::Atomic
    };
    work_of(callee, call).is_err()
        || callee
            .contract
            .method(&call.method)
            .is_some_and(|(_, method)| is_harmless(method))
}
