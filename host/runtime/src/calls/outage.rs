//! Ends the calls of a message, schedule or callback early while their callee has lost its quorum.
//!
//! Waiting until the deadline would block the calling grain, and all who call that, for most of the outage. The delivery
//! is retried anyway. In a fail-over a quorum remains, so calls still wait for that.

use std::time::Duration;

use granary_cluster::Handle;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainId;
use granary_core::message::{Envelope, Reply};

use super::Calls;

/// How often a call under way checks its callee's replicas.
const POLL: Duration = Duration::from_millis(500);

impl Calls {
    /// The failure of a call that is not worth sending.
    pub(super) fn outage(&self, cluster: &Handle, call: &Envelope) -> Option<CallFailure> {
        let (caller, me) = (watched_caller(call)?, self.parts().storage.host());
        // If the caller seems cut off too, nobody can use it anyway, and it is this host's view that may be wrong.
        let is_down = cluster.seems_unavailable(call.grain.id(), me) && !cluster.seems_unavailable(caller, me);
        is_down.then(|| {
            let detail = format!("most replicas of `{}` are down: check `granary status`", call.grain);
            CallFailure::before(Code::NoQuorum, detail)
        })
    }

    /// Stands in for the reply to a call that has been sent, once it is not worth waiting for.
    pub(super) async fn until_outage(&self, cluster: &Handle, call: &Envelope) -> Reply {
        while watched_caller(call).is_some() {
            Box::pin(tokio::time::sleep(POLL)).await;
            if let Some(failure) = self.outage(cluster, call) {
                return Reply::refused(failure.in_doubt());
            }
        }
        std::future::pending().await
    }
}

/// The caller of a call that is retried with its delivery, and whose callee has replicas.
fn watched_caller(call: &Envelope) -> Option<GrainId> {
    call.caller.filter(|_| call.record.is_some() && !call.stateless)
}
