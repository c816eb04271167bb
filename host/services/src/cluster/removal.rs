//! An operator removes hosts that are down, or gives up their disks to recover slots from their last replica.
//!
//! **Not here:** what that changes in the protocols (`granary_protocol::cluster`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handle, Handler, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::HostId;
use granary_protocol::configuration::config::Config;
use serde::{Deserialize, Serialize};

use super::ClusterService;
use crate::local_host::{RPC_TIMEOUT, alone};

const PAUSE: Duration = Duration::from_millis(500);

/// Removes hosts that the receiver also sees down. With `are_lost`, it no longer waits for their disks.
#[derive(Serialize, Deserialize)]
pub(crate) struct EvictHosts {
    hosts: Vec<HostId>,
    are_lost: bool,
}
rpc!(EvictHosts => (), Services(31, 32));

impl ClusterService {
    /// Removes hosts that are down, and with `are_lost` also those whose disks are needed. Returns whether the cluster
    /// no longer knows them. Until then the call must be repeated.
    #[boxed]
    pub async fn remove(self: &Arc<Self>, hosts: &[HostId], are_lost: bool) -> Result<bool, CallFailure> {
        self.require_embedded("the database removes a host after five seconds, and no host's disk is needed")?;
        let (cluster, is_reachable) = (self.host.cluster().ok_or_else(alone)?, self.host.member()?.reachable());
        if cluster.is_withdrawn() {
            let detail = "this host has withdrawn, and takes all others for down: send the command to another host";
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        let unknown = || CallFailure::before(Code::NoQuorum, "this host has not joined its cluster yet");
        let config = cluster.config().ok_or_else(unknown)?;
        let hosts: Vec<HostId> = config
            .holders()
            .into_iter()
            .filter(|host| hosts.contains(host))
            .collect();
        if hosts.is_empty() {
            return Ok(true);
        }
        let refused = |why| CallFailure::before(Code::BadArguments, why);
        if let Some(host) = self
            .host
            .member()?
            .skewed()
            .into_iter()
            .find(|host| hosts.contains(host))
        {
            return Err(refused(format!(
                "host {host} is running, but its clock and this host's are more than a day apart: set the wrong one"
            )));
        }
        check(cluster, &config, (&hosts, are_lost), &is_reachable).map_err(refused)?;
        let request = |_| EvictHosts {
            hosts: hosts.clone(),
            are_lost,
        };
        let (_, silent) = self.host.gather(self, request, RPC_TIMEOUT).await;
        match silent.into_iter().find(|host| is_reachable(*host)) {
            Some(host) => {
                let detail = format!("host {host} did not respond: try again");
                Err(CallFailure::before(Code::NoQuorum, detail))
            }
            None => Ok(false),
        }
    }

    /// Tells each host that appears which hosts were given up, so that those cannot come back through it.
    #[boxed]
    pub async fn spread_given_up(self: Arc<Self>) {
        let mut told = BTreeSet::new();
        loop {
            tokio::time::sleep(4 * PAUSE).await;
            let Some((member, cluster)) = self.host.member.as_ref().zip(self.host.cluster()) else {
                continue;
            };
            let (hosts, others) = (member.given_up(), cluster.others());
            told.retain(|host| others.contains(host));
            for host in &*others - &told {
                let (hosts, are_lost) = (hosts.clone(), true);
                // A failure is retried in the next round.
                if !hosts.is_empty()
                    && cluster
                        .request(host, &EvictHosts { hosts, are_lost }, RPC_TIMEOUT)
                        .await
                        .is_ok()
                {
                    told.insert(host);
                }
            }
        }
    }

    /// Removes the identity whose directory this host has set aside. Until its replicas are rebuilt, the cluster cannot
    /// spare another host, so this one is not ready.
    pub fn succeed(self: &Arc<Self>, previous: HostId) -> impl Future<Output = ()> + Send + use<> {
        let this = self.clone();
        this.is_succeeding.store(true, Ordering::Relaxed);
        async move {
            let mut logged = String::new();
            loop {
                let config = this.host.cluster().and_then(Handle::config);
                if config.is_some_and(|config| config.member(this.host.id).is_some()) {
                    match this.remove(&[previous], false).await {
                        Ok(true) => break,
                        Err(CallFailure { detail, .. }) if detail != logged => {
                            tracing::warn!(%previous, why = detail, "cannot remove this host's previous identity yet");
                            logged = detail;
                        }
                        _ => {}
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
            tracing::warn!(
                %previous,
                "this host has replaced its previous identity. If `granary recover` gave that up while it was running, \
                 quarantine/ has the only copy of what it acknowledged since; otherwise delete quarantine/"
            );
            this.is_succeeding.store(false, Ordering::Relaxed);
        }
    }
}

fn check(
    cluster: &Handle,
    config: &Config,
    (hosts, are_lost): (&[HostId], bool),
    is_reachable: &impl Fn(HostId) -> bool,
) -> Result<(), String> {
    if let Some(host) = hosts.iter().find(|host| is_reachable(**host)) {
        return Err(format!(
            "host {host} is running: use `granary drain` on it, or stop it first"
        ));
    }
    let voters = config.voters.iter().filter(|voter| is_reachable(**voter)).count();
    if are_lost {
        let from_backup = "start one of the hosts that are down, or restore the cluster from a backup";
        return match cluster.slots_without_replica(is_reachable) {
            0 if voters > 0 => Ok(()),
            0 => Err(format!("no voter is running: {from_backup}")),
            slots => Err(format!(
                "{slots} slots have no replica on any running host: {from_backup}"
            )),
        };
    }
    let (needed, or_recover) = (
        cluster.availability(is_reachable).needed,
        "or run `granary recover` if the disks are lost",
    );
    if let Some((host, slots)) = needed.iter().find(|(host, _)| hosts.contains(host)) {
        return Err(format!(
            "{slots} slots have no quorum without the disk of host {host}: start it, {or_recover}"
        ));
    }
    match voters >= config.voter_quorum() {
        true => Ok(()),
        false => Err(format!("a majority of the voters is down: start them, {or_recover}")),
    }
}

impl Handler<EvictHosts> for ClusterService {
    async fn handle(self: &Arc<Self>, _: HostId, EvictHosts { hosts, are_lost }: EvictHosts) -> RpcResult<EvictHosts> {
        let cluster = self.host.cluster().ok_or(RpcError::Unsupported)?;
        if are_lost {
            let member = self.host.member().map_err(RpcError::Refused)?.clone();
            // A host that this one can reach keeps its say here.
            let (is_reachable, mut down) = (member.reachable(), hosts.clone());
            down.retain(|host| !is_reachable(*host));
            let stored = tokio::task::spawn_blocking(move || member.give_up(&down)).await;
            stored.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
                tracing::error!(%error, "cannot write cluster/given-up");
                RpcError::Refused(CallFailure::before(
                    Code::Internal,
                    "cannot store which hosts were given up",
                ))
            })?;
        }
        hosts.into_iter().for_each(|host| cluster.evict(host, are_lost));
        Ok(())
    }
}
