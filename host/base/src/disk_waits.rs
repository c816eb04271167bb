//! The reads, writes and syncs of this process that are in progress. Only another thread can notice that one hangs.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// What an operation does with the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A read.
    Read,
    /// A write or a sync.
    Write,
}

/// An operation in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskWait {
    /// Identifies the operation.
    pub number: u64,
    /// What it does.
    pub access: Access,
    /// Its length, or 0 if that is unknown.
    pub bytes: u64,
}

struct Waits {
    begun: u64,
    running: BTreeMap<u64, DiskWait>,
}

static WAITS: Mutex<Waits> = Mutex::new(Waits {
    begun: 0,
    running: BTreeMap::new(),
});

fn waits() -> MutexGuard<'static, Waits> {
    WAITS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Ends an operation, even if it panics, as sled does on damage.
struct Running(u64);

impl Drop for Running {
    fn drop(&mut self) {
        waits().running.remove(&self.0);
    }
}

/// Runs `operation`, which must spend its time on the disk, not on computing.
pub fn watched<T>(access: Access, bytes: usize, operation: impl FnOnce() -> T) -> T {
    let _running = {
        let mut waits = waits();
        waits.begun += 1;
        let (number, bytes) = (waits.begun, bytes as u64);
        waits.running.insert(number, DiskWait { number, access, bytes });
        Running(number)
    };
    operation()
}

/// The operations in progress, oldest first.
pub fn running() -> Vec<DiskWait> {
    waits().running.values().copied().collect()
}
