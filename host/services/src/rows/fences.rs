//! Each host's part in the checks of unique indexes: it drains its rows, raises its fences, and shares what it knows.
//!
//! The rules are in [`granary_protocol::rows::check`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handle, Handler, Router, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{GrainType, HostId};
use granary_protocol::rows::check::{CheckState, CheckUpdate, Checks};
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::quorums::Standing;
use serde::{Deserialize, Serialize};

use super::RowService;
use super::pages::no_entries;
use super::replicas::ScanIndex;
use crate::local_host::RPC_TIMEOUT;

/// How often a host looks for changes that it has to share.
const INTERVAL: Duration = Duration::from_secs(1);

/// Responds with the host's version of the table of revisions if that has the index, once its earlier rows are durable.
#[derive(Serialize, Deserialize)]
pub(crate) struct DrainRows(pub(super) GrainType, pub(super) IndexId);
rpc!(DrainRows => Option<u64>, Services(39, 40), since V7);

#[derive(Serialize, Deserialize)]
pub(crate) struct UpdateCheck(pub(super) GrainType, pub(super) IndexId, pub(super) CheckUpdate);
rpc!(UpdateCheck => (Standing, ()), Services(38, 39), since V7);

pub(super) fn register(service: &Arc<RowService>, router: &mut Router) {
    router.add::<DrainRows>(service);
    router.add::<UpdateCheck>(service);
}

impl Handler<DrainRows> for RowService {
    async fn handle(self: &Arc<Self>, _: HostId, DrainRows(kind, index): DrainRows) -> RpcResult<DrainRows> {
        let revisions = self.modules.revisions(&kind).map_err(RpcError::Refused)?;
        let (version, current) = revisions.current_with_version();
        let is_starting = version == 0 && self.host.cluster().is_some();
        if is_starting || current.contract.index_by_id(index).is_none() {
            return Ok(None);
        }
        let drained = tokio::time::timeout(RPC_TIMEOUT, self.host.catalog.drain_rows(&kind)).await;
        drained.map_err(|_| RpcError::Refused(CallFailure::deadline(Committed::No)))?;
        Ok(Some(version))
    }
}

impl Handler<UpdateCheck> for RowService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        UpdateCheck(kind, index, update): UpdateCheck,
    ) -> RpcResult<UpdateCheck> {
        let refused = |detail| RpcError::Refused(CallFailure::before(Code::Overloaded, detail));
        if matches!(update, CheckUpdate::Begin { fence, .. } if !self.is_current(&kind, fence)) {
            return Err(refused("a deploy has overtaken the check"));
        }
        let response = self
            .answer(&kind, move |source, kind| source.update_check(kind, index, update))
            .await?;
        if let (Some(cluster), CheckUpdate::Begin { fence: fence @ 1.., .. }) = (self.replicated(), update) {
            cluster.raise_row_fence(kind, fence).await.map_err(|error| {
                tracing::error!(%error, "cannot store the fence of a unique index");
                refused("cannot store the fence; see the host's log")
            })?;
            // The check reads only durable rows, and has to see all that were accepted before the fence.
            if !(cluster.unserved(RPC_TIMEOUT).await.is_some()
                && self.store.read(|it| it.wait_for(it.rows().last_queued())).await)
            {
                return Err(refused("the cluster task or the log is not responding"));
            }
        }
        Ok(response)
    }
}

impl RowService {
    /// The cluster, if its hosts keep the rows themselves.
    pub(super) fn replicated(&self) -> Option<&Handle> {
        self.host.cluster().filter(|it| it.shared_store().is_none())
    }

    pub(super) fn members(&self) -> BTreeSet<HostId> {
        self.host.cluster().map(|it| it.members()).unwrap_or_default()
    }

    /// Whether a type has had no other revision since it was created, as far as this host knows.
    pub(super) fn has_one_revision(&self, kind: &GrainType) -> bool {
        let modules = &self.modules;
        let first = modules.revisions(kind).map(|it| it.first_since_deletion());
        matches!(&modules.history(kind)[..], [only] if Ok(only.revision) == first)
    }

    /// Whether a check with this fence may begin. If a deploy has overtaken it, the index may have been dropped and added again.
    fn is_current(&self, kind: &GrainType, fence: u64) -> bool {
        match fence {
            0 => self.host.cluster().is_none() || self.has_one_revision(kind),
            _ => self.modules.revisions(kind).map(|it| it.version()) == Ok(fence),
        }
    }

    /// Compares each index's state with the other hosts' whenever it or the live members have changed. Runs until it is
    /// dropped.
    pub(super) async fn share_checks(self: &Arc<Self>) {
        let (mut shared, mut peers) = (BTreeMap::new(), BTreeSet::new());
        loop {
            let redefined = self.redefined.notified();
            // No check removes the mark of a host that has left, so it would undo each result.
            let is_holder = || self.topology().is_ok_and(|it| it.holders.contains(&self.host.id));
            if self.replicated().is_some() && self.store.local().rows().is_in_use() && is_holder() {
                let (states, (alive, _)) = (self.check_states().await, self.host.peers());
                shared.retain(|index, state| states.get(index) == Some(state) && alive == peers);
                peers = alive;
                for (index, state) in states {
                    if shared.get(&index) != Some(&state) && self.share(&index, &peers).await {
                        shared.insert(index, state);
                    }
                }
            }
            tokio::time::timeout(INTERVAL, redefined).await.ok();
        }
    }

    async fn check_states(&self) -> BTreeMap<(GrainType, IndexId), CheckState> {
        self.store.read(|storage| storage.rows().checks()).await
    }

    /// Returns whether all of `peers` have responded. One that lacks the index asks when it gets it.
    async fn share(self: &Arc<Self>, of: &(GrainType, IndexId), peers: &BTreeSet<HostId>) -> bool {
        let request = |_| ScanIndex::without_rows(&of.0, of.1, no_entries(), 1);
        let (responses, mut silent) = self.host.gather(self, request, RPC_TIMEOUT).await;
        let states = Vec::from_iter(responses.into_iter().map(|(_, (_, it))| it.index.check));
        let Some(own) = self.check_states().await.remove(of) else {
            return true;
        };
        let update = Checks::of(states.iter().copied()).to_share(own, self.modules.adopted());
        if states.iter().any(|state| state.after(update) != *state) {
            let request = |_| UpdateCheck(of.0.clone(), of.1, update);
            silent.extend(self.host.gather(self, request, RPC_TIMEOUT).await.1);
        }
        !silent.iter().any(|host| *host == self.host.id || peers.contains(host))
    }
}
