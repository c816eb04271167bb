//! Fills the due index from a shared store, a moment before the grains are due.
//!
//! A host knows the agenda of every grain that it owns. Polling finds the others: grains that have been evicted, and
//! those of hosts that have died. Like a replica, a host notes each commit once; the wake-up's reply says what follows.

use std::collections::HashSet;
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_core::id::HostId;
use granary_protocol::replication::messages::CommitHash;
use granary_protocol::slot::Slot;
use granary_storage::{SharedStore, StorageError};

use super::Scheduler;

const INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the interval, so that a grain is in the index before its time.
const AHEAD_MS: u64 = 2500;
/// How often the gauge of grains with dead letters is renewed, and how far it counts.
const ROUNDS_PER_COUNT: u64 = 10;
const COUNT_LIMIT: usize = 10_000;

impl Scheduler {
    /// Polls until the future is dropped.
    pub(super) async fn poll_due_grains(&self, store: &dyn SharedStore) {
        let mut noted = None;
        for round in 0..=u64::MAX {
            if round % ROUNDS_PER_COUNT == 0 {
                self.count_dead_letter_grains().await;
            }
            match self.poll_once(store, noted.as_ref()).await {
                Ok(found) => noted = Some(found),
                Err(error) => tracing::debug!(%error, "cannot poll for due grains; will retry"),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn count_dead_letter_grains(&self) {
        let listed = self
            .store
            .read_grains(|grains| grains.with_dead_letters(None, COUNT_LIMIT));
        match listed.await {
            Ok(grains) => self.store.local().due().lock().set_dead_letter_grains(grains.len()),
            Err(error) => tracing::debug!(%error, "cannot count the grains with dead letters; will retry"),
        }
    }

    /// Returns the last commits of the grains that it has found. The first poll includes the grains that have an owner,
    /// because the owner drops its entries while the cluster is paused.
    async fn poll_once(
        &self,
        store: &dyn SharedStore,
        noted: Option<&HashSet<CommitHash>>,
    ) -> Result<HashSet<CommitHash>, StorageError> {
        let (me, config) = (self.host.id, self.host.cluster().and_then(|it| it.config()));
        let owners: Vec<HostId> = match self.host.cluster().filter(|_| noted.is_some()) {
            Some(cluster) => cluster.others().iter().copied().chain([me]).collect(),
            None => Vec::new(),
        };
        let (by_ms, mut after, mut found) = (wall_millis() + AHEAD_MS, None, HashSet::new());
        loop {
            let page = store.due(by_ms, owners.clone(), after).await?;
            let Some(last) = page.last() else { return Ok(found) };
            after = Some(last.position);
            for grain in page {
                let slot = Slot::of(grain.position.1);
                let is_ours = config
                    .as_ref()
                    .is_some_and(|config| config.replicas(slot).contains(&me));
                if is_ours && found.insert(grain.hash) && noted.is_none_or(|noted| !noted.contains(&grain.hash)) {
                    self.store.local().due().hint(&grain.name, grain.agenda);
                }
            }
        }
    }
}
