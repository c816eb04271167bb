//! Merges a grain's chunks into an image once its commits take more space than the image, so that neither its size
//! nor its load time grows with its age. It reads the database, never a grain's memory.
//!
//! A request may be dropped: the grain's next append or release repeats it.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use granary_core::id::GrainId;
use tokio::time::Instant;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::pool::{Class, Pool};
use crate::rows::{self, slices};

/// Also the least time between two compactions of a hot grain.
const PAUSE: Duration = Duration::from_millis(200);
const COLLECT_EVERY: Duration = Duration::from_secs(30);
const QUEUE_LIMIT: usize = 1 << 17;
/// Appends to these grains wait for the transaction.
const BATCH_GRAINS: usize = 64;
const BATCH_BYTES: u64 = 4 << 20;

/// The grains to compact with their sizes, oldest request first, and the same as a set.
type Queue = (VecDeque<(GrainId, u64)>, HashSet<GrainId>);

#[derive(Default)]
pub(crate) struct Compactor(Mutex<Queue>);

/// The arguments of `granary.compact`.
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
    }

    /// Runs until the pool is gone.
    pub(crate) async fn run(self: Arc<Self>, pool: Weak<Pool>) {
        let mut collected = Instant::now();
        while let Some(pool) = pool.upgrade() {
            let (ids, is_last) = self.next_batch();
            let mut outcome = Ok(0);
            if !ids.is_empty() {
                outcome = pool.run(Class::Other, |client| compact(client, ids)).await;
            }
            if outcome.is_ok() && collected.elapsed() >= COLLECT_EVERY {
                collected = Instant::now();
                let collect =
                    |client: Arc<Client>| async move { Ok(client.batch_execute("SELECT granary.collect()").await?) };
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
        self.0.lock().expect("no panic under this lock")
    }
}

/// Returns the number of images.
async fn compact(client: Arc<Client>, ids: Vec<[u8; 16]>) -> Result<u64, Error> {
    let loaded = rows::load(&client, &ids, true).await?;
    let merged = tokio::task::spawn_blocking(move || merge(&loaded)).await;
    let merged = merged.map_err(|error| Error::Refused(error.to_string()))??;
    client
        .query_typed(
            "SELECT granary.compact($1, $2, $3, $4, $5, $6)",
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

fn merge(loaded: &[Row]) -> Result<Images, Error> {
    let mut merged = Images::default();
    for row in loaded {
        let folded = rows::fold(row).inspect_err(|error| tracing::error!(%error, "cannot compact a grain"));
        let Ok(Some(folded)) = folded else { continue };
        merged.ids.push(rows::bytes16(row, "o_id")?);
        merged.ballots.push(row.get("o_ballot"));
        merged.image_seqs.push(row.get("o_image_seq"));
        merged.log_bytes.push(row.get("o_log_bytes"));
        merged.seqs.push(folded.stored.head.seq.0 as i64);
        merged.images.push(folded.image());
    }
    Ok(merged)
}
