//! Takes a host out of its cluster. The host takes no new grains, and gives those that it has to hosts with replicas of
//! them. Then it asks the others to go on without it, and waits until its slots have found other hosts. Until the host
//! is stopped, it passes calls on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_cluster::{ClusterMember, Handle};
use granary_core::api::{CallFailure, Code};
use granary_protocol::configuration::config::Config;
use granary_protocol::slot::Slot;
use granary_protocol::stopping::Company;
use tokio::task::JoinSet;

use super::BalanceService;
use crate::local_host::alone;

/// How many grains are on their way at a time.
const PARALLEL: usize = 16;
/// Pause between looks at what is left to migrate.
const PAUSE: Duration = Duration::from_millis(100);

impl BalanceService {
    /// Begins to migrate everything off this host, in the background; doesn't begin twice.
    pub fn drain(self: &Arc<Self>) -> Result<(), CallFailure> {
        let member = self.host.member()?;
        if !member.has_live_peer() && !self.host.parts.draining.load(Ordering::Acquire) {
            let detail = "cannot drain the cluster's only host: add another host for its grains to migrate to";
            return Err(CallFailure::before(Code::NoQuorum, detail));
        }
        let cluster = self.host.cluster().ok_or_else(alone)?.clone();
        if !self.host.parts.draining.swap(true, Ordering::AcqRel) {
            tracing::info!("draining");
            member.spawn("drain", drain(self.clone(), cluster, member.clone()));
        }
        Ok(())
    }
}

async fn drain(service: Arc<BalanceService>, cluster: Handle, member: Arc<ClusterMember>) {
    let catalog = &service.host.catalog;
    member.report_load();
    while !catalog.is_empty() || member.peer_presence() != Company::Others {
        let draining = member.draining().await;
        let mut leaving = JoinSet::new();
        for shard in 0..catalog.shard_count() {
            for driver in catalog.shard_activations(shard) {
                let Some(to) = member.migration_target(Slot::of(driver.id()), &draining) else {
                    continue;
                };
                if leaving.len() >= PARALLEL {
                    leaving.join_next().await;
                }
                let (service, cluster) = (service.clone(), cluster.clone());
                leaving.spawn(async move {
                    service.migrate_out_or_log(&cluster, &driver, to).await;
                });
            }
        }
        leaving.join_all().await;
        tokio::time::sleep(PAUSE).await;
    }
    tracing::info!("all grains have migrated: leaving the cluster");
    member.leave();
    let is_out = |config: Arc<Config>| config.member(member.me()).is_none() && config.is_settled();
    while !member.config().is_some_and(is_out) {
        tokio::time::sleep(PAUSE).await;
    }
    tracing::info!("drained: this host can be stopped");
}
