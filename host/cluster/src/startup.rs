//! Lets the rest of the process observe and cancel a host that is waiting to enter its cluster.
//!
//! **Not here:** the waiting itself (`entry`), and the HTTP responses meanwhile (`granary_http`).

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use granary_base::boxed;
use tokio::sync::watch;

/// How often an unchanged reason for waiting is logged again.
const REMINDER: Duration = Duration::from_secs(10);

/// The progress of a host's entry into its cluster. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Startup(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Why the host is waiting; `None` before it has had to wait and after it has entered.
    reason: watch::Sender<Option<String>>,
    is_cancelled: watch::Sender<bool>,
    /// The last log line, and its time.
    logged: Mutex<Option<(String, Instant)>>,
}

impl Startup {
    /// Ends the wait. The start fails if the host has no cluster yet, and otherwise completes without further waiting.
    pub fn cancel(&self) {
        self.0.is_cancelled.send_replace(true);
    }

    /// Whether [`Startup::cancel`] was called.
    pub fn is_cancelled(&self) -> bool {
        *self.0.is_cancelled.borrow()
    }

    /// Watches the reason for waiting. The receiver must be dropped once the reason returns to `None`.
    pub fn watch(&self) -> watch::Receiver<Option<String>> {
        self.0.reason.subscribe()
    }

    /// Reports that the host no longer waits, and returns when all watchers have ended.
    #[boxed]
    pub async fn finish(&self) {
        self.0.reason.send_replace(None);
        self.0.reason.closed().await;
    }

    /// Completes when the wait is cancelled.
    pub(crate) async fn cancelled(&self) {
        // The sender is in `self`, so the channel is open.
        let _ = self.0.is_cancelled.subscribe().wait_for(|is| *is).await;
    }

    /// Publishes why the host waits. Anyone can read `reason` over HTTP, so addresses belong in `details`, which is only
    /// logged.
    pub(crate) fn waiting(&self, reason: &str, details: &str) {
        let message = format!("waiting for the cluster: {reason}");
        let line = format!("{message} {details}");
        let mut logged = self.0.logged.lock().expect("no panic under this lock");
        let is_recent = |(last, at): &(String, Instant)| *last == line && at.elapsed() < REMINDER;
        if !logged.as_ref().is_some_and(is_recent) {
            *logged = Some((line, Instant::now()));
            let details = Some(details).filter(|details| !details.is_empty());
            tracing::info!(details, "{message}");
        }
        self.0.reason.send_replace(Some(message));
    }
}
