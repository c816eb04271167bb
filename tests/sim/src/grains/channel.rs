//! A channel for one value, on any executor.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// Dropping it tells the receiver that no value will come.
pub(super) struct Sender<T>(Arc<Mutex<Slot<T>>>);

struct Slot<T> {
    value: Option<T>,
    is_closed: bool,
    waker: Option<Waker>,
}

/// The sender, and the future of its value.
pub(super) fn channel<T: Send>() -> (Sender<T>, impl Future<Output = Option<T>> + Send + Unpin) {
    let slot = Arc::new(Mutex::new(Slot {
        value: None,
        is_closed: false,
        waker: None,
    }));
    let sender = Sender(slot.clone());
    let receiver = poll_fn(move |context| {
        let mut slot = lock(&slot);
        if slot.is_closed {
            return Poll::Ready(slot.value.take());
        }
        slot.waker = Some(context.waker().clone());
        Poll::Pending
    });
    (sender, receiver)
}

impl<T> Sender<T> {
    pub(super) fn send(self, value: T) {
        lock(&self.0).value = Some(value);
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut slot = lock(&self.0);
        slot.is_closed = true;
        slot.waker.take().into_iter().for_each(Waker::wake);
    }
}

fn lock<T>(slot: &Mutex<Slot<T>>) -> MutexGuard<'_, Slot<T>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}
