//! Grains without an activation whose memories are still in the slab: the program before has left them at a planned
//! restart, or this one is about to. A grain's next call finds its state here instead of in storage.
//!
//! Nothing is lost when one is let go, since all its commits are in storage. They are the longest unused grains of the
//! host, so they go first when memory is short. The next planned restart hands on what is left.
//!
//! **Not here:** whether a memory is still the grain's newest state (`jobs::load`).

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use granary_core::id::GrainId;
use granary_core::reply_table::{TableTime, Window};
use granary_core::resident::{EncodedGrain, ResidentGrain};
use granary_core::time::Time;
use granary_wasm::KeptMemory;

/// Grains by id, each with its memory.
#[derive(Default)]
pub struct HandedOver {
    grains: Mutex<Grains>,
}

#[derive(Default)]
struct Grains {
    by_id: HashMap<GrainId, Left>,
    /// When the last one was left.
    last: Time,
    /// Set once the next program has them.
    are_handed_on: bool,
}

/// What an activation has left.
pub(super) struct Left {
    /// The grain as it was then.
    pub(super) grain: ResidentGrain,
    pub(super) memory: KeptMemory,
    /// When that was.
    pub(super) at: Time,
}

impl Left {
    /// The time now on the clock of the grain's stored replies.
    pub(super) fn reply_time(&self, now: Time, window: Window) -> TableTime {
        self.grain.reply_time.goes_on(self.at, now, window)
    }
}

impl HandedOver {
    /// The grains of the program before with their memories, in the same order. They were left at `now`.
    pub fn new(grains: Vec<ResidentGrain>, memories: Vec<KeptMemory>, now: Time) -> HandedOver {
        let all = HandedOver::default();
        grains
            .into_iter()
            .zip(memories)
            .for_each(|(grain, memory)| all.keep(Left { grain, memory, at: now }));
        all
    }

    /// Keeps what an activation has left.
    pub(super) fn keep(&self, left: Left) {
        let mut grains = self.lock();
        grains.last = grains.last.max(left.at);
        grains.by_id.insert(left.grain.name.id(), left);
    }

    /// Takes a grain that comes into memory. Never ends once the next program has the grain.
    pub(super) async fn take(&self, id: GrainId) -> Option<Left> {
        let taken = {
            let mut grains = self.lock();
            match grains.are_handed_on && grains.by_id.contains_key(&id) {
                true => Err(()),
                false => Ok(grains.by_id.remove(&id)),
            }
        };
        let Ok(taken) = taken else {
            return std::future::pending().await;
        };
        taken
    }

    /// The records of all that are left, for the next program. Their memories stay where they are.
    pub fn remaining_records(&self, now: Time) -> Vec<EncodedGrain> {
        let mut grains = self.lock();
        grains.are_handed_on = true;
        let left = grains.by_id.values();
        let aged = left.map(|left| ResidentGrain {
            // The type's window is not known here, and the longest one expires no reply early.
            reply_time: left.reply_time(now, Window::LONGEST),
            ..left.grain.clone()
        });
        aged.map(|grain| grain.encode()).collect()
    }

    /// Lets some grains go, `most` at most. Returns how many went.
    pub(crate) fn let_go(&self, most: usize) -> usize {
        let mut grains = self.lock();
        if grains.are_handed_on {
            return 0;
        }
        let some: Vec<GrainId> = grains.by_id.keys().take(most).copied().collect();
        let gone: Vec<_> = some.iter().map(|id| grains.by_id.remove(id)).collect();
        // Each gives back its memory by a system call, which nobody should wait for under the lock.
        drop(grains);
        gone.len()
    }

    /// Lets some grains go, `most` at most, if all have been left for longer than `idle`.
    pub(crate) fn expire(&self, now: Time, idle: Duration, most: usize) {
        let last = self.lock().last;
        if u128::from(now.nanos_since(last)) > idle.as_nanos() {
            self.let_go(most);
        }
    }

    /// How many are left.
    pub(crate) fn len(&self) -> usize {
        self.lock().by_id.len()
    }

    fn lock(&self) -> MutexGuard<'_, Grains> {
        self.grains.lock().expect("no panic under this lock")
    }
}
