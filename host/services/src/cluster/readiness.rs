//! Whether this host takes calls. Every call depends on the log that makes commits durable, on room in memory, and, in
//! a cluster, on the cluster task and on a quorum (`granary_protocol::readiness`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_base::boxed;
use granary_protocol::readiness::{self, NotReady};

use super::ClusterService;

/// How long each check may take. Longer than the longest sync of a disk that works.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between looks at the log.
const LOOK: Duration = Duration::from_millis(10);

impl ClusterService {
    /// Checks that this host takes calls; an error says what does not respond.
    #[boxed]
    pub async fn ready(&self) -> Result<(), &'static str> {
        let (log, memory, cluster) = tokio::join!(self.log_goes_on(), self.memory_has_room(), self.cluster_serves());
        log.and(memory).and(cluster).and(self.is_not_wiped())
    }

    /// Hosts that have lost their disks would otherwise take traffic as a new, empty cluster.
    fn is_not_wiped(&self) -> Result<(), &'static str> {
        match self.backup.is_archive_foreign() && self.modules.all().is_empty() {
            true => Err(
                "nothing is deployed, but --archive holds another cluster's history: restore it, or choose a new prefix",
            ),
            false => Ok(()),
        }
    }

    async fn log_goes_on(&self) -> Result<(), &'static str> {
        let storage = self.store.local();
        let before = storage.durable();
        let goes_on = async {
            while storage.is_writing() && storage.durable() == before {
                tokio::time::sleep(LOOK).await;
            }
        };
        let late = "the commit log is stalled: its disk is not responding";
        tokio::time::timeout(TIMEOUT, goes_on).await.map_err(|_| late)
    }

    async fn memory_has_room(&self) -> Result<(), &'static str> {
        match self.budget.is_relieved_within(TIMEOUT).await {
            true => Ok(()),
            false => Err("the memory budget is exhausted: no grain can be activated"),
        }
    }

    async fn cluster_serves(&self) -> Result<(), &'static str> {
        let Some(cluster) = self.host.cluster() else {
            return Ok(());
        };
        if self.host.member.as_ref().is_some_and(|member| member.has_left()) {
            return Err("this host was drained and has left the cluster");
        }
        if cluster.is_withdrawn() {
            return Err(
                "this host has withdrawn from the cluster because its storage is stalled; see `granary status`",
            );
        }
        if !cluster.is_responsive(TIMEOUT).await {
            return Err("the cluster task is not responding, or the network thread is stalled");
        }
        if cluster.check_available().is_err() {
            return Err("the database is unavailable or too slow; see `granary status`");
        }
        if self.modules.is_warming_up() {
            return Err("this host is still compiling the deployed modules");
        }
        if self.is_succeeding.load(Ordering::Relaxed) {
            return Err(
                "this host has rejoined with a new identity, and the replicas of its previous one are being rebuilt",
            );
        }
        let me = self.host.id;
        readiness::check(me, cluster.config().as_deref(), &cluster.others()).map_err(NotReady::reason)
    }
}
