//! The RPCs of the checks of unique indexes, and the task that shares their results.
//!
//! The rules are in [`granary_protocol::rows::check`].

use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, Router, RpcResult, rpc};
use granary_core::id::{GrainType, HostId};
use granary_protocol::rows::check::CheckUpdate;
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::quorums::Standing;
use granary_rows::SharedChecks;
use serde::{Deserialize, Serialize};

use super::RowService;

/// How often a host looks for changes that it has to share.
const INTERVAL: Duration = Duration::from_secs(1);

/// Responds with the host's version of the table of revisions if that has the index, once its earlier rows are durable.
#[derive(Serialize, Deserialize)]
pub(crate) struct DrainRows(pub(super) GrainType, pub(super) IndexId);
rpc!(DrainRows => Option<u64>, Services(39, 40));

#[derive(Serialize, Deserialize)]
pub(crate) struct UpdateCheck(pub(super) GrainType, pub(super) IndexId, pub(super) CheckUpdate);
rpc!(UpdateCheck => (Standing, ()), Services(38, 39));

pub(super) fn register(service: &Arc<RowService>, router: &mut Router) {
    router.add::<DrainRows>(service);
    router.add::<UpdateCheck>(service);
}

impl Handler<DrainRows> for RowService {
    async fn handle(self: &Arc<Self>, _: HostId, DrainRows(kind, index): DrainRows) -> RpcResult<DrainRows> {
        Ok(self.coordinator().handle_drain(&kind, index).await?)
    }
}

impl Handler<UpdateCheck> for RowService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        UpdateCheck(kind, index, update): UpdateCheck,
    ) -> RpcResult<UpdateCheck> {
        Ok((self.coordinator().handle_update(kind, index, update).await?, ()))
    }
}

impl RowService {
    /// Runs until it is dropped.
    pub(super) async fn share_checks(self: &Arc<Self>) {
        let mut shared = SharedChecks::default();
        loop {
            let redefined = self.redefined.notified();
            if self.store.local().rows().is_in_use() {
                self.coordinator().share_checks(&mut shared).await;
            }
            tokio::time::timeout(INTERVAL, redefined).await.ok();
        }
    }
}
