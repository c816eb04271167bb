//! What is known to be damaged on this host.
//!
//! Whoever reads a grain notes the outcome here: a call, a checkpoint or the scrub. The list is not stored. After a
//! restart, the same reads find the same damage.
//!
//! **Not here:** getting a good replica (`granary_protocol::cluster`), writing it (`checkpoint/damaged.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use granary_core::id::{GrainName, ModuleHash};
use granary_core::message::Work;

/// More damaged grains than this are not listed until some are repaired. A lost image file holds at most 16,384.
const GRAIN_LIMIT: usize = 100_000;

/// Hears that a grain has become damaged (`true`) or readable again. It must not block.
type Listener = Box<dyn Fn(&GrainName, bool) + Send>;

/// The damaged grains and modules of a host.
#[derive(Default)]
pub struct Damage {
    known: Mutex<Known>,
    /// The number of damaged grains. Every commit asks, and nearly always there is none.
    count: AtomicUsize,
    found: AtomicU64,
    repaired: AtomicU64,
}

#[derive(Default)]
struct Known {
    /// For each grain, the request with which an operator wants to delete or replace its state.
    grains: BTreeMap<GrainName, Option<Work>>,
    /// The same for grains whose damaged state has already given way to a placeholder.
    resumed: BTreeMap<GrainName, Work>,
    modules: BTreeSet<ModuleHash>,
    listeners: Vec<Listener>,
}

impl Known {
    /// Under the lock, so that a listener hears the changes of one grain in their order.
    fn tell(&self, grain: &GrainName, is_damaged: bool) {
        for listener in &self.listeners {
            listener(grain, is_damaged);
        }
    }
}

impl Damage {
    /// Whether the grain's stored state cannot be read.
    pub fn has(&self, grain: &GrainName) -> bool {
        self.count() > 0 && self.lock().grains.contains_key(grain)
    }

    /// The number of damaged grains.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// The first `limit` damaged grains.
    pub fn grains(&self, limit: usize) -> Vec<GrainName> {
        self.lock().grains.keys().take(limit).cloned().collect()
    }

    /// The modules whose files are damaged or missing.
    pub fn modules(&self) -> Vec<ModuleHash> {
        self.lock().modules.iter().copied().collect()
    }

    /// How many grains and files were found damaged since the start.
    pub fn found(&self) -> u64 {
        self.found.load(Ordering::Relaxed)
    }

    /// How many of those were repaired or replaced.
    pub fn repaired(&self) -> u64 {
        self.repaired.load(Ordering::Relaxed)
    }

    /// Tells `listener` of the grains that are damaged now, and of every later change.
    pub fn listen(&self, listener: impl Fn(&GrainName, bool) + Send + 'static) {
        let mut known = self.lock();
        known.grains.keys().for_each(|grain| listener(grain, true));
        known.listeners.push(Box::new(listener));
    }

    /// Lets the next activation of a damaged grain discard its state for `work`. Returns false if it is not damaged.
    pub fn condemn(&self, grain: &GrainName, work: Work) -> bool {
        self.count() > 0 && self.lock().grains.get_mut(grain).map(|it| *it = Some(work)).is_some()
    }

    /// What was passed to [`Damage::condemn`] for the grain since the last call of this.
    pub fn take_condemned(&self, grain: &GrainName) -> Option<Work> {
        (self.count() > 0).then(|| self.lock().grains.get_mut(grain)?.take())?
    }

    /// Lets the next activation that finds a placeholder in the grain's place discard it for `work`.
    pub fn resume_discard(&self, grain: &GrainName, work: Work) {
        self.lock().resumed.insert(grain.clone(), work);
    }

    /// What was passed to [`Damage::resume_discard`] for the grain since the last call of this.
    pub fn take_resumed(&self, grain: &GrainName) -> Option<Work> {
        self.lock().resumed.remove(grain)
    }

    /// Records a damaged file that was written again from a good source.
    pub fn file_repaired(&self, file: &str) {
        tracing::warn!(file, "repaired a damaged file; check the disk for hardware faults");
        self.found.fetch_add(1, Ordering::Relaxed);
        self.repaired.fetch_add(1, Ordering::Relaxed);
    }

    /// `is_replaced` is asked under the lock, so a replacement is either seen by it or clears the grain afterwards.
    pub(crate) fn add_grain(&self, grain: &GrainName, cause: &str, is_replaced: impl FnOnce() -> bool) {
        let mut known = self.lock();
        if known.grains.len() >= GRAIN_LIMIT || known.grains.contains_key(grain) {
            return;
        }
        // Early, because `clear_grain` skips the lock while the count is zero.
        self.count.store(known.grains.len() + 1, Ordering::Release);
        if is_replaced() {
            self.count.store(known.grains.len(), Ordering::Release);
            return;
        }
        tracing::error!(%grain, cause, "a grain's stored state is damaged");
        known.grains.insert(grain.clone(), None);
        self.found.fetch_add(1, Ordering::Relaxed);
        known.tell(grain, true);
    }

    pub(crate) fn clear_grain(&self, grain: &GrainName) {
        if self.count() == 0 {
            return;
        }
        let mut known = self.lock();
        if known.grains.remove(grain).is_some() {
            tracing::info!(%grain, "a damaged grain was repaired or replaced");
            self.repaired.fetch_add(1, Ordering::Relaxed);
            self.count.store(known.grains.len(), Ordering::Release);
            known.tell(grain, false);
        }
    }

    pub(crate) fn set_module(&self, module: ModuleHash, is_damaged: bool) {
        let mut known = self.lock();
        if is_damaged && known.modules.insert(module) {
            tracing::error!(%module, "a module's file is damaged or missing");
            self.found.fetch_add(1, Ordering::Relaxed);
        } else if !is_damaged && known.modules.remove(&module) {
            tracing::info!(%module, "a damaged module was replaced, or is no longer needed");
            self.repaired.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no panic under this lock")
    }
}
