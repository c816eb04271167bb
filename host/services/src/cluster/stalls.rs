//! Watches this host's storage, and compares it with the other hosts' while it is stalled.
//!
//! **Not here:** when a host is stalled and when it withdraws (`granary_protocol::stall`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handle, Handler, RpcError, RpcResult, rpc};
use granary_core::id::HostId;
use granary_protocol::stall::{Cause, Condition, PROMPT_NANOS, StallWatch, WELL_NANOS};
use granary_storage::StorageError;
use serde::{Deserialize, Serialize};

use super::ClusterService;

const INTERVAL: Duration = Duration::from_millis(500);
/// Enough for a peer's probe, and a round trip on a slow link.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A stalled host sends this to all members again and again.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReportStall {
    /// `None` once, when the host has recovered.
    cause: Option<Cause>,
    is_withdrawn: bool,
}
rpc!(ReportStall => StallResponse, Services(40, 41));

#[derive(Serialize, Deserialize)]
pub(crate) struct StallResponse {
    condition: Condition,
    /// Whether the sender is in the responder's configuration. A withdrawn host does not learn of its own removal.
    is_member: bool,
}

/// Sends `report` to the other members, each of which then probes its storage.
async fn tell_peers(cluster: &Handle, me: HostId, report: ReportStall) -> Vec<(HostId, RpcResult<ReportStall>)> {
    let peers = cluster.members().into_iter().filter(|host| *host != me);
    cluster.request_all(peers, report, REPORT_TIMEOUT).join_all().await
}

/// Has the other members write to their storage. Returns whether two of them, or all, have done so promptly.
pub(crate) async fn can_peers_commit(cluster: &Handle, me: HostId) -> bool {
    let (cause, is_withdrawn) = (cluster.stalled().get(&me).copied(), cluster.is_withdrawn());
    let responses = tell_peers(cluster, me, ReportStall { cause, is_withdrawn }).await;
    let is_prompt = |(_, response): &&(HostId, RpcResult<ReportStall>)| {
        response.as_ref().is_ok_and(|it| it.condition == Condition::Prompt)
    };
    responses.iter().filter(is_prompt).count() >= responses.len().min(2)
}

#[derive(Debug, Default)]
pub(super) struct Stalls {
    watch: Mutex<StallWatch>,
    /// Held by the thread that probes the disk, so that a hung disk takes only one.
    probing: Arc<tokio::sync::Mutex<()>>,
}

impl ClusterService {
    /// What this host is waiting for, if it is stalled.
    pub fn stall(&self) -> Option<Cause> {
        self.watch().stall()
    }

    /// Runs as long as the host does.
    #[boxed]
    pub async fn watch_stalls(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let before = self.watch().clone();
            self.observe();
            if self.stall().is_none() {
                continue;
            }
            self.publish(&before);
            let before = self.watch().clone();
            let (is_well, peers) = tokio::join!(self.probe(WELL_NANOS), self.report());
            self.observe();
            self.watch().compare(self.host.now(), is_well, peers);
            if self.publish(&before) {
                self.report().await;
            }
        }
    }

    fn observe(&self) {
        let mut pending = self.store.local().pending();
        pending.extend(self.host.cluster().and_then(Handle::pending));
        self.watch().observe(self.host.now(), &pending);
    }

    /// Carries out the watch's decisions. Returns whether they have changed.
    fn publish(&self, before: &StallWatch) -> bool {
        let (now, metrics) = (self.watch().clone(), &self.host.metrics);
        match (before.stall(), now.stall()) {
            (None, Some(cause)) => tracing::error!("this host's {} is stalled", cause.as_str()),
            (Some(cause), None) => tracing::info!("this host's {} has recovered", cause.as_str()),
            _ => {}
        }
        match (before.is_withdrawn(), now.is_withdrawn()) {
            (false, true) => {
                tracing::warn!("withdrawing from the cluster until this host has recovered");
                metrics.withdrawals.inc();
            }
            (true, false) => tracing::info!(is_stalled = now.stall().is_some(), "returning to the cluster"),
            _ => {}
        }
        metrics.stalled.set(now.stall().is_some().into());
        if let Some(cluster) = self.host.cluster() {
            cluster.note_stall(self.host.id, now.stall());
            cluster.set_withdrawn(now.is_withdrawn());
        }
        (before.stall(), before.is_withdrawn()) != (now.stall(), now.is_withdrawn())
    }

    /// Tells the other members of the stall. Returns the condition of those that could stand in for this host.
    async fn report(&self) -> Condition {
        let (Some(cluster), me) = (self.host.cluster(), self.host.id) else {
            return Condition::Unusable;
        };
        let watch = self.watch().clone();
        let (cause, is_withdrawn) = (watch.stall(), watch.is_withdrawn());
        let responses = tell_peers(cluster, me, ReportStall { cause, is_withdrawn }).await;
        let responses = responses.into_iter();
        let responses: BTreeMap<_, _> = responses.filter_map(|(host, it)| Some((host, it.ok()?))).collect();
        let suffices = |least: &Condition| {
            let counts = |host| responses.get(&host).is_some_and(|it| it.condition >= *least);
            let is_removed = responses.iter().any(|(host, it)| counts(*host) && !it.is_member);
            // With a shared store no slot needs a particular host, but somebody has to serve.
            responses.keys().copied().any(counts)
                && (is_removed || !cluster.availability(counts).needed.contains_key(&me))
        };
        let best = [Condition::Prompt, Condition::Slow].into_iter().find(suffices);
        best.unwrap_or(Condition::Unusable)
    }

    /// Whether this host's storage takes a write within `nanos`.
    async fn probe(&self, nanos: u64) -> bool {
        let probe = async {
            if let Some(link) = self.host.cluster().and_then(Handle::link) {
                link.probe().await;
                return true;
            }
            let probing = self.stalls.probing.clone().lock_owned().await;
            let storage = self.store.local().clone();
            let probed = tokio::task::spawn_blocking(move || {
                let _probing = probing;
                let probed = storage
                    .probe()
                    .inspect_err(|error| tracing::warn!(%error, "cannot probe the disk"));
                probed.is_ok() && !matches!(storage.admit(), Err(StorageError::Overloaded))
            });
            probed.await.unwrap_or(false)
        };
        (tokio::time::timeout(Duration::from_nanos(nanos), probe).await).unwrap_or(false)
    }

    fn watch(&self) -> MutexGuard<'_, StallWatch> {
        self.stalls.watch.lock().expect("no panic under this lock")
    }
}

impl Handler<ReportStall> for ClusterService {
    async fn handle(self: &Arc<Self>, from: HostId, report: ReportStall) -> RpcResult<ReportStall> {
        let cluster = self.host.cluster().ok_or(RpcError::Unsupported)?;
        cluster.note_stall(from, report.cause);
        if report.is_withdrawn {
            self.host.member()?.note_withdrawal(from);
        }
        let is_prompt = self.probe(PROMPT_NANOS).await;
        Ok(StallResponse {
            condition: self.watch().condition(is_prompt),
            is_member: cluster.members().contains(&from),
        })
    }
}
