//! Stops the cluster task for a moment, and shows what it has accepted. Recovery points need both.

use std::time::Duration;

use granary_base::boxed;
use granary_core::id::GrainId;
use granary_protocol::replication::messages::Accepted;
use tokio::sync::oneshot;

use super::Handle;
use crate::commands::{ClusterCommand, Hold};

/// Keeps the cluster task stopped until it is released, dropped or too old.
#[derive(Debug)]
pub struct Frozen(oneshot::Sender<oneshot::Sender<()>>);

impl Handle {
    /// Stops the cluster task for at most `limit`. This host accepts and acknowledges nothing meanwhile.
    #[boxed]
    pub async fn freeze(&self, limit: Duration) -> Option<Frozen> {
        let ((stopped, has_stopped), (release, released)) = (oneshot::channel(), oneshot::channel());
        self.send(ClusterCommand::Freeze(Hold {
            limit,
            stopped,
            released,
        }));
        has_stopped.await.ok().map(|()| Frozen(release))
    }

    /// What this host's replicas have last accepted for each grain. Storage may have an older ballot for that state.
    #[boxed]
    pub async fn accepted(&self, grains: Vec<GrainId>) -> Option<Vec<Option<Accepted>>> {
        let (reply, answer) = oneshot::channel();
        self.send(ClusterCommand::Accepted { grains, reply });
        answer.await.ok()
    }
}

impl Frozen {
    /// Lets the task continue. Returns false if it had already done so.
    #[boxed]
    pub async fn release(self) -> bool {
        let (confirm, confirmed) = oneshot::channel();
        self.0.send(confirm).is_ok() && confirmed.await.is_ok()
    }
}
