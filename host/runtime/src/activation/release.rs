//! Lets replies go when the log says that they may.
//!
//! The log's thread reports each durable group here; one task then tells every activation that waits for it. An
//! activation registers for the first place that one of its replies waits for, so it's told once for each group, not
//! for each reply.
//!
//! **Not here:** which reply waits for what (the machine).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use granary_base::boxed;
use granary_core::id::Lsn;
use granary_storage::DurableSink;
use tokio::sync::Notify;

use super::Backlog;

/// An activation with replies that wait for the disk.
pub(crate) trait AwaitsDurable: Send + Sync {
    /// More commits are durable.
    fn on_durable(self: Arc<Self>);
}

impl AwaitsDurable for Notify {
    fn on_durable(self: Arc<Self>) {
        self.notify_one();
    }
}

/// Activations that wait, each for a place in the log.
pub struct CommitWaiters {
    durable: AtomicU64,
    waiting: Mutex<Vec<(Lsn, Arc<dyn AwaitsDurable>)>>,
    bell: Notify,
    backlog: Arc<Backlog>,
}

impl CommitWaiters {
    /// A release for a log that is on the disk up to `durable` already.
    pub fn new(durable: Lsn, backlog: Arc<Backlog>) -> CommitWaiters {
        CommitWaiters {
            durable: AtomicU64::new(durable.0),
            waiting: Mutex::default(),
            bell: Notify::new(),
            backlog,
        }
    }

    pub(crate) fn durable(&self) -> Lsn {
        Lsn(self.durable.load(Ordering::Acquire))
    }

    /// Has `waiter` told when `place` is durable; at once if it already is. Bounded by the number of activations:
    /// each is registered at most once at a time.
    pub(crate) fn register(&self, place: Lsn, waiter: Arc<dyn AwaitsDurable>) {
        self.waiting
            .lock()
            .expect("no panic under this lock")
            .push((place, waiter));
        if place <= self.durable() {
            // The group became durable in between, and its bell may have rung before the push.
            self.bell.notify_one();
        }
    }

    /// How many activations wait.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.lock().expect("no panic under this lock").len()
    }

    /// Tells activations until the task is dropped.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        let mut ready = Vec::new();
        loop {
            self.bell.notified().await;
            let durable = self.durable();
            {
                let mut waiting = self.waiting.lock().expect("no panic under this lock");
                ready.extend(
                    waiting
                        .extract_if(.., |(place, _)| *place <= durable)
                        .map(|(_, waiter)| waiter),
                );
            }
            for waiter in ready.drain(..) {
                waiter.on_durable();
            }
        }
    }
}

impl DurableSink for CommitWaiters {
    fn durable(&self, upto: Lsn) {
        self.durable.fetch_max(upto.0, Ordering::AcqRel);
        // An activation that registers after this look sees the new place, and rings by itself.
        if self.waiting() > 0 {
            self.bell.notify_one();
        }
    }

    fn in_flight(&self) -> usize {
        self.backlog.waiting().0 as usize
    }
}

impl std::fmt::Debug for CommitWaiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Release").finish_non_exhaustive()
    }
}
