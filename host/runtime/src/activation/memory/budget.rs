//! How much memory this host may take, and who may take more of it.
//!
//! Taken memory is measured, not guessed: a [`Meter`] asks the kernel for the process' own memory and for the memories
//! of grains. Between two measurements the [`Budget`] adds the memory handed out since. A grain being restored, or a
//! guest that grows, holds a [`Charge`] for the memory that it is about to take. A charge that is given back counts
//! until the next measurement has seen the result. A turn that takes no memory touches none of this.
//!
//! At the **high-water mark** the longest unused grains begin to leave, until the **low-water mark** is reached. At the
//! **limit** above both nobody gets more: restores wait for a while and then fail as `overloaded`, guests are refused
//! memory. A small **share** of the limit is always for grains, whatever the host itself takes. Its caches shrink only
//! while it's used: a host that refuses all would stay above its limit for good.
//!
//! **Not here:** which grains leave ([`eviction`](super::eviction)) and who measures when
//! ([`monitor`](super::monitor)).

mod available;
mod charge;
mod heap;
mod meter;
mod parked;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

use granary_base::telemetry::Metrics;
use granary_core::api::{CallFailure, Code};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::available::Available;
pub use self::available::{effective_budget, machine_memory};
pub use self::charge::Charge;
pub(crate) use self::heap::Heap;
pub use self::heap::allocations;
pub use self::meter::{MemoryUsage, Meter};
pub(crate) use self::parked::{ParkedBytes, ParkedTotals};

/// Percent of the limit at which grains begin to leave. The rest is room for memory that is handed out meanwhile.
const HIGH_PERCENT: u64 = 85;
/// Percent of the limit at which grains stop leaving: far enough below that a round is worth its search.
const LOW_PERCENT: u64 = 75;
/// The memory monitor is woken when this share of the limit was handed out since it measured last.
const WAKE_SHARE: u64 = 32;

/// At most this part of the limit counts as free because it is holes between allocations. It is less than the distance
/// between the high-water mark and the limit, so that grains leave before anyone has to wait.
const HOLES_SHARE: u64 = 12;

/// The part of the limit that grains have even if the host itself takes the rest and more.
const GRAINS_SHARE: u64 = 8;

/// The pause between two looks of somebody who waits for the end of a shortage.
const RELIEF_LOOK: Duration = Duration::from_millis(10);

/// How often the cgroup's limit is read.
const LIMIT_INTERVAL: Duration = Duration::from_secs(2);

/// The limits of the budget.
#[derive(Clone, Copy, Debug)]
pub struct BudgetLimits {
    /// Bytes that the host may take at first.
    pub bytes: u64,
    /// How long a restore waits for room.
    pub wait: Duration,
    /// The most restores that wait.
    pub waiters: usize,
    /// Guests with a memory of at least so many bytes are stopped when nothing else helps.
    pub large: u64,
}

/// The host's account of memory: taken, handed out and waited for.
#[derive(Debug)]
pub struct Budget {
    limits: BudgetLimits,
    limit: AtomicU64,
    meter: Meter,
    parked: Arc<ParkedTotals>,
    /// Bytes taken, by the last measurement.
    measured: AtomicU64,
    /// Bytes of grains' memories among them.
    memories: AtomicU64,
    /// Bytes of charges that are held.
    held: AtomicU64,
    /// Bytes of charges given back since the last measurement began.
    settled: AtomicU64,
    waiting: AtomicUsize,
    /// The most bytes that somebody waits for.
    wanted: AtomicU64,
    /// Rings when there may be room.
    bell: Notify,
    monitor: OnceLock<Thread>,
    /// Set when all idle grains have left, and still more is taken than may be, by grains.
    is_exhausted: AtomicBool,
    metrics: Arc<Metrics>,
}

/// The budget's figures at one moment.
#[derive(Clone, Copy, Debug)]
pub struct BudgetView {
    pub limit: u64,
    pub taken: MemoryUsage,
    pub charged: u64,
    pub waiting: usize,
}

impl Budget {
    pub fn new(limits: BudgetLimits, meter: Meter, metrics: Arc<Metrics>) -> Arc<Budget> {
        let budget = Budget {
            limits,
            limit: AtomicU64::new(limits.bytes),
            meter,
            parked: Arc::default(),
            measured: AtomicU64::new(0),
            memories: AtomicU64::new(0),
            held: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            wanted: AtomicU64::new(0),
            bell: Notify::new(),
            monitor: OnceLock::new(),
            is_exhausted: AtomicBool::new(false),
            metrics,
        };
        budget.measure();
        Arc::new(budget)
    }

