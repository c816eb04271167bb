//! Collects the marks that this host's workflows release, and sends them to each receiver in batches.
//!
//! Dropping marks costs the receiver a commit and invalidates its tickets, so it must not happen for every call.
//!
//! **Not here:** when a mark may be released (`granary_core::system`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::id::GrainName;
use granary_core::system::{Sender, SystemWork};
use granary_grain::messages::releases::Release;
use tokio::task::JoinSet;

use super::Calls;

const INTERVAL: Duration = Duration::from_secs(2);
/// Marks in one request.
const BATCH: usize = 4096;
/// Requests in flight.
const PARALLEL: usize = 64;
/// Marks that may wait. Further ones are left to their receivers' sweeps.
const LIMIT: usize = 200_000;

#[derive(Debug, Default)]
pub(super) struct Releases(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    /// The newest number by receiver and sender.
    marks: BTreeMap<GrainName, BTreeMap<Sender, u64>>,
    count: usize,
    has_task: bool,
}

impl Releases {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("no panic under this lock")
    }

    /// Empties the queue. If it was empty, the next release starts another task.
    fn take(&self) -> BTreeMap<GrainName, BTreeMap<Sender, u64>> {
        let mut queue = self.lock();
        (queue.has_task, queue.count) = (queue.count > 0, 0);
        std::mem::take(&mut queue.marks)
    }
}

impl Calls {
    pub(super) fn queue_release(self: &Arc<Self>, grain: &GrainName, release: Release) {
        let mut queue = self.releases.lock();
        if queue.count >= LIMIT {
            return;
        }
        let (grain, generation) = (grain.clone(), release.generation);
        let marks = queue.marks.entry(release.target).or_default();
        let is_new = marks.insert(Sender { grain, generation }, release.number).is_none();
        queue.count += usize::from(is_new);
        if std::mem::replace(&mut queue.has_task, true) {
            return;
        }
        let weak = Arc::downgrade(self);
        self.parts().runtime.spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                let Some(calls) = weak.upgrade() else { return };
                let marks = calls.releases.take();
                if marks.is_empty() {
                    return;
                }
                calls.send_releases(marks).await;
            }
        });
    }

    async fn send_releases(self: Arc<Self>, all: BTreeMap<GrainName, BTreeMap<Sender, u64>>) {
        let mut running = JoinSet::new();
        for (target, marks) in all {
            for batch in Vec::from_iter(marks).chunks(BATCH) {
                if running.len() == PARALLEL {
                    running.join_next().await;
                }
                running.spawn(self.clone().forget(target.clone(), batch.to_vec()));
            }
        }
        running.join_all().await;
    }

    async fn forget(self: Arc<Self>, target: GrainName, marks: Vec<(Sender, u64)>) {
        if self.has_stopped_effects() {
            return;
        }
        let was_here = self.catalog.find(target.id()).is_some();
        if let Err(failure) = self.system_request(&target, SystemWork::Forget(marks)).await {
            tracing::debug!(%target, %failure, "cannot release marks; a sweep will drop them");
        }
        self.evict_unless(was_here, &target);
    }
}
