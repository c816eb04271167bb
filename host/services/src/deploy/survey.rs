//! Reads the stored effects of the grains that have work to do. Each host reads its share of the replicas; a shared store is
//! read by one host.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use granary_cluster::{Handler, Rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::Effects;

use super::DeployService;
use crate::local_host::RPC_TIMEOUT;
use crate::scheduler::due_grains;
use crate::upgrade::{Division, Share};

/// How many grains are read at a time. Their states are not charged to the memory budget.
const READS: usize = 4;

impl DeployService {
    /// Has each host answer a request for its share. Also returns why some grains may be missing.
    pub(super) async fn survey<R: Rpc + Clone>(
        self: &Arc<Self>,
        request: impl FnOnce(Division) -> R,
        timeout: Duration,
    ) -> (Vec<R::Response>, BTreeSet<String>)
    where
        Self: Handler<R>,
    {
        let share = Share::of(self.host.id, self.host.cluster());
        let (request, peers) = (request(share.division().clone()), share.division().others(self.host.id));
        let cluster = self.host.cluster().filter(|cluster| cluster.shared_store().is_none());
        let requests = cluster.map(|cluster| cluster.request_all(peers, request.clone(), timeout + RPC_TIMEOUT));
        let own = (self.host.id, self.handle(self.host.id, request).await);
        let (mut responses, mut skipped) = (Vec::new(), BTreeSet::new());
        if cluster.is_some() && !share.covers_all_slots() {
            skipped.insert("too many replicas of some grains are unreachable".to_owned());
        }
        for (host, response) in requests.unwrap_or_default().join_all().await.into_iter().chain([own]) {
            match response {
                Ok(response) => responses.push(response),
                Err(why) => drop(skipped.insert(format!("host {host}: {why}"))),
            }
        }
        (responses, skipped)
    }

    /// Visits this host's share of the grains that have a rank, the lowest first. Returns why it has stopped early, if it has.
    pub(super) async fn visit_share(
        &self,
        division: &Division,
        timeout: Duration,
        rank: impl Fn(&GrainName) -> Option<bool>,
        mut visit: impl FnMut(&GrainName, &Effects),
    ) -> Result<Option<String>, CallFailure> {
        let share = Share::of(self.host.id, self.host.cluster());
        if share.division() != division {
            return Err(CallFailure::before(
                Code::NoQuorum,
                "the cluster's membership is changing",
            ));
        }
        let visits = async {
            // Paused grains count, because they are due for a sweep.
            let mut grains = due_grains(&self.store, i64::MAX as u64, move |grain| share.has(grain)).await?;
            grains.retain(|grain| rank(grain).is_some());
            grains.sort_by_key(&rank);
            let load = |grain: GrainName| async move { (self.store.load(&grain).await, grain) };
            let mut states = stream::iter(grains).map(load).buffer_unordered(READS);
            while let Some((stored, grain)) = states.next().await {
                if let Some(effects) = stored?.and_then(|stored| stored.system.effects) {
                    visit(&grain, &effects);
                }
            }
            Ok::<_, CallFailure>(())
        };
        Ok(match tokio::time::timeout(timeout, visits).await {
            Ok(visited) => visited.err().map(|failure| failure.detail),
            Err(_) => Some("the timeout expired".to_owned()),
        })
    }
}