    /// Asks the kernel for the memory that is taken, and returns [`Budget::used`].
    pub(crate) fn measure(&self) -> u64 {
        // Charges settled from here on may be missed by this measurement, and count until the next.
        let settled = self.settled.load(Ordering::SeqCst);
        let taken = self.taken();
        self.measured.store(taken.bytes(), Ordering::SeqCst);
        self.memories.store(taken.memories, Ordering::SeqCst);
        self.settled.fetch_sub(settled, Ordering::SeqCst);
        self.used()
    }

    /// Measures, and counts parked grains' part of the heap as grains' memories.
    fn taken(&self) -> MemoryUsage {
        let mut taken = self.meter.taken();
        let parked = self.parked.bytes().min(taken.private);
        taken.private -= parked;
        taken.memories += parked;
        taken
    }

    pub(crate) fn parked(&self) -> &Arc<ParkedTotals> {
        &self.parked
    }

    /// Bytes that the host may take.
    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Keeps the limit in line with the memory that is available, which an orchestrator can change at any time.
    /// `root` is the file system's.
    pub async fn follow_limit(self: Arc<Self>, root: PathBuf, setting: Option<u64>) {
        let mut known = None;
        loop {
            // Nothing can be read without a free descriptor, which is no reason to raise the limit.
            if let Some(available) = Available::read(&root).filter(|now| known != Some(*now)) {
                if let Some(conflict) = available.conflict(setting) {
                    tracing::warn!("{conflict}");
                }
                let bytes = available.budget(setting);
                if self.limit.swap(bytes, Ordering::Relaxed) != bytes {
                    tracing::info!(bytes, "the memory budget follows a new memory limit");
                    self.wake_monitor();
                }
                known = Some(available);
            }
            tokio::time::sleep(LIMIT_INTERVAL).await;
        }
    }

    /// Measured bytes that the next small grains will reuse. Evicting small grains frees hardly any whole page of the heap,
    /// so without this all of them would be evicted before the measurement falls.
    pub(crate) fn reusable(&self) -> u64 {
        heap::holes().min(self.limit() / HOLES_SHARE)
    }

    /// Bytes that count as taken: measured last, and handed out since.
    pub fn used(&self) -> u64 {
        self.measured.load(Ordering::SeqCst) + self.charged()
    }

    pub(crate) fn charged(&self) -> u64 {
        self.held.load(Ordering::SeqCst) + self.settled.load(Ordering::SeqCst)
    }

    pub(crate) fn high(&self) -> u64 {
        self.limit() / 100 * HIGH_PERCENT
    }

    fn low(&self) -> u64 {
        self.limit() / 100 * LOW_PERCENT
    }

    /// A charge for `bytes`, if there is room for them now.
    pub fn take(self: &Arc<Self>, bytes: u64) -> Option<Charge> {
        let mut charge = Charge::new(self.clone());
        charge.raise(bytes).then_some(charge)
    }

    /// A charge for `bytes`, as soon as there is room. `until` bounds the waiting, and so does the number of those who
    /// wait.
    pub(crate) async fn reserve(self: &Arc<Self>, bytes: u64, until: Instant) -> Option<Charge> {
        if let Some(charge) = self.take(bytes) {
            return Some(charge);
        }
        self.metrics.budget_waits.inc();
        let _place = Place::new(self)?;
        loop {
            // Before the look, so that a bell in between is heard.
            let mut bell = std::pin::pin!(self.bell.notified());
            bell.as_mut().enable();
            if let Some(charge) = self.take(bytes) {
                return Some(charge);
            }
            self.wanted.fetch_max(bytes, Ordering::SeqCst);
            self.wake_monitor();
            tokio::time::timeout_at(until, bell).await.ok()?;
        }
    }

    /// The bytes above which grains have to leave, and the bytes to go down to. Both are marks of the budget, or less
    /// if somebody waits for more room than the marks leave. A wait that goes on is announced again after the next
    /// bell.
    pub(crate) fn marks(&self) -> (u64, u64) {
        let limit = self.limit();
        match self.wanted.swap(0, Ordering::SeqCst) {
            0 => (self.high(), self.low()),
            wanted => {
                let target = self.low().min(limit.saturating_sub(wanted));
                (target, target)
            }
        }
    }

