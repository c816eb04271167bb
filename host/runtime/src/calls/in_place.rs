//! Reads of grains in this host's memory for queries, which do not count as a use of the grain.
//!
//! **Not here:** which grains are read this way (`granary_protocol::query`), and reads of stored grains (`copy_read`).

use std::collections::BTreeMap;
use std::time::Duration;

use granary_base::boxed;
use granary_core::id::{Ballot, GrainId};
use granary_core::message::Reply;
use tokio::task::JoinSet;

use super::Calls;
use crate::activation::CopyRead;

impl Calls {
    /// Returns those of the grains whose activation here is the current one, with its ballot. In a cluster a quorum must
    /// say so within `timeout`; from then on the activation has every change that was acknowledged before the query.
    pub async fn confirm_activations(
        &self,
        grains: impl Iterator<Item = GrainId>,
        timeout: Duration,
    ) -> BTreeMap<GrainId, Ballot> {
        let activations = grains.filter_map(|id| {
            let driver = self.catalog.find(id)?;
            Some((id, driver.ballot()?, driver.status().seq))
        });
        let Some(cluster) = self.parts().cluster() else {
            return activations.map(|(id, ballot, _)| (id, ballot)).collect();
        };
        let mut asking = JoinSet::new();
        for (id, ballot, seq) in activations {
            let cluster = cluster.clone();
            asking.spawn(async move { cluster.read(id, ballot, seq).await.then_some((id, ballot)) });
        }
        let (mut confirmed, until) = (BTreeMap::new(), tokio::time::Instant::now() + timeout);
        while let Ok(Some(answer)) = tokio::time::timeout_at(until, asking.join_next()).await {
            confirmed.extend(answer.ok().flatten());
        }
        confirmed
    }

    /// Reads a grain from its activation under `ballot`. `None` when that has ended, or is busy: a query's batch must
    /// not wait behind other calls.
    #[boxed]
    pub async fn read_in_place(&self, read: &CopyRead<'_>, ballot: Ballot) -> Option<Reply> {
        let driver = self.catalog.find(read.grain.id());
        let driver = driver.filter(|driver| driver.idle_ms().is_some() && driver.ballot() == Some(ballot))?;
        let (reply, _) = self.deliver_query(read)?.ok()?.reply(self.parts().clock).await;
        // A deletion may have come first, and then an empty state has answered.
        driver.has_state().then_some(reply)
    }
}
