//! Collects what tasks wait for, to break a cycle through a call that needs a grain's new code.
//!
//! A search that is dropped or fails is repeated at the call's next attempt.
//!
//! **Not here:** what a cycle is, and which call fails ([`search`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::system::{Held, SystemWork, TaskId, WaitGraph};
use granary_grain::tasks::cycles::{key_of, remedy};
use tokio::sync::Semaphore;

use super::Calls;

/// Searches that run at a time, and the requests that each has in flight.
const RUNNING: usize = 4;
const IN_FLIGHT: usize = 8;
/// Searches that may wait, in all and for one grain.
const WAITING: usize = 4096;
const WAITING_PER_GRAIN: usize = 256;
/// The grains that one search asks.
const GRAIN_LIMIT: usize = 2048;
/// A search keeps its permit for a multiple of its own time, since it activates sleeping grains.
const REST_FACTOR: u32 = 4;
const REST_MOST: Duration = Duration::from_secs(10);

/// The queued tasks, and the senders of messages, for which each grain has a search.
type Pending = BTreeMap<GrainName, BTreeSet<Result<TaskId, GrainName>>>;

#[derive(Debug)]
pub(super) struct Searches {
    pending: Mutex<Pending>,
    running: Semaphore,
    waiting: Arc<Semaphore>,
}

impl Default for Searches {
    fn default() -> Searches {
        Searches {
            pending: Mutex::default(),
            running: Semaphore::new(RUNNING),
            waiting: Arc::new(Semaphore::new(WAITING)),
        }
    }
}

impl Searches {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().expect("no panic under this lock")
    }
}

impl Calls {
    pub(super) fn start_search(self: Arc<Self>, grain: &GrainName, held: Held) {
        let Ok(place) = self.searches.waiting.clone().try_acquire_owned() else {
            return;
        };
        let (grain, key) = (grain.clone(), key_of(&held).map_err(GrainName::clone));
        {
            let mut pending = self.searches.pending();
            let pending = pending.entry(grain.clone()).or_default();
            if pending.len() >= WAITING_PER_GRAIN || !pending.insert(key.clone()) {
                return;
            }
        }
        self.parts().runtime.clone().spawn(async move {
            let (_permits, began) = ((place, self.searches.running.acquire().await), Instant::now());
            if let Err(failure) = self.break_cycle(&grain, held).await {
                tracing::debug!(%grain, %failure, "cannot fail a call that is in a deadlock; will retry");
            }
            {
                let mut pending = self.searches.pending();
                if pending
                    .get_mut(&grain)
                    .is_some_and(|it| it.remove(&key) && it.is_empty())
                {
                    pending.remove(&grain);
                }
            }
            tokio::time::sleep((began.elapsed() * REST_FACTOR).min(REST_MOST)).await;
        });
    }

    async fn break_cycle(&self, grain: &GrainName, held: Held) -> Result<(), CallFailure> {
        let Some((work, detail)) = self.find_cycle(grain, &held).await else {
            return Ok(());
        };
        tracing::warn!(%grain, %detail, "failing a call that is in a deadlock with an upgrade or another task");
        self.parts().metrics.deadlocks.inc();
        self.system_request(grain, work).await.map(drop)
    }

    async fn find_cycle(&self, grain: &GrainName, held: &Held) -> Option<(SystemWork, Arc<str>)> {
        let mut graphs = BTreeMap::new();
        loop {
            let needed = match remedy(grain, held, &graphs) {
                Ok(remedy) => return Some(remedy),
                Err(needed) if needed.is_empty() || self.has_stopped_effects() => return None,
                Err(_) if graphs.len() >= GRAIN_LIMIT => {
                    tracing::warn!(%grain, "a call waits for an upgrade that depends on too many grains to check for a deadlock");
                    return None;
                }
                Err(needed) => needed,
            };
            // The caller closes most cycles, so a parent with many children need not wait for all of them to be asked.
            let tasks = graphs.get(grain).into_iter().flat_map(|graph: &WaitGraph| &graph.tasks);
            let callers = tasks
                .filter(|task| Ok(task.id) == key_of(held))
                .flat_map(|task| &task.callers);
            let callers = callers.map(|(caller, _)| caller.clone());
            let mut asked: Vec<_> = callers.filter(|caller| !graphs.contains_key(caller)).collect();
            if asked.is_empty() {
                asked.extend(needed.into_iter().take(GRAIN_LIMIT - graphs.len()));
            }
            let fetched = futures_util::stream::iter(asked).map(|grain| self.wait_graph(grain));
            graphs.extend(fetched.buffer_unordered(IN_FLIGHT).collect::<Vec<_>>().await);
        }
    }

    /// A grain that cannot be asked seems to wait for nothing.
    async fn wait_graph(&self, grain: GrainName) -> (GrainName, WaitGraph) {
        let graph = self.peek(&grain, SystemWork::WaitGraph).await;
        let graph = graph.inspect_err(|failure| tracing::debug!(%grain, %failure, "cannot ask a grain for its waits"));
        (grain, graph.unwrap_or_default())
    }
}
