//! Finds out whether a grain that is damaged on this host is damaged on all of its replicas.

use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainName, HostId, Seq};
use serde::{Deserialize, Serialize};

use super::Calls;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Asks for the last commit of a host's replica, if it has one, and whether the host can serve its state.
#[derive(Serialize, Deserialize)]
pub struct GetReplicaHealth(GrainName);
rpc!(GetReplicaHealth => Option<((Ballot, Seq), bool)>, Services(32, 33), since V7);

impl Calls {
    /// Whether the grain is damaged here, and no other host has its last state. A host that does not respond may have it.
    ///
    /// Fails if another damaged replica is ahead. Only the newest can open the grain, since it needs nobody else's state.
    pub(super) async fn is_lost(&self, grain: &GrainName) -> Result<bool, CallFailure> {
        let parts = self.parts();
        if !parts.storage.damage().has(grain) || parts.has_only_copy(grain) {
            return Ok(parts.storage.damage().has(grain));
        }
        let replicas = |cluster| {
            Some((
                cluster,
                granary_cluster::Handle::possible_replicas(cluster, grain.id())?,
            ))
        };
        let (Some((cluster, mut peers)), Ok(Some((own, _)))) =
            (parts.cluster().and_then(replicas), self.replica_health(grain).await)
        else {
            return Ok(false);
        };
        peers.remove(&parts.storage.host());
        let responses = cluster.request_all(peers, GetReplicaHealth(grain.clone()), TIMEOUT);
        let mut ahead = None;
        for (host, response) in responses.join_all().await {
            match response {
                // A host that was removed stays a source for as long as this grain holds up the handover.
                Err(_) if cluster.config().is_some_and(|config| config.member(host).is_none()) => {}
                Err(error) => {
                    tracing::warn!(%grain, %host, %error, "cannot learn whether a host has a good replica");
                    return Ok(false);
                }
                Ok(Some(((_, seq), true))) if seq >= own.1 => return Ok(false),
                Ok(Some((last, false))) if last > own && last.1 != own.1 => ahead = Some(host),
                Ok(_) => {}
            }
        }
        ahead.map_or(Ok(true), |host| {
            let detail =
                format!("all replicas of {grain} are damaged: send the command to host {host}, which has the newest");
            Err(CallFailure::before(Code::Internal, detail))
        })
    }

    async fn replica_health(&self, grain: &GrainName) -> RpcResult<GetReplicaHealth> {
        let name = grain.clone();
        let stored = self.parts().read(move |storage| storage.head(&name)).await;
        let last = stored
            .map_err(RpcError::refused)?
            .map(|it| (it.head.ballot, it.head.seq));
        // A grain that is in memory repairs its replica.
        let is_resident = self.catalog.find(grain.id()).is_some_and(|driver| driver.has_state());
        Ok(last.map(|last| (last, is_resident || !self.parts().storage.damage().has(grain))))
    }
}

impl Handler<GetReplicaHealth> for Calls {
    async fn handle(self: &Arc<Self>, _: HostId, request: GetReplicaHealth) -> RpcResult<GetReplicaHealth> {
        self.replica_health(&request.0).await
    }
}
