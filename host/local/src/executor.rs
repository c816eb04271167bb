//! Runs futures on one thread, in the order in which they become ready or in that of a seed.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};

use crate::program::Running;

/// Tasks that may each have an `Owner`, with which they end. The simulator of clusters uses it too.
pub struct Executor<Owner> {
    tasks: RefCell<BTreeMap<u64, Task<Owner>>>,
    ready: Arc<Ready>,
}

struct Task<Owner> {
    future: Running<'static, ()>,
    owner: Option<Owner>,
    waker: Waker,
}

#[derive(Default)]
struct Ready(Mutex<VecDeque<u64>>);

struct Wakeup(Arc<Ready>, u64);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let mut ready = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !ready.contains(&self.1) {
            ready.push_back(self.1);
        }
    }
}

impl<Owner> Default for Executor<Owner> {
    fn default() -> Self {
        Executor {
            tasks: RefCell::default(),
            ready: Arc::default(),
        }
    }
}

impl<Owner> std::fmt::Debug for Executor<Owner> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Executor").finish_non_exhaustive()
    }
}

impl<Owner: PartialEq> Executor<Owner> {
    /// `number` must be new.
    pub fn spawn(&self, number: u64, owner: Option<Owner>, future: Running<'static, ()>) {
        let waker = Waker::from(Arc::new(Wakeup(self.ready.clone(), number)));
        waker.wake_by_ref();
        self.tasks.borrow_mut().insert(number, Task { future, owner, waker });
    }

    /// Drops an owner's tasks.
    pub fn abort(&self, owner: &Owner) {
        let is_its = |_: &u64, task: &mut Task<Owner>| task.owner.as_ref() == Some(owner);
        let aborted = Vec::from_iter(self.tasks.borrow_mut().extract_if(.., is_its));
        // A guest's destructors run now, and may do anything.
        drop(aborted);
    }

    /// Whether no task is left.
    pub fn is_idle(&self) -> bool {
        self.tasks.borrow().is_empty()
    }

    /// Polls one of the tasks that are ready, and returns whether there was one. `choose` picks it among so many.
    pub fn poll_one(&self, choose: impl FnOnce(usize) -> usize) -> bool {
        let next = {
            let mut ready = self.ready.0.lock().unwrap_or_else(PoisonError::into_inner);
            let count = ready.len();
            (count > 0).then(|| ready.remove(choose(count))).flatten()
        };
        let Some(number) = next else { return false };
        let task = self.tasks.borrow_mut().remove(&number);
        if let Some(mut task) = task
            && task
                .future
                .as_mut()
                .poll(&mut Context::from_waker(&task.waker))
                .is_pending()
        {
            self.tasks.borrow_mut().insert(number, task);
        }
        true
    }
}
