//! Grains leave memory when nobody has called them for a while, and earlier when the host needs room; their next call
//! brings them back.
//!
//! Leaving costs nothing but the next restore: a grain's commits are in storage already. Only a `volatile` grain is
//! written first. On the way there a grain that still has an instance rests: it is parked, or at least gives back
//! what only turns need, its stack and its copies of pages.
//!
//! # Who leaves for room
//!
//! The least recently used idle grains leave, by **sampled LRU** as in Redis. The longest unused quarter of a sample of
//! activations leaves, then another sample is taken, until enough memory is free. A list in the order of use would have
//! to be written, under a lock, by every turn. Sampling costs a turn nothing but the time that it notes anyway.
//!
//! With a sample of thousands the oldest quarter is all but certainly among the oldest third of all. Up to the size of
//! a sample the choice is exact. A sample is some shards of the catalog, others each time: ids are hashes, so a shard
//! is a random choice of grains.
//!
//! Before all others go vacant instances, and then the grains that the program before a planned restart has left, and
//! nobody has called since.
//!
//! **Not here:** how much memory is taken, and when that's too much ([`budget`](super::budget)).

use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};

use super::resident_limit::Seat;
use crate::activation::Catalog;
use crate::activation::driver::Driver;

/// How often all activations are looked at within one idle time.
const ROUNDS: u32 = 4;
/// Activations in a sample, at least, if there are so many.
const SAMPLE: usize = 2_048;
/// The most samples in a row: all that a host can hold would have left by then.
const SAMPLES: usize = 1_000;
/// The part of a sample that may leave before the next is taken.
const OLDEST_SHARE: usize = 4;
/// The least number of grains that leave at once: a share of a small sample could be none.
const OLDEST_LEAST: usize = 8;
/// The part of a sample that leaves at `--max-resident`, so that a large sample is worth taking.
const SEATS_SHARE: usize = 256;
/// How often a grain evicts others before it fails at `--max-resident`. Other threads may take the seats first.
const SEAT_ATTEMPTS: usize = 4;
/// Bytes of the heap that an activation takes beside its state, about.
const ACTIVATION_BYTES: u64 = 2 << 10;

impl Catalog {
    /// Evicts grains that have been idle for `idle`, until the task is dropped.
    #[boxed]
    pub async fn evict_idle(self: Arc<Self>, idle: Duration) {
        let handed_over = self.parts.handed_over.clone();
        if handed_over.len() > 0 {
            tokio::task::spawn_blocking(move || handed_over.absorb());
        }
        let pause = (idle / ROUNDS / self.shard_count() as u32).max(Duration::from_millis(1));
        let mut pause = tokio::time::interval(pause);
        pause.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let idle_ms = idle.as_millis() as u64;
        for shard in (0..self.shard_count()).cycle() {
            pause.tick().await;
            self.parts.handed_over.expire(self.parts.clock.time(), idle, SAMPLE);
            for driver in self.shard_activations(shard) {
                match driver.idle_ms() {
                    Some(_) if self.is_only_copy(&driver) => {}
                    Some(ms) if ms >= idle_ms => {
                        driver.evict();
                        self.parts.metrics.evictions.idle.inc();
                    }
                    Some(ms) if ms >= idle_ms / u64::from(ROUNDS) => driver.rest(),
                    _ => {}
                }
                // A shard may have tens of thousands, and calls run on this thread.
                tokio::task::consume_budget().await;
            }
        }
    }

    /// Evicts every grain that can leave, for a stop. Returns how many could not.
    pub fn evict_all(&self) -> usize {
        for shard in 0..self.shard_count() {
            for driver in self.shard_activations(shard) {
                if driver.idle_ms().is_some() {
                    driver.evict();
                    self.parts.metrics.evictions.stop.inc();
                }
            }
        }
        self.len()
    }

