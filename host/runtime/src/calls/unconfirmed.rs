//! Reads of grains as this host has them, without asking other hosts: for queries over many grains.
//!
//! A grain in memory is read there, behind the calls that wait for it. Another activation may have taken the grain over
//! in the last seconds. Other grains are read from their copies, and stay where they are. So are those whose activation
//! here serves no calls for now, because too few of its replicas can be reached.
//!
//! **Not here:** a caller's own read of a copy ([`stale`](super::stale)).

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::message::Reply;

use super::Calls;
use crate::activation::{CopyRead, read_copy};
use crate::modules::TypeRevisions;

impl Calls {
    /// Reads a grain as it is here; `None` when it has no state here.
    pub(crate) async fn read_here(&self, revisions: &TypeRevisions, read: CopyRead<'_>) -> Option<Reply> {
        match self.deliver_query(&read) {
            Some(Ok(pending)) => {
                let (reply, _) = pending.reply(self.parts().clock).await;
                let serves_none = |failure: &CallFailure| matches!(failure.code, Code::Moved | Code::NoQuorum);
                if !reply.result.as_ref().is_err_and(serves_none) {
                    return Some(reply);
                }
            }
            Some(Err(failure)) => return Some(Reply::refused(failure)),
            None => {}
        }
        let reply = match tokio::time::timeout(read.timeout, read_copy(self.parts(), revisions, read)).await {
            Ok(reply) => reply.unwrap_or_else(Reply::refused),
            Err(_) => Reply::refused(CallFailure::deadline(Committed::No)),
        };
        // Without a revision there was no state, and a fresh one has answered.
        Some(reply).filter(|reply| reply.result.is_err() || reply.revision.0 > 0)
    }
}
