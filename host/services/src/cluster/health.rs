//! Measures this host's [`Health`] and reports it to the other hosts.
//!
//! **Not here:** what follows from it (`granary_protocol::placement`).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use granary_base::clock::Clock;
use granary_base::telemetry::Metrics;
use granary_cluster::{Handle, Handler, RpcError, RpcResult, rpc};
use granary_core::id::HostId;
use granary_protocol::placement::Health;
use granary_runtime::activation::GrainStore;
use granary_runtime::modules::Modules;
use granary_storage::StorageError;
use serde::{Deserialize, Serialize};

use super::ClusterService;

/// A shorter compile is not worth skewing placement for.
const COMPILING_AFTER: Duration = Duration::from_secs(1);
/// How long a peer has to take a report. The next one follows soon.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The sender's health. Unlike a load report, it goes to every peer at once, because each needs it to admit writes.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReportHealth(Health);
rpc!(ReportHealth => (), Services(18, 19));

/// Reports this host's health. It exists before the services, because the cluster's load reports drive it.
#[derive(Debug)]
pub struct HealthReporter {
    /// The cluster, once this host is in one.
    pub cluster: Arc<OnceLock<Handle>>,
    pub clock: Clock,
    pub store: GrainStore,
    pub modules: Modules,
    pub metrics: Arc<Metrics>,
    /// Sends the reports.
    pub runtime: tokio::runtime::Handle,
}

impl HealthReporter {
    /// Reports this host's health while it is impaired, and once more when it recovers. Does not block.
    pub fn report(&self) {
        let Some(cluster) = self.cluster.get() else { return };
        let (now, host) = (self.clock.time(), self.store.local().host());
        let before = cluster.health(now, host);
        let health = Health {
            low_disk: match self.store.local().admit() {
                Ok(()) => false,
                Err(StorageError::DiskReserve { .. }) => true,
                // A full log hides the state of the disk.
                Err(_) => before.low_disk,
            },
            compiling: self.modules.compiling_for() >= Some(COMPILING_AFTER),
        };
        if health.is_impaired() || before.is_impaired() {
            cluster.note_health(now, host, health);
            for &peer in cluster.others().iter() {
                let (cluster, report) = (cluster.clone(), ReportHealth(health));
                self.runtime
                    .spawn(async move { cluster.request(peer, &report, REPORT_TIMEOUT).await });
            }
        }
        let impaired = cluster.impaired(now);
        let count = |is: fn(&Health) -> bool| impaired.values().filter(|health| is(health)).count() as i64;
        self.metrics.low_disk_hosts.set(count(|health| health.low_disk));
        self.metrics.compiling_hosts.set(count(|health| health.compiling));
    }
}

impl ClusterService {
    /// Returns what a host of the cluster reports about itself.
    pub fn health(&self, host: HostId) -> Health {
        let now = self.host.now();
        self.host
            .cluster()
            .map(|cluster| cluster.health(now, host))
            .unwrap_or_default()
    }
}

impl Handler<ReportHealth> for ClusterService {
    async fn handle(self: &Arc<Self>, host: HostId, ReportHealth(health): ReportHealth) -> RpcResult<ReportHealth> {
        let cluster = self.host.cluster().ok_or(RpcError::Unsupported)?;
        cluster.note_health(self.host.now(), host, health);
        Ok(())
    }
}