    /// Makes room for another instance when all slots are taken: a few of the longest unused grains that hold one leave.
    pub(crate) fn make_room(&self) {
        if self.parts.pool.clear() > 0 || self.parts.handed_over.let_go(OLDEST_LEAST) > 0 {
            return;
        }
        let sample = self.sample(Driver::has_instance);
        self.evict_for_count(sample.iter().take(OLDEST_LEAST));
    }

    /// A seat under `--max-resident`, for which a few of the longest unused grains leave if necessary.
    pub(in crate::activation) fn seat(&self) -> Result<Seat, CallFailure> {
        let (limit, handed_over) = (&self.parts.resident_limit, &self.parts.handed_over);
        for _ in 0..SEAT_ATTEMPTS {
            if let Ok(seat) = limit.take(handed_over.len()) {
                return Ok(seat);
            }
            if handed_over.let_go(OLDEST_LEAST) == 0 && handed_over.let_go_parked(OLDEST_LEAST) == 0 {
                let sample = self.sample(Driver::has_seat);
                self.evict_for_count(sample.iter().take(OLDEST_LEAST.max(sample.len() / SEATS_SHARE)));
            }
        }
        limit.take(handed_over.len()).map_err(|most| {
            let detail =
                format!("all {most} resident grains on this host are busy: retry later, or raise --max-resident");
            CallFailure::before(Code::Overloaded, detail)
        })
    }

    fn evict_for_count<'a>(&self, drivers: impl Iterator<Item = &'a Arc<Driver>>) {
        for driver in drivers {
            driver.evict();
            self.parts.metrics.evictions.slots.inc();
        }
    }

    /// Evicts until `target` bytes or less count as taken, or nothing more can leave. Returns what is measured then.
    pub(crate) fn squeeze(&self, mut target: u64) -> u64 {
        // One at a time: two would evict twice what is needed.
        let _alone = self.squeezing.lock().expect("no panic under this lock");
        let (budget, handed_over) = (&self.parts.budget, &self.parts.handed_over);
        let mut used = budget.measure();
        if used > target && self.parts.pool.clear() > 0 {
            used = budget.measure();
        }
        while used > target && handed_over.let_go(OLDEST_LEAST) > 0 {
            used = budget.measure();
        }
        // No measurement shows freed heap at once, so from here on it raises the target instead.
        while used > target
            && let freed @ 1.. = handed_over.let_go_parked(SAMPLE)
        {
            target += freed;
        }
        for _ in 0..SAMPLES {
            if used <= target {
                break;
            }
            let sample = self.sample(|_| true);
            let oldest = (sample.len() / OLDEST_SHARE).max(OLDEST_LEAST);
            if sample.is_empty() {
                break;
            }
            for driver in sample.iter().take(oldest) {
                target += ACTIVATION_BYTES + driver.parked_bytes();
                driver.evict();
                self.parts.metrics.evictions.budget.inc();
                used = budget.measure();
                if used <= target {
                    break;
                }
            }
        }
        used
    }

    /// Whether the grain's stored state is damaged. Its memory may be the only good copy until that is repaired.
    fn is_only_copy(&self, driver: &Driver) -> bool {
        self.parts.storage.damage().has(driver.name()) && (driver.has_instance() || driver.parked_bytes() > 0)
    }

    /// Idle activations that pass `test`, the longest unused first.
    fn sample(&self, test: impl Fn(&Driver) -> bool) -> Vec<Arc<Driver>> {
        let mut idle = Vec::new();
        let first = self.next_shard();
        for shard in 0..self.shard_count() {
            let drivers = self
                .shard_activations(first + shard)
                .into_iter()
                .filter(|driver| test(driver) && !self.is_only_copy(driver));
            idle.extend(drivers.filter_map(|driver| Some((driver.idle_ms()?, driver))));
            if idle.len() >= SAMPLE {
                // The next sample begins behind this one.
                self.skip_shards(shard);
                break;
            }
        }
        idle.sort_unstable_by_key(|(ms, _)| std::cmp::Reverse(*ms));
        idle.into_iter().map(|(_, driver)| driver).collect()
    }
}