    /// Measured bytes that [`Budget::trim`] would give back.
    pub(crate) fn trimmable() -> u64 {
        heap::trimmable()
    }

    /// Gives free pages of the heap back to the system, and measures again.
    pub(crate) fn trim(&self) -> u64 {
        heap::trim();
        self.measure()
    }

    /// How long one restore waits, all in all.
    pub(crate) fn patience(&self) -> Duration {
        self.limits.wait
    }

    /// Has all who wait for room look again.
    pub(crate) fn ring(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.bell.notify_waiters();
        }
    }

    /// Sets the thread that measures, and is woken when much was handed out.
    pub(crate) fn set_monitor(&self, monitor: Thread) {
        // A second memory monitor would only be woken later than the first.
        let _ = self.monitor.set(monitor);
    }

    /// Notes whether the budget is exhausted, once all that can leave has left: nobody gets more then.
    pub(crate) fn note_exhaustion(&self) {
        let is_exhausted = !self.has_room(self.charged());
        self.is_exhausted.store(is_exhausted, Ordering::Relaxed);
    }

    /// Whether there is room for `charged` bytes beside what was measured.
    fn has_room(&self, charged: u64) -> bool {
        let fits = |measured: &AtomicU64, limit| measured.load(Ordering::SeqCst).saturating_add(charged) <= limit;
        fits(&self.measured, self.limit()) || fits(&self.memories, self.limit() / GRAINS_SHARE)
    }

    /// Whether grains can come into memory within `timeout`. Not while the budget is exhausted.
    pub async fn is_relieved_within(&self, timeout: Duration) -> bool {
        let relieved = async {
            while self.is_exhausted.load(Ordering::Relaxed) {
                tokio::time::sleep(RELIEF_LOOK).await;
            }
        };
        tokio::time::timeout(timeout, relieved).await.is_ok()
    }

    /// Whether a running turn on a memory of `len` bytes has to end, since nothing else gives memory back.
    pub(crate) fn must_stop(&self, len: u64) -> bool {
        self.is_exhausted.load(Ordering::Relaxed) && len >= self.limits.large
    }

    pub fn view(&self) -> BudgetView {
        BudgetView {
            limit: self.limit(),
            taken: self.taken(),
            charged: self.charged(),
            waiting: self.waiting.load(Ordering::Relaxed),
        }
    }

    /// The failure that a caller gets when there was no room in time.
    pub(crate) fn overloaded(&self, bytes: u64) -> CallFailure {
        self.metrics.budget_refusals.inc();
        let detail = format!(
            "the host's memory budget of {} bytes cannot fit the {bytes} bytes that the grain needs: \
             retry later, or raise --memory-budget",
            self.limit()
        );
        CallFailure::before(Code::Overloaded, detail)
    }

    /// Holds `bytes` more, if all taken and held bytes stay within the limit.
    fn hold(&self, bytes: u64) -> bool {
        let before = self.held.fetch_add(bytes, Ordering::SeqCst);
        let others = self.settled.load(Ordering::SeqCst).saturating_add(before);
        if !self.has_room(others.saturating_add(bytes)) {
            self.held.fetch_sub(bytes, Ordering::SeqCst);
            return false;
        }
        let step = (self.limit() / WAKE_SHARE).max(1);
        if before / step != (before + bytes) / step || bytes >= step {
            self.wake_monitor();
        }
        true
    }

    /// Ends a hold. The bytes are taken as memory now, or never were: the next measurement tells.
    fn settle(&self, bytes: u64) {
        let before = self.settled.fetch_add(bytes, Ordering::SeqCst);
        self.held.fetch_sub(bytes, Ordering::SeqCst);
        let step = (self.limit() / WAKE_SHARE).max(1);
        if before / step != (before + bytes) / step {
            self.wake_monitor();
        }
    }

    fn wake_monitor(&self) {
        if let Some(monitor) = self.monitor.get() {
            monitor.unpark();
        }
    }
}

/// A place among the restores and guests that wait for room.
struct Place<'a>(&'a Budget);

impl<'a> Place<'a> {
    fn new(budget: &'a Budget) -> Option<Place<'a>> {
        let before = budget.waiting.fetch_add(1, Ordering::SeqCst);
        let place = Place(budget);
        (before < budget.limits.waiters).then_some(place)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests;
