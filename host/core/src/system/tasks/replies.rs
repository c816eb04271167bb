//! The messages that end a task's waits.

use super::{REPLY, TaskError, TaskResult, WaitId};
use crate::api::{Code, REPLY_LIMIT};
use crate::id::{GrainName, Revision};
use crate::system::encoding::Encoding;
use crate::system::entries::{ARGUMENT_LIMIT, Message};

impl Message {
    /// The reply to this call, for the task of `caller` that waits for it.
    pub fn reply(&self, (caller, wait): (GrainName, WaitId), result: &TaskResult) -> Message {
        let mut encoded = result.to_bytes();
        // Only an error can be larger than a turn's result.
        if encoded.len() > REPLY_LIMIT + ARGUMENT_LIMIT {
            let detail = format!("the call was committed, but a task's call may return at most {REPLY_LIMIT} bytes");
            encoded = TaskResult::Err(TaskError::new(Code::ReplyNotKept.as_str(), detail)).to_bytes();
        }
        self.about(wait, (caller, REPLY, encoded))
    }

    /// A message about a wait, in this message's trace.
    pub fn about(&self, wait: WaitId, (target, method, args): (GrainName, &str, Vec<u8>)) -> Message {
        Message {
            target,
            method: method.into(),
            args: args.into(),
            revision: Revision(0),
            request: self.request,
            span: self.span,
            on_behalf_of: None,
            reply_to: Some(wait),
            nonce: 0,
            attempt: None,
        }
    }
}
