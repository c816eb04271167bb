//! The thread that watches the budget: measures, lets grains leave, and tells those who wait for room.
//!
//! The monitor is a thread rather than a task. A task would wait for its turn while guests keep all of the runtime's
//! threads busy, and that's when memory runs out. Far below the high-water mark the monitor looks ten times a second.
//! Near the mark it looks every few milliseconds, and at once when much was handed out.
//!
//! **Not here:** which grains leave ([`eviction`](super::eviction)), what counts ([`budget`](super::budget)).

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use granary_base::threads;

use super::budget::Budget;
use crate::activation::Catalog;

/// Between two looks while less than half of the high-water mark is taken.
const CALM: Duration = Duration::from_millis(100);
/// The pause between two looks while more is taken. The budget may be missed by as much as two threads can touch in
/// this time.
const ALERT: Duration = Duration::from_millis(4);
/// The least time between two looks, however often the thread is woken: each costs a few microseconds.
const LEAST: Duration = Duration::from_micros(500);

/// The least time between two attempts to give free heap back, unless grains would have to leave instead: each takes
/// some milliseconds of all who allocate.
const TRIM: Duration = Duration::from_secs(1);
/// Bytes by which taken memory has to fall before free heap is given back, too. Freed blocks stay with the allocator
/// otherwise, in each thread's own part of the heap.
const EBB: u64 = 4 << 20;
/// How long free heap is kept at most. The allocator has the same limit, but only applies it while threads allocate.
const KEPT: Duration = Duration::from_secs(10);

/// The running thread; dropping this ends it.
#[derive(Debug)]
pub struct MemoryMonitor {
    stop: Arc<AtomicBool>,
    join: Option<JoinHandle<()>>,
}

impl MemoryMonitor {
    /// Starts watching. Inside of a runtime: evictions may start tasks.
    pub fn start(catalog: &Arc<Catalog>) -> io::Result<MemoryMonitor> {
        let stop = Arc::new(AtomicBool::new(false));
        let (theirs, runtime) = (stop.clone(), tokio::runtime::Handle::current());
        let watched = Arc::downgrade(catalog);
        let join = threads::start("memory-budget", move || {
            let _inside = runtime.enter();
            let mut tide = Tide::default();
            while !theirs.load(Ordering::Relaxed)
                && let Some(pause) = look(&watched, &mut tide)
            {
                std::thread::sleep(LEAST);
                std::thread::park_timeout(pause);
            }
        })?;
        catalog.parts.budget.set_monitor(join.thread().clone());
        Ok(MemoryMonitor { stop, join: Some(join) })
    }
}

/// When the heap was trimmed last, and the most that was taken since.
#[derive(Default)]
struct Tide {
    trimmed: Option<Instant>,
    high: u64,
    /// When the pool last dropped its unused instances.
    aged: Option<Instant>,
}

impl Tide {
    /// Returns what is taken afterwards.
    fn trim(&mut self, budget: &Budget) -> u64 {
        self.high = budget.trim();
        self.trimmed = Some(Instant::now());
        self.high
    }
}

/// Takes one look and returns how long to rest, or `None` when there's nothing left to watch.
fn look(catalog: &Weak<Catalog>, tide: &mut Tide) -> Option<Duration> {
    let catalog = catalog.upgrade()?;
    let budget = &catalog.parts.budget;
    let mut used = budget.measure();
    let (high, low) = budget.marks();
    // Evicted grains stay in the measurement as free heap. Unless that goes first, each look evicts more, until none is left.
    if used > high && Budget::trimmable() >= EBB {
        used = tide.trim(budget);
    }
    if used > high {
        let reusable = budget.reusable();
        if used > high + reusable {
            used = catalog.squeeze(low + reusable);
        }
    }
    if tide.aged.is_none_or(|aged| aged.elapsed() >= Duration::from_secs(1)) {
        catalog.parts.pool.age();
        tide.aged = Some(Instant::now());
        if tide.trimmed.is_none_or(|trimmed| trimmed.elapsed() > KEPT) && Budget::trimmable() >= EBB {
            used = tide.trim(budget);
        }
    }
    tide.high = tide.high.max(used);
    let wants_trim = used > high || used + EBB <= tide.high;
    if wants_trim && tide.trimmed.is_none_or(|trimmed| trimmed.elapsed() > TRIM) {
        used = tide.trim(budget);
    }
    budget.note_exhaustion();
    budget.ring();
    Some(if used > budget.high() / 2 { ALERT } else { CALM })
}

impl Drop for MemoryMonitor {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(join) = self.join.take() {
            join.thread().unpark();
            // The thread doesn't panic; if it did, nothing could be done here.
            let _ = join.join();
        }
    }
}
