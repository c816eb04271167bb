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
pub fn reply_to(batch: Batch, result: Result<Vec<u8>, CallFailure>) -> Result<Batch, CallFailure> {
    let result = match result {
        // Only a method that has not run is retried. One that has may write something else each time.
        Err(failure) if failure.code == Code::Overloaded && failure.committed == Committed::No => {
            return Err(failure);
        }
        result => result.map(Box::from).map_err(|failure| failure.for_guest(true).into()),
    };
    let reply = |(number, call, wait): (_, &Message, _)| {
        (
            number,
            Arc::new(call.reply((batch.sender.grain.clone(), wait), &result)),
        )
    };
    let messages = Vec::from_iter(batch.first_call().map(reply));
    Ok(Batch { messages, ..batch })
}
