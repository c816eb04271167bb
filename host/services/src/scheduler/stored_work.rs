//! Searches storage for grains with pending work, and settles the transactions that a restore has brought along.
//!
//! **Not here:** the due index, which wakes such grains in its own time.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use granary_base::boxed;
use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::system::SystemWork;
use granary_runtime::activation::GrainStore;

use super::Scheduler;
use crate::local_host::unreadable;

/// A root that cannot be loaded must not keep the host from starting, or nobody could repair it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How many grains are read at a time. Their states are not charged to the memory budget.
const READS: usize = 4;

impl Scheduler {
    /// Settles all intents if the host is paused after a restore. Calls would wait for that anyway, but lookups would not.
    /// After a planned restart that has been done, and callers are waiting.
    #[boxed]
    pub async fn settle_restored_intents(&self, is_planned_restart: bool) {
        if is_planned_restart || self.configs.paused_since_ms().is_none() {
            return;
        }
        let settle_all = async {
            let settle = |grain| async move {
                if let Err(failure) = self.settle_intent(&grain).await {
                    tracing::warn!(%grain, %failure, "cannot settle a restored grain's transaction yet");
                }
            };
            match due_grains(&self.store, 0, |_| true).await {
                Ok(grains) => stream::iter(grains).for_each_concurrent(READS, settle).await,
                Err(failure) => tracing::warn!(%failure, "cannot search for restored transactions"),
            }
        };
        if tokio::time::timeout(SETTLE_TIMEOUT, settle_all).await.is_err() {
            tracing::warn!("starting before all restored transactions are settled; lookups may show a part of one");
        }
    }

    async fn settle_intent(&self, grain: &GrainName) -> Result<(), CallFailure> {
        if self
            .store
            .load(grain)
            .await?
            .is_some_and(|stored| stored.intent().is_some())
        {
            // It waits in the mailbox until the grain has asked its root, and runs no guest code.
            self.host.calls.system_request(grain, SystemWork::Seal).await?;
        }
        Ok(())
    }
}

/// The grains whose last commit has left work that is due by `by_ms`. `is_own` selects among this host's replicas; a shared
/// store is read as a whole.
pub(crate) async fn due_grains(
    store: &GrainStore,
    by_ms: u64,
    is_own: impl Fn(&GrainName) -> bool + Send + 'static,
) -> Result<Vec<GrainName>, CallFailure> {
    let mut grains = Vec::new();
    let Some(store) = store.shared_store() else {
        let listed = store.read(move |storage| {
            let visited = storage.each(&mut |grain, head| {
                let has_work = head
                    .agenda
                    .is_some_and(|it| it.is_sending || it.next_due_ms.is_some_and(|ms| ms <= by_ms));
                if has_work && is_own(&grain) {
                    grains.push(grain);
                }
            });
            visited.map(|()| grains)
        });
        return listed.await.map_err(|error| unreadable(&error));
    };
    let mut after = None;
    loop {
        let page = store.due(by_ms, Vec::new(), after).await;
        let page = page.map_err(|error| unreadable(&error))?;
        after = page.last().map(|last| last.position);
        grains.extend(page.into_iter().map(|due| due.name));
        if after.is_none() {
            // A grain that has been rescheduled meanwhile is on two pages.
            grains.sort_unstable();
            grains.dedup();
            return Ok(grains);
        }
    }
}
