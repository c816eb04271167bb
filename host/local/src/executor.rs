//! Runs futures on one thread, in the order in which they become ready or in that of a seed.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};

use granary_core::id::GrainName;

use crate::program::Running;

#[derive(Default)]
pub(crate) struct Executor {
    tasks: RefCell<BTreeMap<u64, Task>>,
    ready: Arc<Ready>,
}

struct Task {
    future: Running<'static, ()>,
    /// The grain whose job this is.
    grain: Option<GrainName>,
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

impl Executor {
    /// `number` must be new.
    pub(crate) fn spawn(&self, number: u64, grain: Option<GrainName>, future: Running<'static, ()>) {
        let waker = Waker::from(Arc::new(Wakeup(self.ready.clone(), number)));
        waker.wake_by_ref();
        self.tasks.borrow_mut().insert(number, Task { future, grain, waker });
    }

    /// Drops a grain's jobs.
    pub(crate) fn abort(&self, grain: &GrainName) {
        let is_its = |_: &u64, task: &mut Task| task.grain.as_ref() == Some(grain);
        let aborted = Vec::from_iter(self.tasks.borrow_mut().extract_if(.., is_its));
        // A guest's destructors run now, and may do anything.
        drop(aborted);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.tasks.borrow().is_empty()
    }

    /// Polls one of the tasks that are ready, and returns whether there was one. `choose` picks it among so many.
    pub(crate) fn poll_one(&self, choose: impl FnOnce(usize) -> usize) -> bool {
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
