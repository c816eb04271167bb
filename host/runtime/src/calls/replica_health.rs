//! Finds out whether a grain that is damaged on this host is damaged on all of its replicas.

use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::id::{Ballot, GrainName, HostId, Seq};
use serde::{Deserialize, Serialize};

use super::Calls;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub struct GetReplicaHealth(GrainName);
rpc!(GetReplicaHealth => ReplicaHealth, Services(32, 33));

/// What one host has of a grain.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicaHealth {
    /// The last commit of its replica.
    last: Option<(Ballot, Seq)>,
    is_damaged: bool,
    is_in_memory: bool,
}

/// Whether a grain's state can still be had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// From a replica, or perhaps from a host that does not respond.
    None,
    /// Only from the memory of this host, which has no replica that it could repair.
    InMemory(HostId),
    /// No, and this host has a newer damaged replica. Only the newest can open the grain without another's state.
    NewestOn(HostId),
    /// No.
    Total,
}

impl Calls {
    pub(super) async fn loss_of(&self, grain: &GrainName) -> Loss {
        let parts = self.parts();
        if !parts.storage.damage().has(grain) {
            return Loss::None;
        }
        if parts.store.has_only_copy(grain) {
            return Loss::Total;
        }
        let own = self.replica_health(grain).await.ok().and_then(|own| own.last);
        let cluster = parts.cluster().and_then(|cluster| Some((cluster, cluster.config()?)));
        let Some(((cluster, config), own)) = cluster.zip(own) else {
            return Loss::None;
        };
        // Not only the replicas, because a drain or the balancer can put the activation anywhere.
        let peers = config
            .holders()
            .into_iter()
            .filter(|host| *host != parts.storage.host());
        let responses = cluster.request_all(peers, GetReplicaHealth(grain.clone()), TIMEOUT);
        let mut theirs = Vec::new();
        for (host, response) in responses.join_all().await {
            match response {
                Ok(health) => theirs.push((host, health)),
                // A host that was removed stays a source for as long as this grain holds up the handover.
                Err(_) if config.member(host).is_none() => {}
                Err(error) => {
                    tracing::warn!(%grain, %host, %error, "cannot learn whether a host has a good replica");
                    return Loss::None;
                }
            }
        }
        judge(own, &theirs)
    }

    async fn replica_health(&self, grain: &GrainName) -> RpcResult<GetReplicaHealth> {
        let name = grain.clone();
        let stored = self.parts().store.read(move |storage| storage.head(&name)).await;
        Ok(ReplicaHealth {
            last: stored
                .map_err(RpcError::refused)?
                .map(|it| (it.head.ballot, it.head.seq)),
            is_damaged: self.parts().storage.damage().has(grain),
            is_in_memory: self.catalog.find(grain.id()).is_some_and(|driver| driver.has_state()),
        })
    }
}

/// `own` is the last commit of this host's damaged replica.
fn judge(own: (Ballot, Seq), theirs: &[(HostId, ReplicaHealth)]) -> Loss {
    let find = |test: &dyn Fn(&ReplicaHealth) -> bool| theirs.iter().find(|(_, it)| test(it)).map(|(host, _)| *host);
    // Under a higher ballot, a shorter history has replaced the one here.
    let is_current = |it: &ReplicaHealth| it.last.is_some_and(|(ballot, seq)| seq >= own.1 || ballot > own.0);
    if find(&|it| is_current(it) && (!it.is_damaged || it.is_in_memory)).is_some() {
        return Loss::None;
    }
    let newest = find(&|it| it.last.is_some_and(|last| last > own && last.1 != own.1)).map(Loss::NewestOn);
    find(&|it| it.is_in_memory)
        .map(Loss::InMemory)
        .or(newest)
        .unwrap_or(Loss::Total)
}

impl Handler<GetReplicaHealth> for Calls {
    async fn handle(self: &Arc<Self>, _: HostId, request: GetReplicaHealth) -> RpcResult<GetReplicaHealth> {
        self.replica_health(&request.0).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grain_is_lost_only_if_no_host_has_its_last_state() {
        let host = HostId([1; 16]);
        let commit = |(counter, seq)| {
            (
                Ballot {
                    counter,
                    host,
                    incarnation: Default::default(),
                },
                Seq(seq),
            )
        };
        for (last, is_damaged, is_in_memory, expected) in [
            (Some((2, 10)), true, false, Loss::Total),
            (Some((3, 10)), true, false, Loss::Total),
            (Some((2, 9)), false, false, Loss::Total),
            (None, false, false, Loss::Total),
            (Some((2, 10)), false, false, Loss::None),
            (Some((3, 9)), false, false, Loss::None),
            (Some((2, 10)), true, true, Loss::None),
            (Some((2, 11)), true, false, Loss::NewestOn(host)),
            (None, false, true, Loss::InMemory(host)),
        ] {
            let health = ReplicaHealth {
                last: last.map(commit),
                is_damaged,
                is_in_memory,
            };
            assert_eq!(judge(commit((2, 10)), &[(host, health)]), expected, "{last:?}");
        }
    }
}
