//! How an activation tells its running turn to give way.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

/// A flag that one turn can wait for.
#[derive(Clone, Debug, Default)]
pub struct Preemption(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_requested: bool,
    waker: Option<Waker>,
}

impl Preemption {
    pub(crate) fn request(&self) {
        let mut state = self.lock();
        state.is_requested = true;
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.lock().is_requested
    }

    pub(crate) fn requested(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            let mut state = self.lock();
            state.waker = Some(context.waker().clone());
            if state.is_requested {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}
