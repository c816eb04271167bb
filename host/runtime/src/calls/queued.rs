//! Lets a client keep its calls to one grain in order without waiting for each reply.

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

/// Closes its channel once no later call can overtake this one: when the call is in its grain's mailbox on a standalone
/// host, and otherwise when it is dropped.
#[derive(Clone, Debug)]
pub struct Queued(Arc<Mutex<Option<oneshot::Sender<()>>>>);

impl Queued {
    /// Also returns what the next call has to wait for.
    pub fn new() -> (Queued, oneshot::Receiver<()>) {
        let (sender, receiver) = oneshot::channel();
        (Queued(Arc::new(Mutex::new(Some(sender)))), receiver)
    }

    /// Lets the next call start.
    pub fn signal(&self) {
        self.0.lock().expect("no panic under this lock").take();
    }
}
