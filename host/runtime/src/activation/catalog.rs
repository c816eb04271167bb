//! All grains in memory here, by id.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use granary_base::boxed;
use granary_core::id::{GrainId, GrainKey, GrainName, GrainType};
use granary_core::message::Request;

use super::driver::Driver;
use super::{Parts, Waiter};
use crate::modules::TypeRevisions;

/// The number of locks. Each is taken for a look-up only; this many keep two threads from meeting often.
const SHARDS: usize = 64;

/// This host's activations.
#[derive(Debug)]
pub struct Catalog {
    shards: Vec<Mutex<HashMap<GrainId, Arc<Driver>>>>,
    /// Where the next search for a grain to evict begins.
    hand: AtomicUsize,
    /// Held by the one who evicts for room.
    pub(super) squeezing: Mutex<()>,
    pub parts: Arc<Parts>,
}

impl Catalog {
    pub fn new(parts: Arc<Parts>) -> Arc<Catalog> {
        Arc::new(Catalog {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            hand: AtomicUsize::new(0),
            squeezing: Mutex::new(()),
            parts,
        })
    }

    /// Hands a request to its grain's activation, which is made when there is none, and returns the activation.
    pub(crate) fn deliver(
        self: &Arc<Self>,
        (grain, id): (&GrainName, GrainId),
        revisions: &Arc<TypeRevisions>,
        request: Box<Request>,
        waiter: Waiter,
    ) -> Arc<Driver> {
        let mut envelope = (request, waiter);
        loop {
            let driver = self.driver(id, grain, revisions);
            match driver.arrive(envelope.0, envelope.1) {
                None => return driver,
                // An activation that has just ended gives the request back; it leaves the catalog at once.
                Some(returned) => envelope = returned,
            }
            self.remove(&driver);
        }
    }

    /// The grain's activation, if it has one.
    pub fn find(&self, id: GrainId) -> Option<Arc<Driver>> {
        self.shard(id)
            .lock()
            .expect("no panic under this lock")
            .get(&id)
            .cloned()
    }

    /// Forgets an activation that has ended.
    pub(crate) fn remove(&self, driver: &Arc<Driver>) {
        let mut shard = self.shard(driver.id()).lock().expect("no panic under this lock");
        if shard.get(&driver.id()).is_some_and(|found| Arc::ptr_eq(found, driver)) {
            shard.remove(&driver.id());
            self.parts.metrics.activations.dec();
        }
    }

    /// Grains of a type in memory that reply before they commit: storage may know none of them.
    pub fn uncommitted_keys(&self, kind: &GrainType) -> Vec<GrainKey> {
        let all = (0..self.shard_count()).flat_map(|shard| self.shard_activations(shard));
        let of_kind = all.filter(|driver| driver.name().kind == *kind && driver.replies_early());
        of_kind.map(|driver| driver.name().key.clone()).collect()
    }

    /// Waits until the rows that a type's grains have written so far are durable. Later ones respect its current indexes.
    #[boxed]
    pub async fn drain_rows(&self, kind: &GrainType) {
        let (mut in_flight, mut held) = (Vec::new(), Vec::new());
        for shard in 0..self.shard_count() {
            for driver in self.shard_activations(shard) {
                match driver.name().kind == *kind {
                    true if driver.is_held() => held.push(driver),
                    true => in_flight.extend(driver.row_in_flight().await.map(|place| (driver, place))),
                    false => {}
                }
                tokio::task::consume_budget().await;
            }
        }
        // Together, because one after the other would take as long as all the holds that begin meanwhile.
        let places = futures_util::future::join_all(held.iter().map(|driver| driver.row_in_flight())).await;
        in_flight.extend(
            held.into_iter()
                .zip(places)
                .filter_map(|(it, place)| Some((it, place?))),
        );
        for (driver, place) in in_flight {
            driver.drain(place).await;
        }
    }

    /// How many grains are in memory.
    pub fn len(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| shard.lock().expect("no panic under this lock").len())
            .sum()
    }

    /// Whether no grain is active on this host.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The activations of one shard, for going through all activations bit by bit.
    pub fn shard_activations(&self, shard: usize) -> Vec<Arc<Driver>> {
        self.shards[shard % SHARDS]
            .lock()
            .expect("no panic under this lock")
            .values()
            .cloned()
            .collect()
    }

    /// How many steps [`Catalog::shard_activations`] takes to go through all activations.
    pub fn shard_count(&self) -> usize {
        SHARDS
    }

    /// The shard at which a search begins, another one each time.
    pub(crate) fn next_shard(&self) -> usize {
        self.hand.fetch_add(1, Ordering::Relaxed)
    }

    /// The next searches begin `count` shards later.
    pub(crate) fn skip_shards(&self, count: usize) {
        self.hand.fetch_add(count, Ordering::Relaxed);
    }

    fn driver(self: &Arc<Self>, id: GrainId, grain: &GrainName, revisions: &Arc<TypeRevisions>) -> Arc<Driver> {
        let mut shard = self.shard(id).lock().expect("no panic under this lock");
        shard
            .entry(id)
            .or_insert_with(|| {
                self.parts.metrics.activations.inc();
                let parts = self.parts.clone();
                Driver::new((grain.clone(), id), revisions.clone(), Arc::downgrade(self), parts)
            })
            .clone()
    }

    fn shard(&self, id: GrainId) -> &Mutex<HashMap<GrainId, Arc<Driver>>> {
        &self.shards[id.0[0] as usize % SHARDS]
    }
}
