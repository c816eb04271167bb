//! Merges a grain's chunks into an image once its commits take more space than the image, so that neither its size
//! nor its load time grows with its age. It reads the database, never a grain's memory.
//!
//! A request may be dropped: the grain's next append or release repeats it.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, RwLock, Weak};
use std::time::Duration;

use granary_core::id::GrainId;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::load::{Loaded, load, off_thread};
use crate::pool::{Class, Pool};
use crate::rows::slices;

/// Also the least time between two compactions of a hot grain.
const PAUSE: Duration = Duration::from_millis(200);
const COLLECT_EVERY: Duration = Duration::from_secs(30);
const QUEUE_LIMIT: usize = 1 << 17;
/// Appends to these grains wait for the transaction.
const BATCH_GRAINS: usize = 64;
const BATCH_BYTES: u64 = 4 << 20;

/// A grain that needs compaction and takes more than this writes faster than it can be compacted.
const BEHIND_BYTES: u64 = 256 << 20;

/// The grains to compact with their sizes, oldest request first, and the same as a set.
type Queue = (VecDeque<(GrainId, u64)>, HashSet<GrainId>);

#[derive(Default)]
pub(crate) struct Compactor {
    queue: Mutex<Queue>,
    /// The queued grains whose writes wait for their compaction.
    behind: RwLock<HashSet<GrainId>>,
}

/// The arguments of `granary.compact_v2`.
#[derive(Default)]
struct Images {
    ids: Vec<[u8; 16]>,
    ballots: Vec<i64>,
    image_seqs: Vec<i64>,
    log_bytes: Vec<i64>,
    seqs: Vec<i64>,
    images: Vec<Vec<u8>>,
}

impl Compactor {
    pub(crate) fn request(&self, grain: GrainId, bytes: u64) {
        let (queue, queued) = &mut *self.lock();
        if queue.len() < QUEUE_LIMIT && queued.insert(grain) {
            queue.push_back((grain, bytes));
        }
        if bytes > BEHIND_BYTES && queued.contains(&grain) {
            self.behind.write().expect("no panic under this lock").insert(grain);
        }
    }

    pub(crate) fn is_behind(&self, grain: GrainId) -> bool {
        self.behind.read().expect("no panic under this lock").contains(&grain)
    }

    /// Runs until the pool is gone.
    pub(crate) async fn run(self: Arc<Self>, pool: Weak<Pool>) {
        let mut collected = Instant::now();
        while let Some(pool) = pool.upgrade() {
            let (ids, is_last) = self.next_batch();
            let mut outcome = Ok(0);
            if !ids.is_empty() {
                let batch = ids.clone();
                outcome = pool.run(Class::Other, |client| compact(client, batch)).await;
                // Also after a failure: the next append asks again.
                self.behind
                    .write()
                    .expect("no panic under this lock")
                    .retain(|grain| !ids.contains(&grain.0));
            }
            if outcome.is_ok() && collected.elapsed() >= COLLECT_EVERY {
                collected = Instant::now();
                let collect =
                    |client: Arc<Client>| async move { Ok(client.batch_execute("SELECT granary.collect_v2()").await?) };
                outcome = pool.run(Class::Other, collect).await.and(outcome);
            }
            match &outcome {
                Ok(count) => _ = pool.stats.compactions.fetch_add(*count, Ordering::Relaxed),
                Err(error) if error.is_transient() => {}
                Err(error) => tracing::warn!(%error, "cannot compact grains in the database"),
            }
            drop(pool);
            if is_last || outcome.is_err() {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Returns sorted IDs, and whether they are all.
    fn next_batch(&self) -> (Vec<[u8; 16]>, bool) {
        let ((queue, queued), mut ids, mut total) = (&mut *self.lock(), Vec::new(), 0);
        while ids.len() < BATCH_GRAINS
            && total < BATCH_BYTES
            && let Some((grain, bytes)) = queue.pop_front()
        {
            queued.remove(&grain);
            ids.push(grain.0);
            total += bytes;
        }
        ids.sort_unstable();
        (ids, queue.is_empty())
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no panic under this lock")
    }
}

/// Returns the number of images.
async fn compact(client: Arc<Client>, ids: Vec<[u8; 16]>) -> Result<u64, Error> {
    let loaded = load(&client, &ids, true).await?;
    let merged = off_thread(move || merge(loaded)).await?;
    client
        .query_typed(
            "SELECT granary.compact_v2($1, $2, $3, $4, $5, $6)",
            &[
                (&slices(&merged.ids), Type::BYTEA_ARRAY),
                (&merged.ballots, Type::INT8_ARRAY),
                (&merged.image_seqs, Type::INT8_ARRAY),
                (&merged.log_bytes, Type::INT8_ARRAY),
                (&merged.seqs, Type::INT8_ARRAY),
                (&merged.images, Type::BYTEA_ARRAY),
            ],
        )
        .await?;
    Ok(merged.ids.len() as u64)
}

fn merge(loaded: Vec<Loaded>) -> Images {
    let mut merged = Images::default();
    for grain in loaded {
        let folded = grain
            .folded
            .inspect_err(|error| tracing::error!(%error, "cannot compact a grain"));
        let Ok(Some(folded)) = folded else { continue };
        merged.ids.push(grain.id);
        merged.ballots.push(grain.ballot);
        merged.image_seqs.push(grain.image_seq);
        merged.log_bytes.push(grain.log_bytes);
        merged.seqs.push(folded.stored.head.seq.0 as i64);
        merged.images.push(folded.image());
    }
    merged
}
