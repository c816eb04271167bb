//! Reads of this host's own copy of a grain, for callers that would rather have an old answer than none.
//!
//! In a cluster a read asks a quorum, so that it sees all that was acknowledged before it. A host without a quorum has
//! only its copy. The copy may be behind, or have a last commit that the others haven't taken and won't. A caller that
//! accepts this gets its answer from the copy.
//!
//! **Not here:** how the read runs (`activation::jobs::copy_read`), and uncommitted state of a `volatile` grain. Its
//! copy is of the last time that it left memory.

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::GrainName;
use granary_core::message::Reply;

use super::Calls;
use crate::activation::{CopyRead, read_copy};
use crate::modules::TypeRevisions;

impl Calls {
    /// Answers a read from the copy on this host.
    pub(super) async fn read_stale(&self, revisions: &TypeRevisions, read: CopyRead<'_>) -> Reply {
        if !read.target.read {
            let detail = format!(
                "`{}` is a write method: a replica can only serve read methods",
                read.target.method
            );
            return Reply::refused(CallFailure::before(Code::BadArguments, detail));
        }
        if let Err(failure) = self.keeps(read.grain) {
            return Reply::refused(failure);
        }
        match tokio::time::timeout(read.timeout, read_copy(self.parts(), revisions, read)).await {
            Ok(answered) => answered.unwrap_or_else(Reply::refused),
            Err(_) => Reply::refused(CallFailure::deadline(Committed::No)),
        }
    }

    /// Checks that this host keeps a copy of the grain.
    fn keeps(&self, grain: &GrainName) -> Result<(), CallFailure> {
        let hosts = self.parts().cluster().map(|cluster| cluster.replica_hosts(grain.id()));
        let hosts = hosts.unwrap_or_default();
        if hosts.is_empty() || hosts.contains(&self.parts().storage.host()) {
            return Ok(());
        }
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let detail = format!(
            "this host has no replica of the grain; its replicas are on hosts {}",
            hosts.join(", ")
        );
        Err(CallFailure::before(Code::NoQuorum, detail))
    }
}
